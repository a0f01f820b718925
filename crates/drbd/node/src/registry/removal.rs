//! The `down`, `del-minor` and `del-resource` commands.

use std::collections::BTreeSet;

use drbd_api::admin::StateChange;
use drbd_engine::event::AdminCommand;
use drbd_format::names::ConnectionState;

use super::{Registry, ResourceEntry, code, execute, refused};
use crate::resource_thread::{self, Outcome, ThreadHandle};

impl Registry {
    pub(super) fn down(&self, resource: &str) -> Outcome {
        let entry = self.find_resource(resource)?;
        let minors: Vec<u32> = entry.config.lock().record.minors.keys().copied().collect();
        self.keeping_standby(&minors, || self.take_down(resource, &entry))
    }

    fn take_down(&self, resource: &str, entry: &ResourceEntry) -> Outcome {
        entry.recovery.wait_until_done();
        {
            let mut config = entry.config.lock();
            let minors: Vec<u32> = config.record.minors.keys().copied().collect();
            self.demote_all(entry, &mut config)?;
            execute(&entry.thread, AdminCommand::Disconnect { force: false }, None)
                .or_else(|_| execute(&entry.thread, AdminCommand::Disconnect { force: true }, None))?;
            let volumes: Vec<u16> = config.record.minors.values().map(|(volume, _)| *volume).collect();
            for volume in volumes {
                execute(&entry.thread, AdminCommand::DetachForDown { volume }, None)?;
            }
            for minor in minors {
                self.remove_standby(&entry.thread, &mut config, minor);
                config.record.names(minor).remove();
            }
            // A command that waits for the lock must not give these minors a device again.
            config.record.minors.clear();
        }
        self.unregister(resource);
        // The disks are closed only when the thread has exited.
        self.stop_thread(resource, &entry.thread);
        Ok(Vec::new())
    }

    /// Removes a minor that is diskless and Secondary. The resource may be connected. Upstream:
    /// `adm_del_minor`.
    pub(super) fn del_minor(&self, minor: u32) -> Outcome {
        let (entry, volume) = self.find_minor(minor)?;
        entry.recovery.wait_until_done();
        let mut config = entry.config.lock();
        if entry.recovery.has_failed(minor) {
            self.close_frontends(&entry, &mut config, minor, volume)?;
        }
        if entry.thread.request(|reply| resource_thread::ThreadCommand::RemoveVolume { volume, reply })
            != Some(true)
        {
            return Err(refused(code::MINOR_CONFIGURED, ""));
        }
        self.remove_standby(&entry.thread, &mut config, minor);
        self.minors.lock().remove(&minor);
        self.resync_groups.unregister(minor);
        config.record.names(minor).remove();
        config.record.remove_minor(minor);
        config.degraded.remove(&minor);
        self.handover.store_resource(&config.record);
        Ok(Vec::new())
    }

    /// Removes a resource that is StandAlone and has no minors. Upstream: `adm_del_resource`.
    pub(super) fn del_resource(&self, resource: &str) -> Outcome {
        let entry = self.find_resource(resource)?;
        let status = entry.thread.request(resource_thread::ThreadCommand::Status);
        if status.is_some_and(|status| status.connection > ConnectionState::StandAlone) {
            return Err(refused(code::NET_CONFIGURED, ""));
        }
        if !entry.config.lock().record.minors.is_empty() {
            return Err(refused(code::RESOURCE_IN_USE, ""));
        }
        self.unregister(resource);
        self.stop_thread(resource, &entry.thread);
        Ok(Vec::new())
    }

    /// Stops the thread of a DRBD resource, and only then announces to status and event listeners that the
    /// resource is gone, so that no state change can follow that announcement.
    fn stop_thread(&self, resource: &str, worker: &ThreadHandle) {
        worker.stop();
        crate::report::publish(resource, Vec::new());
        self.event_log.add(StateChange { resource: resource.to_owned(), status: None });
    }

    fn unregister(&self, resource: &str) {
        self.handover.remove(&format!("resource/{resource}"));
        self.handover.store_lease_required(resource, false);
        self.handover.store_left_behind(resource, &BTreeSet::new());
        let removed =
            self.minors.lock().extract_if(.., |_, (owner, _)| owner == resource).collect::<Vec<_>>();
        removed.into_iter().for_each(|(minor, _)| self.resync_groups.unregister(minor));
        self.resources.lock().remove(resource);
    }
}
