//! Permissions: the kernel checks them, on behalf of who called.

use gluster_format::rpc::Caller;

/// This thread acts as a caller until this is dropped: files that it makes are the caller's, and what the caller may not do fails.
/// Attributes in `trusted.` can be written all the while, since that takes a capability that the file system's user does not change.
///
/// It changes fsuid(7) of the calling thread only, which is why it is neither `Send` nor to be held over anything that is not a system
/// call of its own.
pub struct Acting {
    is_other: bool,
    _thread: std::marker::PhantomData<*const ()>,
}

impl Acting {
    /// Begins to act as this caller. Root costs nothing: the thread is root already.
    pub fn begin(caller: &Caller<'_>) -> Self {
        let is_other = caller.uid != 0 || caller.gid != 0;
        if is_other {
            become_user(caller.uid, caller.gid, &caller.groups);
        }
        Self { is_other, _thread: std::marker::PhantomData }
    }
}

impl Drop for Acting {
    fn drop(&mut self) {
        if self.is_other {
            become_user(0, 0, &[]);
        }
    }
}

/// The group comes first: only root may change it.
fn become_user(uid: u32, gid: u32, groups: &[u32]) {
    // SAFETY: the calls take numbers and a slice that outlives them. They are made directly because those of the C library change all
    // threads, or report nothing: setfsuid(2) has no way to fail but to answer with the old number, which is asked for below.
    let now = unsafe {
        libc::syscall(libc::SYS_setfsuid, 0);
        libc::syscall(libc::SYS_setfsgid, gid);
        libc::syscall(libc::SYS_setgroups, groups.len(), groups.as_ptr());
        libc::syscall(libc::SYS_setfsuid, uid);
        libc::syscall(libc::SYS_setfsuid, u32::MAX)
    };
    // Going on with more rights than the caller has would be worse than not going on at all.
    assert_eq!(
        now as u32, uid,
        "this process may not act for its clients: it needs CAP_SETUID and CAP_SETGID"
    );
}
