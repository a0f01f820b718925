//! FUSE requests for extended attributes.

use std::os::unix::ffi::OsStrExt;

use fuse::{Answer, Errno, Operation};
use gluster_client::{FileSystem, Inode, REMOVE_TREE};
use gluster_format::rpc::Caller;

use super::{Handler, Outcome, done, to_fuse_errno};
use crate::groups::is_confined;

/// A virtual xattr that reports the number of FUSE requests, of calls on the current brick connections, and
/// of blocked lock requests.
const COUNTS: &str = "lockstep.counts";

/// The virtual xattrs that report an inode's gfid, after which its shards are named.
const GFID: &str = "glusterfs.gfid";
const GFID_AS_TEXT: &str = "glusterfs.gfid.string";

/// The prefix of the xattrs that hold POSIX ACLs.
const ACL_PREFIX: &[u8] = b"system.posix_acl_";

/// The prefix of the commands that choose another copy of a file, with other attributes.
const SPLIT_BRAIN_PREFIX: &[u8] = b"replica.split-brain-";

const CAPABILITY: &[u8] = b"security.capability";
const LABEL: &[u8] = b"security.selinux";

impl Handler {
    /// Whether an xattr needs a mount option that is not set. It is then not listed, and cannot be read or
    /// set.
    pub(super) fn hides(&self, name: &[u8]) -> bool {
        match name {
            CAPABILITY => !self.options.has_capabilities,
            LABEL => !self.options.has_labels,
            _ => !self.options.has_acl && name.starts_with(ACL_PREFIX),
        }
    }

    pub(super) async fn xattr(
        &self,
        caller: &Caller<'_>,
        volume: &FileSystem,
        inode: &Inode,
        operation: Operation<'_>,
    ) -> Outcome {
        match operation {
            // execve(2) asks for this xattr.
            Operation::Getxattr(_, name) if name.as_bytes() == CAPABILITY && self.hides(CAPABILITY) => {
                Err(Errno::NODATA)
            }
            // After EOPNOTSUPP, ls(1) stops asking for each file's label.
            Operation::Getxattr(_, name) | Operation::Setxattr { name, .. }
                if self.hides(name.as_bytes()) =>
            {
                Err(Errno::OPNOTSUPP)
            }
            Operation::Removexattr(name)
                if !self.options.has_acl && name.as_bytes().starts_with(ACL_PREFIX) =>
            {
                Err(Errno::OPNOTSUPP)
            }
            Operation::Getxattr(args, name) if name == GFID => sized(inode.gfid.to_vec(), args.size),
            Operation::Getxattr(args, name) if name == GFID_AS_TEXT => {
                sized(uuid::Uuid::from_bytes(inode.gfid).to_string().into_bytes(), args.size)
            }
            Operation::Getxattr(args, name) if name == COUNTS => {
                let calls = volume.brick_calls();
                let requests = self.traffic.requests();
                let waiters = self.waiters.lock().count();
                sized(
                    format!("requests={requests} calls={calls} lock-waiters={waiters}").into_bytes(),
                    args.size,
                )
            }
            Operation::Getxattr(args, name) => {
                let found = volume.xattrs(caller, inode, name.as_bytes()).await.map_err(to_fuse_errno)?;
                let value = found.into_iter().find(|(key, _)| key == name.as_bytes()).ok_or(Errno::NODATA)?.1;
                sized(value, args.size)
            }
            Operation::Listxattr(args) => {
                let found = volume.xattrs(caller, inode, b"").await.map_err(to_fuse_errno)?;
                let names = found.into_iter().map(|(name, _)| name).filter(|name| !self.hides(name));
                sized(names.flat_map(|name| name.into_iter().chain([0])).collect(), args.size)
            }
            // It would remove even the directory that is the root of a container's mount.
            Operation::Setxattr { name, .. }
                if name.as_bytes() == REMOVE_TREE && is_confined(caller.pid as u32) =>
            {
                Err(Errno::PERM)
            }
            Operation::Setxattr { name, value, flags, .. } => {
                let outcome = volume.set_xattr(caller, inode, name.as_bytes(), Some(value), flags).await;
                if name.as_bytes().starts_with(SPLIT_BRAIN_PREFIX) {
                    self.nodes.find(&inode.gfid).inspect(|node| self.kernel.invalidate_attributes(*node));
                }
                done(outcome)
            }
            Operation::Removexattr(name) => {
                done(volume.set_xattr(caller, inode, name.as_bytes(), None, 0).await)
            }
            _ => Err(Errno::NOSYS),
        }
    }
}

/// Builds a GETXATTR or LISTXATTR reply: the length if `size` is 0, the value if it fits, and otherwise
/// ERANGE.
pub(super) fn sized(value: Vec<u8>, size: u32) -> Outcome {
    match size {
        0 => Ok(Answer::XattrSize(value.len() as u32)),
        size if value.len() > size as usize => Err(Errno::RANGE),
        _ => Ok(Answer::Bytes(value)),
    }
}
