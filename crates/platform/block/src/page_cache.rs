//! Asks the kernel what its page cache holds of a file.

use std::fs::File;
use std::io;
use std::os::fd::AsRawFd;

/// The number of cachestat(2), which is the same on all architectures.
const SYS_CACHESTAT: libc::c_long = 451;

/// Counts the cached pages of a range that is not empty, including those that are still being read.
///
/// # Errors
/// `ENOSYS` before Linux 6.5.
pub(crate) fn cached_pages(file: &File, offset: u64, len: usize) -> io::Result<u64> {
    let range: [u64; 2] = [offset, len as u64];
    let mut counts = [0_u64; 5];
    // SAFETY: the arrays have the layouts of `struct cachestat_range` and `struct cachestat`.
    match unsafe { libc::syscall(SYS_CACHESTAT, file.as_raw_fd(), range.as_ptr(), counts.as_mut_ptr(), 0) } {
        0 => Ok(counts[0]),
        _ => Err(io::Error::last_os_error()),
    }
}
