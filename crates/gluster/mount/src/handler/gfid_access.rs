//! `.gfid`, the directory of `aux-gfid-mount`, in which root finds every inode under its gfid.

use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;
use std::sync::Arc;
use std::time::Duration;

use fuse::abi::{Attr, AttrOut, EntryOut, ROOT_ID};
use fuse::{Answer, Errno, Operation, Request};
use uuid::Uuid;

use super::{Handler, Outcome, to_fuse_errno};
use crate::meta;

const NAME: &str = ".gfid";
const ROOT_LINK: &str = ".gfid/root";

fn attr() -> Attr {
    // A gfid bypasses the permissions of the directories above its inode, so only root may search.
    Attr { ino: meta::node(NAME), mode: libc::S_IFDIR | 0o700, nlink: 2, ..Attr::default() }
}

/// The kernel cannot have the root below itself, so the root's gfid names a symbolic link to it.
fn root_link() -> Attr {
    Attr { ino: meta::node(ROOT_LINK), mode: libc::S_IFLNK | 0o777, nlink: 1, size: 2, ..Attr::default() }
}

impl Handler {
    /// Whether a request is for `.gfid` or for a name in it.
    pub(super) fn is_gfid_access(&self, request: &Request<'_>) -> bool {
        self.options.has_gfid_directory
            && match request.operation {
                Operation::Lookup(name) if request.node == ROOT_ID => name == NAME,
                Operation::BatchForget(_) => false,
                _ => [NAME, ROOT_LINK].map(meta::node).contains(&request.node),
            }
    }

    /// Answers a request for which [`Self::is_gfid_access`] holds. The kernel caches none of the replies.
    pub(super) async fn answer_gfid_access(&self, request: &Request<'_>) -> Outcome {
        match request.operation {
            Operation::Lookup(_) if request.node == ROOT_ID => {
                Ok(Answer::Entry(EntryOut::found(attr(), 0, Duration::ZERO)))
            }
            Operation::Lookup(name) => self.look_up_gfid(request, name).await,
            Operation::Readlink => Ok(Answer::Bytes(b"..".to_vec())),
            Operation::Getattr(_) if request.node == root_link().ino => {
                Ok(Answer::Attr(AttrOut::new(root_link(), Duration::ZERO)))
            }
            Operation::Getxattr(..) if request.node == root_link().ino => {
                let volume = Arc::clone(&*self.volume().await);
                let root = self.inode(&volume, ROOT_ID).await?;
                self.xattr(&self.caller(request), &volume, &root, request.operation).await
            }
            Operation::Getattr(_) => Ok(Answer::Attr(AttrOut::new(attr(), Duration::ZERO))),
            Operation::Statx(_) => Err(Errno::NOSYS),
            Operation::Getxattr(..) => Err(Errno::NODATA),
            _ => Err(Errno::OPNOTSUPP),
        }
    }

    async fn look_up_gfid(&self, request: &Request<'_>, name: &OsStr) -> Outcome {
        let gfid = Uuid::try_parse_ascii(name.as_bytes()).map_err(|_| Errno::NOENT)?;
        let volume = Arc::clone(&*self.volume().await);
        let absent = |errno| match to_fuse_errno(errno) {
            Errno::STALE => Errno::NOENT,
            errno => errno,
        };
        let inode = volume.resolve(gfid.into_bytes()).await.map_err(absent)?;
        if self.nodes.find(&inode.gfid) == Some(ROOT_ID) {
            return Ok(Answer::Entry(EntryOut::found(root_link(), 0, Duration::ZERO)));
        }
        let found = volume.attributes(&self.caller(request), &inode).await.map_err(absent)?;
        Ok(Answer::Entry(self.entry(inode, &found)))
    }
}
