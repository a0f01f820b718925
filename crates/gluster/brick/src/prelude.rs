//! Orders the preludes of one connection's compound calls: their deferred requests and returned leases.

use std::time::Duration;

use gluster_format::Malformed;
use gluster_format::lease::Compound;
use parking_lot::{Condvar, Mutex};
use rustix::io::Errno;

/// How long a compound call waits for another thread to start on the deferred requests and returned leases of
/// an earlier call on the same connection.
const PRELUDE_START_TIMEOUT: Duration = Duration::from_secs(5);

/// A failure of a compound call, after which the client must be disconnected.
#[derive(Debug, thiserror::Error)]
pub enum CompoundError {
    /// The arguments cannot be decoded as a compound call.
    #[error(transparent)]
    Malformed(#[from] Malformed),
    /// An earlier compound call on the connection never arrived, or it carried a request that the client had
    /// postponed under a lease and that request failed.
    #[error("a compound call is out of order")]
    OutOfOrder,
    /// A request that the client had postponed under a lease has failed, although the client has already
    /// assumed its success.
    #[error("a deferred request has failed: {0}")]
    Deferred(Errno),
    /// Other clients may have changed the inode while the client believed that it had locked it.
    #[error("it has granted itself a lock under a lease that was revoked while it was silent")]
    Revoked,
}

#[derive(Debug, Default)]
struct Progress {
    done: u64,
    is_running: bool,
    has_failed: bool,
    waiters: u32,
}

/// Makes the deferred requests and returned leases in one connection's compound calls run in the order sent,
/// although several threads serve the connection.
#[derive(Debug, Default)]
pub struct PreludeSequencer {
    progress: Mutex<Progress>,
    progressed: Condvar,
}

impl PreludeSequencer {
    /// Waits until the deferred requests and returned leases of all earlier compound calls on the connection
    /// have been processed, then calls `run` if this call has any.
    pub fn run_in_order(
        &self,
        compound: &Compound<'_>,
        run: impl FnOnce() -> Result<(), CompoundError>,
    ) -> Result<(), CompoundError> {
        let lock = || self.progress.lock();
        let mut progress = lock();
        while progress.done < compound.preludes_before && !progress.has_failed {
            progress.waiters += 1;
            let done = progress.done;
            let waited = self.progressed.wait_for(&mut progress, PRELUDE_START_TIMEOUT);
            progress.waiters -= 1;
            progress.has_failed |= waited.timed_out() && !progress.is_running && progress.done == done;
        }
        if progress.has_failed {
            return Err(CompoundError::OutOfOrder);
        }
        if !compound.has_prelude() {
            return Ok(());
        }
        progress.is_running = true;
        drop(progress);
        let outcome = run();
        let mut progress = lock();
        progress.done += 1;
        progress.is_running = false;
        progress.has_failed |= outcome.is_err();
        if progress.waiters > 0 {
            self.progressed.notify_all();
        }
        outcome
    }
}
