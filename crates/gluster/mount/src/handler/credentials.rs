//! The credentials with which a request goes to the bricks.
//!
//! The kernel has already checked the request (`default_permissions`), and the bricks check it again. If /proc does not
//! show the caller's groups, as for a process outside the mount's PID namespace, they are inferred from the kernel's
//! consent: a caller that only a group's permissions admit is a member of that group.

use std::os::unix::ffi::OsStrExt;

use fuse::abi::{FATTR_GID, FATTR_MODE, FATTR_SIZE, SetattrIn};
use fuse::{Errno, Operation, Request};
use gluster_client::{FileSystem, Inode};
use gluster_format::iatt::Iatt;
use gluster_format::rpc::Caller;

use super::{Handler, Outcome};
use crate::groups::Process;
use crate::kernel_cache::PendingReply;

const READ: u32 = 4;
const WRITE: u32 = 2;
const SEARCH: u32 = 1;

const ACCESS_ACL: &[u8] = b"system.posix_acl_access";
/// The tags of an ACL's entries for the owning group and for a named one, from linux/posix_acl.h.
const ACL_GROUP_OBJ: u16 = 4;
const ACL_GROUP: u16 = 8;

/// `FUSE_INVALID_UIDGID`, which a mount with `idmap` gets for the caller unless the request creates an inode.
const UNNAMED: u32 = u32::MAX;

/// The namespaces of xattrs in which the kernel checks the caller's rights. Other names are commands to the volume.
const CHECKED_XATTRS: [&[u8]; 4] = [b"user.", b"trusted.", b"security.", b"system."];

/// Whether the kernel's consent to a request is all that its caller needs.
fn is_decided_by_kernel(request: &Request<'_>) -> bool {
    match request.operation {
        Operation::Getxattr(_, name) | Operation::Setxattr { name, .. } | Operation::Removexattr(name) => {
            CHECKED_XATTRS.iter().any(|prefix| name.as_bytes().starts_with(prefix))
        }
        Operation::Ioctl(..) => false,
        _ => true,
    }
}

/// The caller of a request. An unnamed one acts as root in what the kernel has decided.
pub(super) fn process(request: &Request<'_>) -> Process {
    match request.uid {
        UNNAMED if is_decided_by_kernel(request) => Process { pid: request.pid, uid: 0, gid: 0 },
        UNNAMED => Process::find(request.pid),
        uid => Process { pid: request.pid, uid, gid: request.gid },
    }
}

fn as_caller(Process { pid, uid, gid }: Process, groups: Vec<u32>) -> Caller<'static> {
    Caller { pid: pid as i32, uid, gid, groups, ..Caller::default() }
}

