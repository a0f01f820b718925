//! Recognizes the kernel's NFS server, which expects more of a file system than FUSE passes on.

use crate::Request;

/// `PF_KTHREAD`, in the flags of /proc/PID/stat.
const KERNEL_THREAD: u32 = 0x0020_0000;

impl Request<'_> {
    /// Whether a thread of the kernel's NFS server is waiting for this request. Only a daemon in the first PID namespace
    /// can tell.
    pub fn is_from_nfsd(&self) -> bool {
        is_without_process_group(self.pid)
            && std::fs::read_to_string(format!("/proc/{}/stat", self.pid)).is_ok_and(|stat| is_nfsd(&stat))
    }
}

/// Kernel threads have no process group, so one cheap system call rules out nearly all other callers.
fn is_without_process_group(thread: u32) -> bool {
    // SAFETY: the call takes no pointer. rustix's wrapper cannot return the group 0.
    libc::pid_t::try_from(thread).is_ok_and(|thread| thread != 0 && unsafe { libc::getpgid(thread) } == 0)
}

/// Any program can give itself the name, but not the flag.
fn is_nfsd(stat: &str) -> bool {
    stat.rsplit_once(") ").is_some_and(|(name, fields)| {
        let flags = fields.split(' ').nth(6).and_then(|flags| flags.parse::<u32>().ok());
        name.ends_with(" (nfsd") && flags.is_some_and(|flags| flags & KERNEL_THREAD != 0)
    })
}

#[cfg(test)]
mod tests {
    use super::is_nfsd;

    #[test]
    fn a_program_cannot_pass_for_the_kernels_server() {
        assert!(is_nfsd("812 (nfsd) S 2 0 0 0 -1 2097216 0 0"));
        assert!(!is_nfsd("812 (nfsd) S 1 0 0 0 -1 4194560 0 0"));
        assert!(!is_nfsd("812 (nfsd) S 2 0 0 0 -1 2097216 ) S 1 0 0 0 -1 4194560 0 0"));
        assert!(!is_nfsd("813 (loop0) S 2 0 0 0 -1 2097216 0 0"));
    }
}
