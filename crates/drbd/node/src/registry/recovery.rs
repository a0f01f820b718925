//! Tracks the minors of a resource that were Primary under the previous worker and have not been promoted
//! again.

use std::collections::BTreeSet;

use observe::{Subject, condition};
use parking_lot::{Condvar, Mutex};

#[derive(Debug, Default)]
struct State {
    waiting: BTreeSet<u32>,
    failed: BTreeSet<u32>,
    is_given_up: bool,
}

/// Tracks which minors of a resource must be promoted to Primary again after the DRBD daemon's worker process
/// has restarted. It has its own lock, because status requests must not wait for commands.
#[derive(Debug, Default)]
pub struct Recovery {
    state: Mutex<State>,
    changed: Condvar,
}

impl Recovery {
    /// Marks `minors` as waiting to be promoted again after a worker restart. I/O on each waits until it has
    /// [`recovered`](Self::recovered) or [`failed`](Self::failed).
    pub fn begin(&self, minors: BTreeSet<u32>) {
        self.state.lock().waiting = minors;
    }

    /// Records that the minor is Primary again, or that its failing device has been closed.
    pub fn recovered(&self, minor: u32) {
        let mut state = self.state.lock();
        state.waiting.remove(&minor);
        state.failed.remove(&minor);
        self.changed.notify_all();
    }

    /// Records that the minor could not be promoted again after a restart of the daemon's worker process. It
    /// stays Secondary, and its device fails all I/O until it is closed.
    pub fn failed(&self, minor: u32) {
        let mut state = self.state.lock();
        state.waiting.remove(&minor);
        state.failed.insert(minor);
        self.changed.notify_all();
    }

    /// The minors that were Primary before the worker restarted, and whose I/O waits until they are promoted
    /// again.
    pub fn waiting(&self) -> BTreeSet<u32> {
        self.state.lock().waiting.clone()
    }

    /// Whether the minor's device fails all I/O, because it could not be promoted again after a restart of
    /// the daemon's worker process.
    pub fn has_failed(&self, minor: u32) -> bool {
        self.state.lock().failed.contains(&minor)
    }

    /// Tells the new worker to stop trying to promote the minors that were Primary before the restart. Those
    /// that are not yet Primary again then fail all I/O.
    pub fn give_up(&self) {
        self.state.lock().is_given_up = true;
    }

    /// Whether the worker was told to stop trying to promote the minors that were Primary before its restart.
    pub fn is_given_up(&self) -> bool {
        self.state.lock().is_given_up
    }

    /// Blocks until every minor that was Primary before the daemon's worker process restarted has been
    /// promoted again or has failed.
    pub fn wait_until_done(&self) {
        self.changed.wait_while(&mut self.state.lock(), |state| !state.waiting.is_empty());
    }

    /// Adds a condition to a volume's status report if the volume waits to be promoted again after a restart
    /// of the daemon's worker process, or if that promotion failed. The DRBD state machine does not know
    /// about either.
    pub fn describe(&self, subject: &mut Subject) {
        let state = self.state.lock();
        let is_among = |minors: &BTreeSet<u32>| {
            minors.iter().any(|minor| subject.properties["device"] == format!("/dev/drbd{minor}"))
        };
        let (code, reason, action) = if is_among(&state.waiting) {
            (
                &condition::MIRROR_SUSPENDED,
                "the daemon's worker was replaced, and needs the peer to become Primary again",
                "Check the peer and the network. The wait ends within a minute.",
            )
        } else if is_among(&state.failed) {
            (
                &condition::MIRROR_DOWN,
                "the daemon's worker was replaced and did not become Primary again; the device fails all I/O",
                "Unmount the device, then promote or demote this node.",
            )
        } else {
            return;
        };
        subject.raise(code, reason);
        // The default advice for these conditions addresses other causes.
        for raised in subject.conditions.iter_mut().filter(|raised| raised.code == code.code) {
            action.clone_into(&mut raised.action);
        }
    }
}
