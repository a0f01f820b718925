//! The steps with which `glusterd` takes a snapshot of a brick. `id` names the snapshot.
//!
//! The server must send the replies that a step returns.

use std::ops::ControlFlow;
use std::time::Duration;

use uuid::Uuid;

use super::Brick;
use crate::disk::Fd;
use crate::response::PendingReply;
use crate::snapshot::SnapshotError;

impl Brick {
    /// Waits for the running changes, and makes new ones wait for at most `limit`.
    ///
    /// # Errors
    /// [`Self::release_changes`] must follow all the same.
    pub fn hold_changes(&self, id: Uuid, limit: Duration) -> Result<(), SnapshotError> {
        self.barrier.hold(id, limit)
    }

    /// Executes the waiting changes that have these keys, and returns the keys of the others.
    pub fn pass_changes(
        &self,
        id: Uuid,
        keys: Vec<u64>,
    ) -> (Result<Vec<u64>, SnapshotError>, Vec<PendingReply>) {
        let mut replies = Vec::new();
        let waiting = self.barrier.pass(id, keys, |calls| replies = self.pipeline.resume(calls));
        (waiting, replies)
    }

    /// Ends the hold. The result is an error if it had ended before.
    pub fn release_changes(&self, id: Uuid) -> (Result<(), SnapshotError>, Vec<PendingReply>) {
        let (outcome, calls) = self.barrier.release(id);
        (outcome, self.pipeline.resume(calls))
    }

    /// Fixes the present state as the one that [`Self::copy_capture`] copies into the empty directory `target`.
    ///
    /// # Errors
    /// Unless changes are held, and `target` is writable.
    pub fn begin_capture(&self, id: Uuid, target: Fd) -> Result<(), SnapshotError> {
        self.barrier.check_held(id)?;
        self.captures.begin(id, target)
    }

    /// Blocks until the copy is durable or has failed. `pace` is called before each name, and can end it.
    pub fn copy_capture(&self, pace: &mut dyn FnMut() -> ControlFlow<()>) {
        self.captures.copy(pace);
    }

    /// `None` while the copy is being made.
    pub fn capture_outcome(&self, id: Uuid) -> Option<Result<(), SnapshotError>> {
        self.captures.outcome(id)
    }

    pub fn cancel_capture(&self, id: Uuid) {
        self.captures.cancel(id);
    }
}
