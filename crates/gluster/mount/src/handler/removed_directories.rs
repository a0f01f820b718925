//! Answers for a directory that has been removed while it is open, or is a process's working directory. POSIX keeps it,
//! empty and without links, but the bricks do not.

use fuse::{Answer, Errno, Operation, Request};
use gluster_format::iatt::Iatt;
use gluster_format::rpc::Caller;

use super::attributes::{now, requested_changes};
use super::xattrs::sized;
use super::{Handler, Outcome, to_fuse_errno};

pub(super) const fn can_answer(request: &Request<'_>) -> bool {
    matches!(
        request.operation,
        Operation::Getattr(_)
            | Operation::Setattr(_)
            | Operation::Readdir(_)
            | Operation::Readdirplus(_)
            | Operation::Getxattr(..)
            | Operation::Listxattr(_)
    )
}

impl Handler {
    /// Answers a request whose inode the bricks have not found. Returns `None` unless that is a removed directory in
    /// use: the kernel may have reached it by an outdated name, which ESTALE makes it look up again.
    pub(super) async fn answer_for_removed_directory(&self, request: &Request<'_>) -> Option<Outcome> {
        let volume = &*self.volume().await;
        let inode = self.inode(volume, request.node).await.ok()?;
        let mut last = Iatt { nlink: 0, ..inode.last_attributes()? };
        if !inode.is_unlinked() {
            if !self.directories.nodes().contains(&request.node) {
                return None;
            }
            let found = volume.attributes(&Caller::default(), &inode).await.map_err(to_fuse_errno);
            if !matches!(found, Err(Errno::NOENT | Errno::STALE))
                || !volume.health().unavailable_subvolumes().is_empty()
            {
                return None;
            }
            // A change may be meant for another directory that has the name by now.
            if matches!(request.operation, Operation::Setattr(_)) {
                return None;
            }
        }
        Some(match request.operation {
            Operation::Getattr(_) => Ok(self.attributes(&last)),
            Operation::Setattr(args) => {
                let now = now();
                requested_changes(args, now).apply_to(&mut last);
                (last.ctime, last.ctime_nsec) = now;
                inode.note_attributes(&last);
                Ok(self.attributes(&last))
            }
            Operation::Readdir(_) | Operation::Readdirplus(_) => Ok(Answer::Bytes(Vec::new())),
            Operation::Getxattr(..) => Err(Errno::NODATA),
            Operation::Listxattr(args) => sized(Vec::new(), args.size),
            _ => return None,
        })
    }
}
