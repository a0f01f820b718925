//! Subdirectory mounts (`subdir-mount`). For such a client, the root gfid stands for the mounted directory.
//!
//! As in upstream, this confines only name resolution. A client that knows a gfid outside the directory can
//! still reach that inode.

use std::sync::OnceLock;

use gluster_format::fop::Request;
use gluster_format::iatt::Iatt;
use gluster_format::{Gfid, ROOT};
use rustix::io::{Errno, Result};

use crate::outcome::Outcome;

/// The gfid of the directory that a client mounted. It is set at most once, and stays unset for a mount of the
/// whole volume.
#[derive(Clone, Debug, Default)]
pub struct MountRoot(OnceLock<Gfid>);

impl MountRoot {
    pub(crate) fn set(&self, directory: Gfid) -> Result<()> {
        self.0.set(directory).map_err(|_| Errno::ALREADY)
    }

    /// Replaces the root gfid in a request with that of the mounted subdirectory. Returns `None` if the
    /// client mounted the whole volume.
    pub(crate) fn translate_root<'a>(&self, request: &Request<'a>) -> Option<Request<'a>> {
        let root = self.0.get()?;
        let mut request = request.clone();
        gfids(&mut request).into_iter().filter(|gfid| **gfid == ROOT).for_each(|gfid| *gfid = *root);
        Some(request)
    }

    /// If a reply describes the mounted subdirectory, rewrites its gfid and inode number to those of a
    /// volume's root.
    pub(crate) fn present_as_root<B>(
        &self,
        mut outcome: Outcome<B>,
        of: fn(&mut B) -> &mut Iatt,
    ) -> Outcome<B> {
        if let Ok(attributes) = outcome.as_mut().map(|done| of(&mut done.body))
            && self.0.get() == Some(&attributes.gfid)
        {
            attributes.gfid = ROOT;
            attributes.ino = 1;
        }
        outcome
    }
}

/// Returns every gfid field of a request.
fn gfids<'r>(request: &'r mut Request<'_>) -> Vec<&'r mut Gfid> {
    macro_rules! fields {
        ($($name:ident($($field:ident),*))*) => {
            match request { $(Request::$name(_body) => vec![$(&mut _body.$field),*],)* }
        };
    }
    fields! {
        Stat(gfid) ReadLink(gfid) MkNod(parent) MkDir(parent) Unlink(parent) RmDir(parent) SymLink(parent)
        Rename(old_parent, new_parent) Link(gfid, new_parent) Truncate(gfid) Open(gfid) Read(gfid) Write(gfid)
        StatFs(gfid) Flush(gfid) Fsync(gfid) SetXattr(gfid) GetXattr(gfid) RemoveXattr(gfid) OpenDir(gfid)
        FsyncDir(gfid) Access(gfid) Create(parent) FTruncate(gfid) FStat(gfid) Lk(gfid) Lookup(gfid, parent)
        ReadDir(gfid) InodeLk(gfid) FInodeLk(gfid) EntryLk(gfid) FEntryLk(gfid) XattrOp(gfid) FXattrOp(gfid)
        FGetXattr(gfid) FSetXattr(gfid) RChecksum(gfid) SetAttr(gfid) FSetAttr(gfid) ReadDirP(gfid)
        Release(gfid) ReleaseDir(gfid) FRemoveXattr(gfid) Fallocate(gfid) Discard(gfid) ZeroFill(gfid) Ipc()
        Seek(gfid) Lease(gfid) GetActiveLk(gfid) SetActiveLk(gfid) ICreate(gfid) NameLink(parent) Put(parent)
        CopyFileRange(gfid, to_gfid)
    }
}
