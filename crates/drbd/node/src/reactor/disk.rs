//! An open backing device and the thread pools that make blocking system calls on it.

use std::fs::File;
use std::io;
use std::ops::Range;
use std::os::fd::{AsFd, AsRawFd, BorrowedFd, OwnedFd};
use std::sync::Arc;

use threads::ThreadPool;

use crate::zeroing::Zeroing;

/// Maximum number of concurrent reads, writes and flushes per disk when io_uring is unavailable.
const TRANSFER_THREADS: usize = 32;

/// Maximum number of concurrent discard and zeroing operations per disk. They are slow, so they have their
/// own pool.
const ZEROING_THREADS: usize = 4;

/// One read, write or flush system call. The reactor owns the memory that it points to until the call
/// completes.
#[derive(Clone, Copy, Debug)]
pub enum Transfer {
    Read { into: *mut u8, len: usize, offset: u64 },
    Write { from: *const u8, len: usize, offset: u64, flags: libc::c_int },
    Flush,
}

// SAFETY: the reactor neither frees the memory nor lets anything else change it until it has the call's
// result.
unsafe impl Send for Transfer {}

impl Transfer {
    /// Makes the blocking system call and returns the number of bytes transferred.
    fn perform(self, file: &File) -> io::Result<usize> {
        let fd = file.as_raw_fd();
        let result: isize = match self {
            // SAFETY: `into` has `len` bytes that nothing else uses meanwhile; see the type.
            Self::Read { into, len, offset } => unsafe {
                libc::pread(fd, into.cast(), len, offset.cast_signed())
            },
            Self::Write { from, len, offset, flags } => {
                let part = libc::iovec { iov_base: from.cast_mut().cast(), iov_len: len };
                // SAFETY: `from` has `len` bytes, which are only read; see the type.
                unsafe { libc::pwritev2(fd, &raw const part, 1, offset.cast_signed(), flags) }
            }
            Self::Flush => return file.sync_data().map(|()| 0),
        };
        usize::try_from(result).map_err(|_| io::Error::last_os_error())
    }
}

/// An open backing device, shared with the threads that make blocking system calls on it. The device is
/// closed when the last of those calls has completed.
struct SharedDevice {
    file: File,
    zeroing: Zeroing,
}

/// A backing device with its thread pools.
pub struct Disk {
    open: Arc<SharedDevice>,
    transfers: ThreadPool,
    zeroings: ThreadPool,
}

impl Disk {
    /// Takes ownership of an open device. No thread is started yet.
    pub fn new(fd: OwnedFd) -> Self {
        Self {
            open: Arc::new(SharedDevice { file: File::from(fd), zeroing: Zeroing::default() }),
            transfers: ThreadPool::new("drbd-disk", TRANSFER_THREADS),
            zeroings: ThreadPool::new("drbd-disk", ZEROING_THREADS),
        }
    }

    /// Performs a read, write or flush system call on a pool thread and passes its result to `on_done`.
    pub(super) fn transfer(
        &self,
        call: Transfer,
        on_done: impl FnOnce(io::Result<usize>) + Send + 'static,
    ) -> io::Result<()> {
        self.run_on(&self.transfers, move |open| call.perform(&open.file), on_done)
    }

    /// Zeroes a byte range on a pool thread and passes the result to `on_done`.
    pub(super) fn zero(
        &self,
        range: Range<u64>,
        may_unmap: bool,
        on_done: impl FnOnce(io::Result<usize>) + Send + 'static,
    ) -> io::Result<()> {
        self.run_on(
            &self.zeroings,
            move |open| open.zeroing.zero(&open.file, range, may_unmap).map(|()| 0),
            on_done,
        )
    }

    fn run_on(
        &self,
        threads: &ThreadPool,
        call: impl FnOnce(&SharedDevice) -> io::Result<usize> + Send + 'static,
        on_done: impl FnOnce(io::Result<usize>) + Send + 'static,
    ) -> io::Result<()> {
        let open = Arc::clone(&self.open);
        threads.run(move || {
            let result = call(&open);
            // Drop this first, so that the device is closed by the time a detach completes.
            drop(open);
            on_done(result);
        })
    }
}

impl AsFd for Disk {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.open.file.as_fd()
    }
}
