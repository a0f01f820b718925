//! FUSE over io_uring (`FUSE_OVER_IO_URING`, Documentation/filesystems/fuse/fuse-io-uring.rst). Each CPU has
//! its own queue, so a request is served on the caller's CPU without waking another.
//!
//! If the server dies, the requests that it has fetched but not answered are lost: the kernel cannot resend
//! them.

mod command;
mod entry;
mod pages;
mod polled;
mod pool;

use std::io;
use std::sync::Arc;
use std::sync::mpsc::sync_channel;

use io_uring::{IoUring, squeue};
use parking_lot::{Mutex, MutexGuard};
use rustix::thread::{CpuSet, sched_setaffinity};

use crate::call::Call;
use crate::device::Device;
use crate::session::Negotiated;
pub use entry::Slot;
use entry::{Entry, Reply, has_request};
pub use pages::Pages;
pub use polled::Ring;
pub use pool::{Pool, PoolBuffer};

/// Whether this process may use io_uring (see `kernel.io_uring_disabled`). Must be checked before INIT,
/// because the kernel waits forever for queues that were negotiated.
pub fn is_allowed() -> bool {
    IoUring::<squeue::Entry128>::builder().build(2).is_ok()
}

/// The number of possible CPUs. The kernel sends no request until each has a registered queue.
///
/// # Errors
/// If /sys cannot be read.
pub fn queues() -> io::Result<u16> {
    let possible = std::fs::read_to_string("/sys/devices/system/cpu/possible")?;
    processors(&possible).ok_or_else(|| io::Error::new(io::ErrorKind::InvalidData, possible))
}

/// Counts the CPUs in a list such as `0-3,8`.
fn processors(list: &str) -> Option<u16> {
    list.trim().split(',').try_fold(0_u16, |before, range| {
        let (first, last) = range.split_once('-').unwrap_or((range, range));
        let behind = last.parse::<u16>().ok()?.checked_add(1)?;
        before.checked_add(behind.checked_sub(first.parse().ok()?)?)
    })
}

/// Serves one entry of a queue, pinned to that queue's CPU, until the file system is unmounted.
pub fn serve(
    device: &Device,
    queue: u16,
    pool: Option<Pool>,
    negotiated: Negotiated,
    handler: &(impl Fn(Call) + Sync),
) -> io::Result<()> {
    let mut processor = CpuSet::new();
    processor.set(usize::from(queue));
    // Pinning fails for an offline CPU, whose queue gets no requests.
    let _ = sched_setaffinity(None, &processor);

    let (sender, replies) = sync_channel::<Reply>(1);
    let pages = Arc::new(Mutex::new(Pages::new(pool.is_some())?));
    let zero_copy = pool.map(|pool| (pool, Arc::clone(&pages)));
    let mut entry = Entry::new(queue, negotiated, zero_copy, move |reply| drop(sender.send(reply)));
    let mut command = entry.register(device);
    loop {
        // SAFETY: an entry's memory is never freed.
        if !has_request(unsafe { locked(&pages).fetch(&command) }?)? {
            return Ok(());
        }
        entry.take_call(negotiated).into_iter().for_each(handler);
        command = entry.commit(device, replies.recv().map_err(io::Error::other)?);
    }
}

fn locked(pages: &Mutex<Pages>) -> MutexGuard<'_, Pages> {
    pages.lock()
}

/// Submits a command, and returns its result.
///
/// # Safety
/// The memory that the command refers to must stay valid while the kernel uses it.
unsafe fn execute(ring: &mut IoUring<squeue::Entry128>, command: &squeue::Entry128) -> io::Result<i32> {
    // SAFETY: the caller's.
    unsafe { ring.submission().push(command) }.map_err(io::Error::other)?;
    loop {
        match ring.submit_and_wait(1) {
            Err(why) if why.kind() != io::ErrorKind::Interrupted => return Err(why),
            _ => {}
        }
        if let Some(completed) = ring.completion().next() {
            return Ok(completed.result());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn processors_are_counted() {
        assert_eq!(processors("0-3\n"), Some(4));
        assert_eq!(processors("0,2-5,8"), Some(6));
        assert_eq!(processors("3-1"), None);
        assert_eq!(processors(""), None);
    }
}
