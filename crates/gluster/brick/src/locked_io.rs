//! The reads and writes that wait for another client's lock.

use parking_lot::{Mutex, MutexGuard};
use rustix::io::Errno;

use crate::admission::error_response;
use crate::leases::{Incoming, ParkedCall};
use crate::quota::VolumeUsage;
use crate::{Brick, PendingReply, Response};

/// The maximum total size, including payloads, of the requests that wait for a lock to go.
const WAITING_BYTES_MAX: usize = 64 << 20;

#[derive(Debug, Default)]
struct Waiting {
    calls: Vec<ParkedCall>,
    bytes: usize,
}

/// The requests that [`Brick::retry_locked_io`] will execute again.
#[derive(Debug, Default)]
pub struct LockedIo(Mutex<Waiting>);

impl LockedIo {
    fn waiting(&self) -> MutexGuard<'_, Waiting> {
        self.0.lock()
    }

    pub fn is_full(&self) -> bool {
        self.waiting().bytes > WAITING_BYTES_MAX
    }

    /// Suspends a request, or fails it with EAGAIN if too many wait.
    pub fn park(&self, incoming: &Incoming<'_>) -> Response {
        if self.is_full() {
            return error_response(incoming.request, Errno::AGAIN);
        }
        let (parked, mut waiting) = (incoming.parked(), self.waiting());
        waiting.bytes += size_of::<ParkedCall>() + parked.call.call.len();
        waiting.calls.push(parked);
        Response::default()
    }
}

impl Brick {
    /// Retries the I/O that waits for locks, and returns the replies. The server must call this at every
    /// [`TICK`](crate::TICK).
    pub fn retry_locked_io(&self) -> Vec<PendingReply> {
        self.age_held_files();
        let Waiting { mut calls, .. } = std::mem::take(&mut *self.locked_io.waiting());
        calls.retain(|call| !call.client.is_disconnected());
        self.resume_with(calls, |incoming| {
            self.serve_within_limits(&self.policy(), incoming, &VolumeUsage::new())
        })
    }
}
