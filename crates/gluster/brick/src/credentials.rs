//! Runs system calls with a client's credentials, so that the kernel does the permission checks.

use gluster_format::rpc::Caller;

/// Switches the current thread to a caller's fsuid, fsgid and groups until dropped. New files belong to the
/// caller, and the kernel denies what the caller may not do. `trusted.*` xattrs stay writable, because
/// changing the fsuid does not drop `CAP_SYS_ADMIN`.
///
/// The switch affects only the current thread. The guard is therefore not `Send`, and should be held only
/// around the system calls made for the caller.
pub struct CredentialsGuard {
    is_switched: bool,
    _thread: std::marker::PhantomData<*const ()>,
}

impl CredentialsGuard {
    /// Switches to the caller's credentials. Makes no system call for root.
    pub fn assume(caller: &Caller<'_>) -> Self {
        let is_switched = caller.uid != 0 || caller.gid != 0;
        if is_switched {
            set_fs_credentials(caller.uid, caller.gid, &caller.groups);
        }
        Self { is_switched, _thread: std::marker::PhantomData }
    }
}

impl Drop for CredentialsGuard {
    fn drop(&mut self) {
        if self.is_switched {
            set_fs_credentials(0, 0, &[]);
        }
    }
}

/// Sets the thread's file system credentials. The groups are set first, while the fsuid is still 0.
fn set_fs_credentials(uid: u32, gid: u32, groups: &[u32]) {
    // SAFETY: the calls take only numbers and a slice that outlives them. Raw system calls are used because
    // the C library's `setgroups` changes all threads. setfsuid(2) reports no errors, so the last call reads
    // back the current fsuid.
    let now = unsafe {
        libc::syscall(libc::SYS_setfsuid, 0);
        libc::syscall(libc::SYS_setfsgid, gid);
        libc::syscall(libc::SYS_setgroups, groups.len(), groups.as_ptr());
        libc::syscall(libc::SYS_setfsuid, uid);
        libc::syscall(libc::SYS_setfsuid, u32::MAX)
    };
    // Continuing with more privileges than the caller has would be worse than aborting.
    assert_eq!(
        now as u32, uid,
        "cannot switch to a client's credentials: the brick process needs CAP_SETUID and CAP_SETGID"
    );
}
