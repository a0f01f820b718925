//! The `new-resource` and `new-minor` commands.

use std::path::Path;
use std::sync::Arc;

use drbd_api::admin::{Refusal, ResourceOptions};
use drbd_engine::event::AdminCommand;
use parking_lot::Mutex;

use super::{Registry, ResourceConfig, ResourceEntry, code, execute, refused};
use crate::handover::ResourceRecord;
use crate::module_parameters::ModuleParameters;
use crate::resource_thread::{self, Outcome, ResourceThread};

impl Registry {
    pub(super) fn new_resource(&self, name: &str, options: ResourceOptions) -> Outcome {
        // Upstream: `drbd_check_resource_name`. The name also becomes a path component.
        if name.is_empty() || name.contains('/') || [".", ".."].contains(&name) {
            return Err(refused(code::INVALID_REQUEST, "invalid resource name"));
        }
        let refusals = ModuleParameters::read(Path::new("/")).refusals();
        let mut resources = self.resources.lock();
        if resources.contains_key(name) {
            return Ok(Vec::new());
        }
        let record = ResourceRecord { options, ..ResourceRecord::new(name) };
        let entry = self.start(record.clone())?;
        self.handover.store_lease_required(name, false);
        self.handover.store_resource(&record);
        resources.insert(name.to_owned(), entry);
        // The resource works without these parameters, and the kernel too only warns of one that it lacks.
        refusals.iter().for_each(|refusal| tracing::warn!(refusal, "a module parameter is not applied"));
        Ok(refusals)
    }

    /// Starts the thread of a resource and applies its resource options.
    pub(super) fn start(&self, record: ResourceRecord) -> Result<ResourceEntry, Refusal> {
        let thread =
            ResourceThread::spawn(&record.name, Arc::clone(&self.resync_groups), Arc::clone(&self.handover))
                .map_err(|error| {
                    refused(code::NO_MEMORY, format_args!("cannot start the resource's thread: {error}"))
                })?;
        execute(&thread, AdminCommand::ResourceOptions(record.options.clone()), None)
            .inspect_err(|_| thread.stop())?;
        thread.send(resource_thread::ThreadCommand::SetEventLog(Arc::clone(&self.event_log)));
        let config = Arc::new(Mutex::new(ResourceConfig::new(record)));
        Ok(ResourceEntry { thread, config, recovery: Arc::default(), requires_lease: Arc::default() })
    }

    pub(super) fn new_minor(
        &self,
        resource: &str,
        minor: u32,
        volume: u16,
        is_implicit: bool,
        alias: Option<String>,
    ) -> Outcome {
        let entry = self.find_resource(resource)?;
        let existing = self.minors.lock().get(&minor).cloned();
        match existing {
            Some((owner, owned)) if owner == resource && owned == volume => return Ok(Vec::new()),
            Some((owner, _)) => {
                let is_ours = owner == resource;
                let other = if is_ours { "as different volume" } else { "in different resource" };
                return Err(refused(code::INVALID_REQUEST, format_args!("minor exists {other}")));
            }
            None => {}
        }
        let mut config = entry.config.lock();
        self.add_volume(&entry, resource, minor, volume)?;
        config.record.minors.insert(minor, (volume, None));
        if is_implicit {
            config.record.implicit.insert(minor);
        }
        config.record.aliases.extend(alias.map(|alias| (minor, alias)));
        self.handover.store_resource(&config.record);
        Ok(config.record.names(minor).reserve())
    }

    /// Registers a minor with the engine, the minor table and the `resync-after` scheduler.
    pub(super) fn add_volume(
        &self,
        entry: &ResourceEntry,
        resource: &str,
        minor: u32,
        volume: u16,
    ) -> Result<(), Refusal> {
        if entry.thread.request(|reply| resource_thread::ThreadCommand::AddVolume { volume, minor, reply })
            != Some(true)
        {
            return Err(refused(code::MINOR_OR_VOLUME_EXISTS, ""));
        }
        self.minors.lock().insert(minor, (resource.to_owned(), volume));
        self.resync_groups.register(minor, &entry.thread, volume);
        Ok(())
    }
}
