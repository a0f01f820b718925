//! Applies `resync-after` across resources, so that resyncs that share a disk or a network link run in turn.

use std::collections::BTreeMap;

use drbd_api::admin::Refusal;
use drbd_engine::resync_after::{PauseChange, ResyncActivity, ResyncDependencies};
use parking_lot::{Mutex, MutexGuard};

use crate::resource_thread::{ThreadCommand, ThreadHandle};

#[derive(Debug, Default)]
struct Inner {
    order: ResyncDependencies,
    /// For each DRBD minor, the thread that runs its resource, and its volume number in that resource.
    owners: BTreeMap<u32, (ThreadHandle, u16)>,
}

impl Inner {
    /// Tells each listed minor to pause or resume its resync. The mutex around this state is held meanwhile,
    /// so that a resource never receives an older notice after a newer one.
    fn notify(&self, notices: Vec<PauseChange>) {
        for PauseChange { minor, waits } in notices {
            if let Some((worker, volume)) = self.owners.get(&minor) {
                worker.send(ThreadCommand::ResyncWaits { volume: *volume, waits });
            }
        }
    }
}

/// The `resync-after` dependencies of all minors on this node, shared by the resource threads.
#[derive(Debug, Default)]
pub struct ResyncGroups(Mutex<Inner>);

impl ResyncGroups {
    fn lock(&self) -> MutexGuard<'_, Inner> {
        self.0.lock()
    }

    /// Registers a new DRBD minor with the thread that runs its resource, to which `resync-after` pauses and
    /// resumes will be sent.
    pub fn register(&self, minor: u32, worker: &ThreadHandle, volume: u16) {
        self.lock().owners.insert(minor, (worker.clone(), volume));
    }

    /// Unregisters a minor and resumes the resyncs that were waiting for it.
    pub fn unregister(&self, minor: u32) {
        let mut inner = self.lock();
        inner.owners.remove(&minor);
        let notices = inner.order.remove(minor);
        inner.notify(notices);
    }

    /// Sets or clears the minor whose resync must finish before that of `minor`.
    ///
    /// # Errors
    /// If the engine rejects the dependency, for example because it would form a cycle.
    pub fn set_dependency(&self, minor: u32, after: Option<u32>) -> Result<(), Refusal> {
        let mut inner = self.lock();
        let notices = inner.order.depend(minor, after)?;
        inner.notify(notices);
        Ok(())
    }

    /// Records a minor's new resync state and pauses or resumes the minors that depend on it.
    pub fn update_state(&self, minor: u32, activity: ResyncActivity) {
        let mut inner = self.lock();
        let notices = inner.order.set_activity(minor, activity);
        inner.notify(notices);
    }
}
