//! Requests that the kernel resends because a dead daemon had read but not answered them. They may have taken
//! effect, wholly or in part.
//!
//! There is no journal; the outcome is read from the bricks. A new inode's gfid identifies the request that
//! created it (`identity`). The victim of an unlink or rename is an inode that the kernel knows. One that
//! another client has put there since is not, because the kernel holds the directory's lock until the request
//! is answered.

use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;
use std::sync::Arc;

use fuse::{Answer, Errno, Operation, Request};
use gluster_client::{FileSystem, Inode};
use gluster_connections::identity::is_created_by;
use gluster_format::iatt::Iatt;
use gluster_format::open_flags::{O_APPEND, OpenFlags};
use gluster_format::rpc::Caller;

use super::{Handler, Outcome, to_fuse_errno};
use crate::kernel_cache::PendingReply;

impl Handler {
    pub(super) async fn answer_resent(&self, request: &Request<'_>, pending: &PendingReply) -> Outcome {
        if let Some(answer) = self.earlier_answer(request).await? {
            return Ok(answer);
        }
        match (self.dispatch(request, pending).await, request.operation) {
            (Err(Errno::NODATA), Operation::Removexattr(_)) => Ok(Answer::Done),
            // A brick may have been working on the predecessor's call until now.
            (Err(errno @ (Errno::EXIST | Errno::NOENT)), _) => {
                self.earlier_answer(request).await?.ok_or(errno)
            }
            (outcome, _) => outcome,
        }
    }

    /// Handles a FUSE request that the kernel has resent because the previous daemon died before answering
    /// it. Returns the reply if the request has already taken effect, or `None` if it must be executed.
    async fn earlier_answer(&self, request: &Request<'_>) -> Result<Option<Answer>, Errno> {
        match request.operation {
            Operation::Write(write, bytes) => {
                let file = self.file(write.fh).await?;
                let is_done = file.handle.open_flags().intersects(O_APPEND)
                    && file
                        .volume
                        .finish_append(&file.handle, write.offset, bytes)
                        .await
                        .map_err(to_fuse_errno)?;
                Ok(is_done.then_some(Answer::Written(write.size)))
            }
            Operation::Open(_) | Operation::Create(..) => {
                // Close any handle that the predecessor opened: the kernel never received it.
                self.release(request.node, request.unique.number()).await;
                self.earlier_change(&*self.volume().await, request).await
            }
            _ => self.earlier_change(&*self.volume().await, request).await,
        }
    }

    async fn earlier_change(
        &self,
        volume: &Arc<FileSystem>,
        request: &Request<'_>,
    ) -> Result<Option<Answer>, Errno> {
        let named = async |name| self.lookup_optional(volume, request.node, name).await;
        let created = async |name| {
            named(name)
                .await
                .map(|found| found.filter(|(inode, _)| is_created_by(&inode.gfid, request.unique.number())))
        };
        let entry = |(inode, found): (Arc<Inode>, Iatt)| Answer::Entry(self.entry(inode, &found));
        let is_known = |gfid: &_| self.nodes.find(gfid).is_some();
        Ok(match request.operation {
            Operation::Mkdir(_, name) | Operation::Mknod(_, name) | Operation::Symlink { name, .. } => {
                created(name).await?.map(entry)
            }
            Operation::Create(args, name) => {
                let Some((inode, found)) = created(name).await? else { return Ok(None) };
                let handle = volume
                    .reclaim(inode, OpenFlags::from_host(args.flags), &[])
                    .await
                    .map_err(to_fuse_errno)?;
                Some(self.created(volume, request, handle, &found))
            }
            Operation::Link { old_node, name } => named(name)
                .await?
                .filter(|(inode, _)| self.nodes.find(&inode.gfid) == Some(old_node))
                .map(entry),
            Operation::Unlink(name) | Operation::Rmdir(name) => {
                named(name).await?.is_none_or(|(inode, _)| !is_known(&inode.gfid)).then_some(Answer::Done)
            }
            Operation::Rename { new_dir, flags: 0, name, new_name } => {
                let from = self.inode(volume, request.node).await?;
                let to = self.inode(volume, new_dir).await?;
                let finished =
                    volume.finish_rename((&from, name.as_bytes()), (&to, new_name.as_bytes()), is_known);
                finished.await.map_err(to_fuse_errno)?.then_some(Answer::Done)
            }
            Operation::Setxattr { name, value, flags, .. } if flags == libc::XATTR_CREATE as u32 => {
                let inode = self.inode(volume, request.node).await?;
                let found = volume.xattrs(&Caller::default(), &inode, name.as_bytes()).await;
                found.is_ok_and(|found| found.iter().any(|(_, set)| set == value)).then_some(Answer::Done)
            }
            _ => None,
        })
    }

    /// Looks up a name, and returns `None` if it does not exist. This also heals a name that only some
    /// replicas or subvolumes have.
    async fn lookup_optional(
        &self,
        volume: &FileSystem,
        parent: u64,
        name: &OsStr,
    ) -> Result<Option<(Arc<Inode>, Iatt)>, Errno> {
        let parent = self.inode(volume, parent).await?;
        match volume.lookup(&Caller::default(), &parent, name.as_bytes()).await {
            Err(gluster_client::Errno::NOENT) => Ok(None),
            found => found.map(Some).map_err(to_fuse_errno),
        }
    }
}
