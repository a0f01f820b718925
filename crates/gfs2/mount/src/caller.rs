//! Looks up the capabilities of a request's caller, which FUSE does not transmit.

use rustix::process::Pid;
use rustix::thread::{CapabilitySet, capabilities};

/// Returns whether the thread has `CAP_SYS_RESOURCE` in the daemon's user namespace, and so may exceed
/// quotas. False for a thread that has exited, and for the kernel's own writeback (thread 0).
pub fn exceeds_quotas(thread: u32) -> bool {
    let Some(pid) = i32::try_from(thread).ok().and_then(Pid::from_raw) else { return false };
    let users = |process: &str| std::fs::read_link(format!("/proc/{process}/ns/user")).ok();
    capabilities(Some(pid)).is_ok_and(|sets| sets.effective.contains(CapabilitySet::SYS_RESOURCE))
        && users(&thread.to_string()).is_some_and(|there| Some(there) == users("self"))
}

#[cfg(test)]
mod tests {
    use super::exceeds_quotas;

    #[test]
    fn whoever_is_gone_or_the_kernel_itself_is_limited() {
        assert!(!exceeds_quotas(0) && !exceeds_quotas(u32::MAX) && !exceeds_quotas(i32::MAX as u32));
    }
}
