//! Suspends the requests that need an answer from `quotad`. They must occupy no thread and no lock, because `quotad`
//! gets its answer from this brick too.

use std::time::Duration;

use gluster_format::Gfid;
use parking_lot::{Condvar, Mutex, MutexGuard};
use rustix::io::Errno;

use crate::incoming::{Incoming, ParkedCall};
use crate::response::{Response, error_response};

/// The maximum total size, including payloads, of the requests in the queue.
const WAITING_BYTES_MAX: usize = 256 << 20;

#[derive(Debug, Default)]
struct Batch {
    calls: Vec<ParkedCall>,
    directories: Vec<Gfid>,
    bytes: usize,
}

/// The requests that wait for [`crate::Brick::serve_quota_waiters`].
#[derive(Debug, Default)]
pub struct WaitQueue {
    batch: Mutex<Batch>,
    filled: Condvar,
}

impl WaitQueue {
    fn batch(&self) -> MutexGuard<'_, Batch> {
        self.batch.lock()
    }

    pub fn add(&self, incoming: &Incoming<'_>, directories: Vec<Gfid>) -> Response {
        let parked = incoming.parked();
        let mut batch = self.batch();
        if batch.bytes > WAITING_BYTES_MAX {
            return error_response(incoming.request, Errno::NOMEM);
        }
        batch.bytes += size_of::<ParkedCall>() + parked.call.call.len() + size_of_val(&directories[..]);
        batch.calls.push(parked);
        batch.directories.extend(directories);
        self.filled.notify_one();
        Response::default()
    }

    /// Waits up to `timeout` for a call. Takes all calls, with the inodes that they need reports on.
    pub fn take(&self, timeout: Duration) -> (Vec<ParkedCall>, Vec<Gfid>) {
        let mut batch = self.batch();
        self.filled.wait_while_for(&mut batch, |batch| batch.calls.is_empty(), timeout);
        let Batch { calls, directories, .. } = std::mem::take(&mut *batch);
        (calls, directories)
    }
}
