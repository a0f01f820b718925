//! Looks up the capabilities of a request's caller, which FUSE does not transmit.

use fuse::Errno;
use gfs2_fs::ignoring_quota_limits;
use rustix::process::Pid;
use rustix::thread::{CapabilitySet, capabilities};

/// Runs a request of `thread`, and again without quota limits if those refused it and the thread may exceed them.
/// Looking the capability up first would take longer than most requests.
pub fn with_quota_privilege<T>(thread: u32, request: impl Fn() -> Result<T, Errno>) -> Result<T, Errno> {
    match request() {
        Err(Errno::DQUOT) if may_exceed_quotas(thread) => ignoring_quota_limits(request),
        outcome => outcome,
    }
}

/// Returns whether the thread has `CAP_SYS_RESOURCE` in the daemon's user namespace, and so may exceed
/// quotas. False for a thread that has exited, and for the kernel's own writeback (thread 0).
fn may_exceed_quotas(thread: u32) -> bool {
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
