//! Notices SIGTERM between two writes. A signal handler would interrupt the request to a FUSE file system.

use std::mem::MaybeUninit;

/// Proof that SIGTERM is blocked in this thread, and in the threads that it starts.
#[derive(Clone, Copy)]
pub struct Termination(());

impl Termination {
    pub fn defer() -> Self {
        let mut signals = MaybeUninit::uninit();
        // SAFETY: the first call initialises the set, and none of the calls can fail with these arguments.
        unsafe {
            libc::sigemptyset(signals.as_mut_ptr());
            libc::sigaddset(signals.as_mut_ptr(), libc::SIGTERM);
            libc::pthread_sigmask(libc::SIG_BLOCK, signals.as_ptr(), std::ptr::null_mut());
        }
        Self(())
    }

    pub fn is_requested(self) -> bool {
        let mut pending = MaybeUninit::uninit();
        // SAFETY: `sigpending` initialises the set, and cannot fail with a valid pointer.
        unsafe {
            libc::sigpending(pending.as_mut_ptr());
            libc::sigismember(pending.as_ptr(), libc::SIGTERM) == 1
        }
    }
}
