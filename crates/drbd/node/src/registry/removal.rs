//! The `down`, `del-minor` and `del-resource` commands.

use drbd_engine::admin::StateChange;
use drbd_engine::event::Order;
use drbd_format::names::ConnectionState;

use super::{Registry, code, lock, order, refused};
use crate::worker::{self, Handle, Outcome};

impl Registry {
    pub(super) fn down(&self, resource: &str) -> Outcome {
        let entry = self.of(resource)?;
        entry.recovery.finish();
        {
            let mut configured = lock(&entry.configured);
            let minors: Vec<u32> = configured.kept.minors.keys().copied().collect();
            for minor in minors {
                self.demote(&entry, &mut configured, minor)?;
            }
            order(&entry.worker, Order::Disconnect { force: false }, None)
                .or_else(|_| order(&entry.worker, Order::Disconnect { force: true }, None))?;
            let volumes: Vec<u16> = configured.kept.minors.values().map(|(volume, _)| *volume).collect();
            for volume in volumes {
                order(&entry.worker, Order::Detach { volume }, None)?;
            }
            configured.kept.minors.keys().for_each(|&minor| configured.kept.names(minor).remove());
        }
        self.forget(resource);
        // The disks are closed only when the thread has exited.
        self.end(resource, &entry.worker);
        Ok(Vec::new())
    }

    /// Removes a minor that is diskless and Secondary. The resource may be connected. Upstream:
    /// `adm_del_minor`.
    pub(super) fn del_minor(&self, minor: u32) -> Outcome {
        let (entry, volume) = self.of_minor(minor)?;
        entry.recovery.finish();
        let mut configured = lock(&entry.configured);
        if entry.recovery.has_failed(minor) {
            self.close_fronts(&entry, &mut configured, minor, volume)?;
        }
        if entry.worker.ask(|reply| worker::Command::RemoveVolume { volume, reply }) != Some(true) {
            return Err(refused(code::MINOR_CONFIGURED, ""));
        }
        lock(&self.minors).remove(&minor);
        self.resync_groups.leave(minor);
        configured.kept.names(minor).remove();
        configured.kept.remove_minor(minor);
        configured.degraded.remove(&minor);
        self.keeper.store_resource(&configured.kept);
        Ok(Vec::new())
    }

    /// Removes a resource that is StandAlone and has no minors. Upstream: `adm_del_resource`.
    pub(super) fn del_resource(&self, resource: &str) -> Outcome {
        let entry = self.of(resource)?;
        let status = entry.worker.ask(worker::Command::Status);
        if status.is_some_and(|status| status.connection > ConnectionState::StandAlone) {
            return Err(refused(code::NET_CONFIGURED, ""));
        }
        if !lock(&entry.configured).kept.minors.is_empty() {
            return Err(refused(code::RESOURCE_IN_USE, ""));
        }
        self.forget(resource);
        self.end(resource, &entry.worker);
        Ok(Vec::new())
    }

    /// Stops a resource's thread, then publishes the removal, so that no later state change can follow it.
    fn end(&self, resource: &str, worker: &Handle) {
        worker.stop();
        crate::report::publish(resource, Vec::new());
        self.journal.add(StateChange { resource: resource.to_owned(), status: None });
    }

    fn forget(&self, resource: &str) {
        self.keeper.forget(&format!("resource/{resource}"));
        self.keeper.store_permit(resource, false);
        let gone = lock(&self.minors).extract_if(.., |_, (owner, _)| owner == resource).collect::<Vec<_>>();
        gone.into_iter().for_each(|(minor, _)| self.resync_groups.leave(minor));
        lock(&self.resources).remove(resource);
    }
}
