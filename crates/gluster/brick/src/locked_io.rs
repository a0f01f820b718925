//! The reads and writes that wait for another client's lock.

use parking_lot::{Mutex, MutexGuard};
use rustix::io::Errno;

use crate::incoming::{Incoming, ParkedCall};
use crate::response::{Response, error_response};

/// The maximum total size, including payloads, of the requests that wait for a lock to go.
const WAITING_BYTES_MAX: usize = 64 << 20;

#[derive(Debug, Default)]
struct Waiting {
    calls: Vec<ParkedCall>,
    bytes: usize,
}

/// The requests that [`crate::Brick::retry_locked_io`] will execute again.
#[derive(Debug, Default)]
pub struct LockedIo(Mutex<Waiting>);

impl LockedIo {
    fn waiting(&self) -> MutexGuard<'_, Waiting> {
        self.0.lock()
    }

    pub fn is_full(&self) -> bool {
        self.waiting().bytes > WAITING_BYTES_MAX
    }

    /// Takes the requests of the clients that are still connected.
    pub fn take(&self) -> Vec<ParkedCall> {
        let Waiting { mut calls, .. } = std::mem::take(&mut *self.waiting());
        calls.retain(|call| !call.client.is_disconnected());
        calls
    }

    /// Suspends a request, or fails it with EAGAIN if too many wait.
    pub fn park(&self, incoming: &Incoming<'_>) -> Response {
        if self.is_full() {
            return error_response(incoming.request, Errno::AGAIN);
        }
        let parked = incoming.parked();
        let mut waiting = self.waiting();
        waiting.bytes += size_of::<ParkedCall>() + parked.call.call.len();
        waiting.calls.push(parked);
        Response::default()
    }
}
