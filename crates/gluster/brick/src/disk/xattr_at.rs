//! getxattrat(2) and listxattrat(2) from Linux 6.13, which avoid a path walk through /proc. Each function
//! returns `None` if the kernel lacks the call.

use std::ffi::c_long;
use std::os::fd::{AsRawFd, OwnedFd};
use std::sync::LazyLock;

use rustix::io::{Errno, Result};
use rustix::path::Arg;

/// The system call number of getxattrat(2). It is the same on all architectures except Alpha and MIPS.
const GETXATTRAT: c_long = 464;
const LISTXATTRAT: c_long = 465;

/// The kernel's `struct xattr_args`.
#[repr(C)]
struct XattrArgs {
    value: u64,
    size: u32,
    flags: u32,
}

/// Whether getxattrat(2) and listxattrat(2) are available. Any error means that they are not: an old kernel
/// returns ENOSYS, and a seccomp filter can return anything.
static IS_AVAILABLE: LazyLock<bool> = LazyLock::new(|| {
    // SAFETY: the path is a C string, and the list buffer has length 0.
    unsafe { libc::syscall(LISTXATTRAT, libc::AT_FDCWD, c"/".as_ptr(), 0, 0usize, 0usize) >= 0 }
});

fn length(returned: c_long) -> Result<usize> {
    usize::try_from(returned)
        .map_err(|_| Errno::from_io_error(&std::io::Error::last_os_error()).unwrap_or(Errno::IO))
}

pub fn get(directory: &OwnedFd, path: &[u8], name: &str, value: &mut [u8]) -> Option<Result<usize>> {
    let arguments = XattrArgs { value: value.as_mut_ptr() as u64, size: value.len() as u32, flags: 0 };
    let directory = directory.as_raw_fd();
    let flags = libc::AT_SYMLINK_NOFOLLOW;
    let size = size_of::<XattrArgs>();
    IS_AVAILABLE.then(|| {
        path.into_with_c_str(|path| {
            name.into_with_c_str(|name| {
                // SAFETY: both strings and the arguments outlive the call, which writes at most `value.len()`
                // bytes.
                length(unsafe {
                    libc::syscall(
                        GETXATTRAT,
                        directory,
                        path.as_ptr(),
                        flags,
                        name.as_ptr(),
                        &raw const arguments,
                        size,
                    )
                })
            })
        })
    })
}

pub fn list(directory: &OwnedFd, path: &[u8], list: &mut [u8]) -> Option<Result<usize>> {
    let directory = directory.as_raw_fd();
    let flags = libc::AT_SYMLINK_NOFOLLOW;
    IS_AVAILABLE.then(|| {
        path.into_with_c_str(|path| {
            // SAFETY: the string outlives the call, which writes at most `list.len()` bytes.
            length(unsafe {
                libc::syscall(LISTXATTRAT, directory, path.as_ptr(), flags, list.as_mut_ptr(), list.len())
            })
        })
    })
}
