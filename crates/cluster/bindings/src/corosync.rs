//! Bindings to the client libraries of Corosync 3. Each connection must stay on the thread that made it,
//! because its callbacks leave their events in thread-local storage.

mod cfg;
mod cmap;
mod connection;
mod cpg;
mod quorum;

use std::ffi::c_int;
use std::os::fd::BorrowedFd;
use std::time::Duration;

use rustix::event::{PollFd, PollFlags, Timespec, poll};

use crate::shared_library::LoadError;
pub use cfg::Cfg;
pub use cmap::Cmap;
pub use cpg::{GroupEvent, Process, ProcessGroup};
pub use quorum::{Quorum, QuorumEvent};

/// Result codes of Corosync's libraries (`cs_error_t`).
const CS_OK: c_int = 1;
const CS_ERR_TRY_AGAIN: c_int = 6;

/// Why Corosync cannot be used.
#[derive(Debug, Eq, PartialEq, thiserror::Error)]
pub enum CorosyncError {
    #[error(transparent)]
    Load(#[from] LoadError),
    #[error("corosync: {what}: error {code} (cs_error_t)")]
    Call { what: &'static str, code: c_int },
    #[error("Corosync knows this server as node {actual}, but corosync.conf says {configured}")]
    NodeId { actual: u32, configured: u32 },
}

impl CorosyncError {
    /// Whether Corosync is only busy, as while it forms a ring.
    pub fn is_temporary(&self) -> bool {
        matches!(self, Self::Call { code: CS_ERR_TRY_AGAIN, .. })
    }
}

fn checked(what: &'static str, code: c_int) -> Result<(), CorosyncError> {
    if code == CS_OK { Ok(()) } else { Err(CorosyncError::Call { what, code }) }
}

/// Like [`checked`], but returns `false` if Corosync is busy and the caller must retry.
fn accepted(what: &'static str, code: c_int) -> Result<bool, CorosyncError> {
    if code == CS_ERR_TRY_AGAIN { Ok(false) } else { checked(what, code).map(|()| true) }
}

/// Borrows a list from a callback's arguments.
///
/// # Safety
/// Unless `len` is 0, `first` must point to `len` values that outlive the result.
unsafe fn list<'a, T>(first: *const T, len: usize) -> &'a [T] {
    // SAFETY: guaranteed by the caller. An empty list may be null, and is not read.
    if len == 0 { &[] } else { unsafe { std::slice::from_raw_parts(first, len) } }
}

/// Waits up to `timeout` until one of the sockets has events.
pub fn wait(sockets: &[BorrowedFd<'_>], timeout: Duration) {
    let timeout = Timespec { tv_sec: timeout.as_secs() as i64, tv_nsec: timeout.subsec_nanos().into() };
    let mut polled: Vec<PollFd<'_>> =
        sockets.iter().map(|socket| PollFd::new(socket, PollFlags::IN)).collect();
    // After a signal, the caller only looks for events early.
    let _ = poll(&mut polled, Some(&timeout));
}