fn with_groups(request: &Request<'_>, groups: Vec<u32>) -> Caller<'static> {
    as_caller(process(request), groups)
}

/// Whether a chmod asks for the set-group-ID bit. The kernel, like a brick, removes it for a caller outside the group.
const fn keeps_set_group_id(args: &SetattrIn) -> bool {
    args.valid & FATTR_MODE != 0 && args.mode & libc::S_ISGID != 0
}

/// Whether a request would succeed without a group that it needs. A brick silently clears the set-group-ID bit, and an
/// OPEN under a write delegation reaches it only with the first write.
const fn hides_refusal(request: &Request<'_>) -> bool {
    match request.operation {
        Operation::Setattr(args) => keeps_set_group_id(args),
        Operation::Open(args) => args.flags as i32 & libc::O_ACCMODE != libc::O_RDONLY,
        _ => false,
    }
}

/// The group without which `uid` would not have the `needed` permissions on an inode, if there is one.
fn required_group(uid: u32, inode: &Iatt, acl: Option<&[u8]>, needed: u32) -> Option<u32> {
    let grants = |permissions: u32| permissions & needed == needed;
    if uid == inode.uid || grants(inode.mode) || !grants(inode.mode >> 3) {
        return None;
    }
    let Some(entries) = acl.and_then(|acl| acl.get(4..)) else { return Some(inode.gid) };
    entries.as_chunks::<8>().0.iter().find_map(|&[tag_low, tag_high, permissions, _, id @ ..]| {
        match u16::from_le_bytes([tag_low, tag_high]) {
            _ if !grants(permissions.into()) => None,
            ACL_GROUP_OBJ => Some(inode.gid),
            ACL_GROUP => Some(u32::from_le_bytes(id)),
            _ => None,
        }
    })
}

/// Whether an NFS server grants `uid` the `needed` access that an inode's mode denies. Its client may have opened the
/// file before the mode was set, and must read a program to run it.
const fn is_granted_by_nfs(uid: u32, inode: &Iatt, needed: u32) -> bool {
    if uid == inode.uid {
        return inode.mode >> 6 & needed != needed;
    }
    let only_executable = inode.mode & !(inode.mode >> 2) & (SEARCH << 3 | SEARCH);
    needed == READ && only_executable != 0
}

/// Whether a request opens or truncates a file for a user other than root.
const fn is_users_access(request: &Request<'_>) -> bool {
    request.uid != 0
        && match request.operation {
            Operation::Open(_) => true,
            Operation::Setattr(args) => args.valid & FATTR_SIZE != 0,
            _ => false,
        }
}

/// The nodes on which the kernel has checked a request, each with the permissions that it needed.
fn checked_permissions(request: &Request<'_>) -> Vec<(u64, u32)> {
    let own = |needed| (request.node, needed);
    match request.operation {
        Operation::Lookup(_) => vec![own(SEARCH)],
        Operation::Create(..)
        | Operation::Mknod(..)
        | Operation::Mkdir(..)
        | Operation::Symlink { .. }
        | Operation::Unlink(_)
        | Operation::Rmdir(_) => vec![own(WRITE | SEARCH)],
        Operation::Rename { new_dir, .. } => vec![own(WRITE | SEARCH), (new_dir, WRITE | SEARCH)],
        // `fs.protected_hardlinks`.
        Operation::Link { old_node, .. } => vec![own(WRITE | SEARCH), (old_node, READ | WRITE)],
        Operation::Open(args) => match args.flags as i32 & libc::O_ACCMODE {
            libc::O_RDONLY => vec![own(READ)],
            libc::O_WRONLY => vec![own(WRITE)],
            _ => vec![own(READ | WRITE)],
        },
        Operation::Getxattr(..) => vec![own(READ)],
        Operation::Setattr(_) | Operation::Setxattr { .. } | Operation::Removexattr(_) => vec![own(WRITE)],
        _ => Vec::new(),
    }
}

impl Handler {
    /// The RPC credentials for a request, with the process's supplementary groups if they are known.
    pub(super) fn caller(&self, request: &Request<'_>) -> Caller<'static> {
        with_groups(request, self.groups.get(process(request)).unwrap_or_default())
    }

    /// The credentials in /proc of a caller that the kernel does not name. A volume that squashes root needs them.
    pub(super) fn unnamed_sender(&self, request: &Request<'_>) -> Option<Caller<'static>> {
        let sender = (request.uid == UNNAMED).then(|| Process::find(request.pid))?;
        Some(as_caller(sender, self.groups.get(sender).unwrap_or_default()))
    }

    /// Executes a request, and repeats it if the bricks refuse it only for lack of credentials that the caller has.
    pub(super) async fn execute_for_caller(&self, request: &Request<'_>, pending: &PendingReply) -> Outcome {
        let groups = match self.groups.get(process(request)) {
            Some(groups) => groups,
            None if hides_refusal(request) => Box::pin(self.infer_groups(request)).await?,
            None => Vec::new(),
        };
        let mut caller = with_groups(request, groups);
        if is_users_access(request) && request.is_from_nfsd() && Box::pin(self.is_exempt(request)).await? {
            caller.uid = 0;
        }
        let outcome = self.execute(&caller, request, pending).await;
        if request.uid == 0 || !matches!(outcome, Err(Errno::ACCESS | Errno::PERM)) {
            return outcome;
        }
        let repeat = async {
            let fuller = match (request.operation, self.groups.reread(process(request))) {
                _ if let Some(sender) = self.unnamed_sender(request) => sender,
                // The right to list was checked when the directory was opened, perhaps by another user.
                (Operation::Readdir(_) | Operation::Readdirplus(_), _) => Caller::default(),
                (_, Some(groups)) => with_groups(request, groups),
                (_, None) => with_groups(request, self.infer_groups(request).await?),
            };
            if fuller == caller { outcome } else { self.execute(&fuller, request, pending).await }
        };
        Box::pin(repeat).await
    }

    /// Whether the bricks would refuse a request that the kernel's NFS server has permitted by its own rules.
    async fn is_exempt(&self, request: &Request<'_>) -> Result<bool, Errno> {
        let volume = &*self.volume().await;
        let inode = self.inode(volume, request.node).await?;
        let found = volume.attributes(&Caller::default(), &inode).await.map_err(super::to_fuse_errno)?;
        Ok(checked_permissions(request)
            .iter()
            .any(|(_, needed)| is_granted_by_nfs(request.uid, &found, *needed)))
    }

    /// The groups that the caller must have, given that the kernel has permitted the request.
    async fn infer_groups(&self, request: &Request<'_>) -> Result<Vec<u32>, Errno> {
        let volume = &*self.volume().await;
        let mut groups = Vec::new();
        for (node, needed) in checked_permissions(request) {
            let inode = self.inode(volume, node).await?;
            let found = volume.attributes(&Caller::default(), &inode).await.map_err(super::to_fuse_errno)?;
            groups.extend(required_group(
                request.uid,
                &found,
                self.acl(volume, &inode).await.as_deref(),
                needed,
            ));
            match request.operation {
                Operation::Setattr(args) if args.valid & FATTR_GID != 0 => groups.push(args.gid),
                Operation::Setattr(args) if keeps_set_group_id(args) => groups.push(found.gid),
                _ => {}
            }
        }
        // A directory that moves to another parent must be writable, for its entry `..`.
        if let Operation::Rename { new_dir, name, .. } = request.operation
            && new_dir != request.node
        {
            let parent = self.inode(volume, request.node).await?;
            let caller = with_groups(request, groups.clone());
            if let Ok((moved, found)) = volume.lookup(&caller, &parent, name.as_bytes()).await
                && moved.is_directory()
            {
                groups.extend(required_group(
                    request.uid,
                    &found,
                    self.acl(volume, &moved).await.as_deref(),
                    WRITE,
                ));
            }
        }
        Ok(groups)
    }

    /// An inode's access ACL, if it has one and the kernel enforces it.
    async fn acl(&self, volume: &FileSystem, inode: &Inode) -> Option<Vec<u8>> {
        if !self.options.has_acl {
            return None;
        }
        let found = volume.xattrs(&Caller::default(), inode, ACCESS_ACL).await.ok()?;
        found.into_iter().find(|(name, _)| name == ACCESS_ACL).map(|(_, value)| value)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nfs_exempts_only_the_owner_and_the_reader_of_a_program() {
        let grants =
            |uid, mode, needed| is_granted_by_nfs(uid, &Iatt { uid: 1, mode, ..Iatt::default() }, needed);
        assert!(grants(1, 0o444, WRITE) && grants(1, 0o200, READ | WRITE) && grants(2, 0o711, READ));
        assert!(!grants(1, 0o644, WRITE) && !grants(2, 0o755, READ), "the bricks permit these");
        assert!(!grants(2, 0o444, WRITE) && !grants(2, 0o700, READ) && !grants(2, 0o711, READ | WRITE));
    }

    #[test]
    fn a_group_is_inferred_only_if_nothing_else_admits_the_caller() {
        let group = |uid, mode, acl| {
            required_group(uid, &Iatt { uid: 1, gid: 20, mode, ..Iatt::default() }, acl, WRITE)
        };
        assert_eq!(group(2, 0o770, None), Some(20));
        assert_eq!([group(1, 0o770, None), group(2, 0o777, None), group(2, 0o750, None)], [None; 3]);
        let entries: [[u8; 8]; 3] =
            [[4, 0, 5, 0, 0, 0, 0, 0], [8, 0, 4, 0, 30, 0, 0, 0], [8, 0, 7, 0, 40, 0, 0, 0]];
        let acl = [&[2, 0, 0, 0], entries.as_flattened()].concat();
        assert_eq!(group(2, 0o770, Some(&acl)), Some(40));
    }
}
