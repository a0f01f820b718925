//! Which minors of a resource were Primary under the previous worker, and are not Primary again.

use std::collections::BTreeSet;
use std::sync::{Condvar, Mutex};

use observe::{Subject, condition};

use super::lock;

#[derive(Debug, Default)]
struct State {
    waiting: BTreeSet<u32>,
    failed: BTreeSet<u32>,
    is_given_up: bool,
}

/// Has its own lock, because status requests must not wait for commands.
#[derive(Debug, Default)]
pub struct Recovery {
    state: Mutex<State>,
    changed: Condvar,
}

impl Recovery {
    /// I/O on these minors waits until each has [`recovered`](Self::recovered) or [`failed`](Self::failed).
    pub fn begin(&self, minors: BTreeSet<u32>) {
        lock(&self.state).waiting = minors;
    }

    /// The minor is Primary again, or no longer has a device that fails.
    pub fn recovered(&self, minor: u32) {
        let mut state = lock(&self.state);
        state.waiting.remove(&minor);
        state.failed.remove(&minor);
        self.changed.notify_all();
    }

    /// The minor stays Secondary, and its device fails all I/O until it is closed.
    pub fn failed(&self, minor: u32) {
        let mut state = lock(&self.state);
        state.waiting.remove(&minor);
        state.failed.insert(minor);
        self.changed.notify_all();
    }

    /// The minors on which I/O waits.
    pub fn waiting(&self) -> BTreeSet<u32> {
        lock(&self.state).waiting.clone()
    }

    /// Whether the minor's device fails all I/O.
    pub fn has_failed(&self, minor: u32) -> bool {
        lock(&self.state).failed.contains(&minor)
    }

    /// What still waits is to fail now.
    pub fn give_up(&self) {
        lock(&self.state).is_given_up = true;
    }

    /// Whether [`give_up`](Self::give_up) was called.
    pub fn is_given_up(&self) -> bool {
        lock(&self.state).is_given_up
    }

    /// Returns when no minor waits any more.
    pub fn finish(&self) {
        drop(self.changed.wait_while(lock(&self.state), |state| !state.waiting.is_empty()));
    }

    /// Adds to a mirror's report what the engine does not know.
    pub fn describe(&self, subject: &mut Subject) {
        let state = lock(&self.state);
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
        // The catalogue's advice is for other causes.
        for raised in subject.conditions.iter_mut().filter(|raised| raised.code == code.code) {
            action.clone_into(&mut raised.action);
        }
    }
}
