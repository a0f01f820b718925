//! The `new-resource` and `new-minor` commands.

use std::sync::{Arc, Mutex};

use drbd_engine::admin::{Refusal, ResourceOptions};
use drbd_engine::event::Order;

use super::{Configured, Entry, Registry, code, lock, order, refused};
use crate::kept::KeptResource;
use crate::worker::{self, Handle, Outcome, Worker};

impl Registry {
    pub(super) fn new_resource(&self, name: &str, options: ResourceOptions) -> Outcome {
        // Upstream: `drbd_check_resource_name`. The name also becomes a path component.
        if name.is_empty() || name.contains('/') || [".", ".."].contains(&name) {
            return Err(refused(code::INVALID_REQUEST, "invalid resource name"));
        }
        let mut resources = lock(&self.resources);
        if resources.contains_key(name) {
            return Ok(Vec::new());
        }
        let kept = KeptResource { options, ..KeptResource::new(name) };
        let entry: Entry = self.start(kept.clone())?;
        self.keeper.store_permit(name, false);
        self.keeper.store_resource(&kept);
        resources.insert(name.to_owned(), entry);
        Ok(Vec::new())
    }

    /// Starts the thread of a resource and applies its resource options.
    pub(super) fn start(&self, kept: KeptResource) -> Result<Entry, Refusal> {
        let worker: Handle = Worker::spawn(&kept.name, Arc::clone(&self.resync_groups)).map_err(|error| {
            refused(code::NO_MEMORY, format_args!("cannot start the resource's thread: {error}"))
        })?;
        order(&worker, Order::ResourceOptions(kept.options.clone()), None).inspect_err(|_| worker.stop())?;
        worker.send(worker::Command::Tell(Arc::clone(&self.journal)));
        let configured = Arc::new(Mutex::new(Configured::new(kept)));
        Ok(Entry { worker, configured, recovery: Arc::default(), has_permit: Arc::default() })
    }

    pub(super) fn new_minor(
        &self,
        resource: &str,
        minor: u32,
        volume: u16,
        is_implicit: bool,
        alias: Option<String>,
    ) -> Outcome {
        let entry = self.of(resource)?;
        let taken = lock(&self.minors).get(&minor).cloned();
        match taken {
            Some((owner, owned)) if owner == resource && owned == volume => return Ok(Vec::new()),
            Some((owner, _)) => {
                let is_ours = owner == resource;
                let other = if is_ours { "as different volume" } else { "in different resource" };
                return Err(refused(code::INVALID_REQUEST, format_args!("minor exists {other}")));
            }
            None => {}
        }
        let mut configured = lock(&entry.configured);
        self.add_volume(&entry, resource, minor, volume)?;
        configured.kept.minors.insert(minor, (volume, None));
        if is_implicit {
            configured.kept.implicit.insert(minor);
        }
        configured.kept.aliases.extend(alias.map(|alias| (minor, alias)));
        self.keeper.store_resource(&configured.kept);
        Ok(configured.kept.names(minor).reserve())
    }

    /// Registers a minor with the engine, the minor table and the `resync-after` scheduler.
    pub(super) fn add_volume(
        &self,
        entry: &Entry,
        resource: &str,
        minor: u32,
        volume: u16,
    ) -> Result<(), Refusal> {
        if entry.worker.ask(|reply| worker::Command::AddVolume { volume, minor, reply }) != Some(true) {
            return Err(refused(code::MINOR_OR_VOLUME_EXISTS, ""));
        }
        lock(&self.minors).insert(minor, (resource.to_owned(), volume));
        self.resync_groups.join(minor, &entry.worker, volume);
        Ok(())
    }
}
