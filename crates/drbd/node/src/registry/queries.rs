//! Status and configuration queries.

use drbd_api::admin::{Command, Configuration};
use drbd_api::status::ResourceStatus;
use drbd_format::names::DiskState;

use super::{Registry, ResourceEntry};
use crate::resource_thread;

impl Registry {
    /// Describes every volume for `lockstep status`.
    pub fn report(&self) -> Vec<observe::Subject> {
        let entries: Vec<ResourceEntry> = self.resources.lock().values().cloned().collect();
        let subjects = |entry: &ResourceEntry| {
            let mut subjects =
                entry.thread.request(resource_thread::ThreadCommand::Report).unwrap_or_default();
            for subject in &mut subjects {
                entry.recovery.describe(subject);
                // This reads files, which must not hold up the resource's thread.
                tls::NodeTls::system().report(subject, tls::node::links(subject));
            }
            subjects
        };
        entries.iter().flat_map(subjects).collect()
    }

    /// The status of every resource, sorted by name.
    pub fn status(&self) -> Vec<ResourceStatus> {
        let entries: Vec<ResourceEntry> = self.resources.lock().values().cloned().collect();
        entries
            .into_iter()
            .filter_map(|entry| {
                // Read this before the roles, so that a recovering minor never briefly appears as an ordinary
                // Secondary.
                let recovering = entry.recovery.waiting();
                let mut status = entry.thread.request(resource_thread::ThreadCommand::Status)?;
                status
                    .devices
                    .iter_mut()
                    .for_each(|device| device.is_recovering = recovering.contains(&device.minor));
                // If a running command holds the configuration lock, leave out the backing device paths.
                if let Some(config) = entry.config.try_lock() {
                    for device in &mut status.devices {
                        device.was_degraded = config.degraded.contains(&device.minor);
                        if let Some((_, Some(Command::Attach { disk, .. }))) =
                            config.record.minors.get(&device.minor)
                        {
                            device.backing = disk.display().to_string();
                        }
                    }
                }
                Some(status)
            })
            .collect()
    }

    /// The configuration of one resource or all, sorted by name. Omits disks that have failed and connections
    /// that were dropped after a failed handshake.
    pub(super) fn configurations(&self, resource: Option<&str>) -> Vec<Configuration> {
        let entries = self.resources.lock().clone();
        let named = entries.into_iter().filter(|(name, _)| resource.is_none_or(|wanted| wanted == name));
        let present = |entry: ResourceEntry| {
            let mut configuration = entry.config.lock().record.configuration();
            let Some(status) = entry.thread.request(resource_thread::ThreadCommand::Status) else {
                return configuration;
            };
            configuration.connection.take_if(|_| status.protocol.is_none());
            for minor in &mut configuration.minors {
                let device = status.devices.iter().find(|device| device.minor == minor.minor);
                minor.disk.take_if(|_| device.is_some_and(|device| device.disk == DiskState::Diskless));
            }
            configuration
        };
        named.map(|(_, entry)| present(entry)).collect()
    }
}
