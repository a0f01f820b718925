//! Looks up the capabilities of a request's caller, which FUSE does not transmit.

use rustix::process::Pid;
use rustix::thread::{CapabilitySet, capabilities};

/// Returns whether the thread has `CAP_SYS_RESOURCE` in the daemon's user namespace, and so may exceed
/// quotas. False for a thread that has exited, and for the kernel's own writeback (thread 0).
pub fn may_exceed_quotas(thread: u32) -> bool {
    let Some(pid) = i32::try_from(thread).ok().and_then(Pid::from_raw) else { return false };
    let user_namespace = |process: &str| std::fs::read_link(format!("/proc/{process}/ns/user")).ok();
    capabilities(Some(pid)).is_ok_and(|sets| sets.effective.contains(CapabilitySet::SYS_RESOURCE))
        && user_namespace(&thread.to_string()).is_some_and(|theirs| Some(theirs) == user_namespace("self"))
}

#[cfg(test)]
mod tests {
    use super::may_exceed_quotas;

    #[test]
    fn exited_threads_and_kernel_writeback_are_limited() {
        assert!(!may_exceed_quotas(0) && !may_exceed_quotas(u32::MAX) && !may_exceed_quotas(i32::MAX as u32));
    }
}
