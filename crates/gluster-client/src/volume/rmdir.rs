//! Removes a directory from all subvolumes.

use futures_util::future::join_all;
use gluster_format::Gfid;
use gluster_format::fop::{Request, RmDir};
use gluster_format::rpc::Caller;

use super::instance::optional;
use super::{CTIME, PARENT, Volume};
use crate::Errno;
use crate::inode::Inode;
use crate::replicate::Lock;

impl Volume {
    /// Removes an empty directory.
    ///
    /// # Errors
    /// NOTEMPTY, NOTDIR, NOENT; from the bricks.
    pub async fn rmdir(&self, caller: &Caller<'_>, parent: &Inode, name: &[u8]) -> Result<(), Errno> {
        let caller = &self.at_this_time(caller, CTIME | PARENT);
        let (directory, _) = self.lookup(caller, parent, name).await?;
        if !directory.is_directory() {
            return Err(Errno::NOTDIR);
        }
        self.clear_links(caller, &directory).await?;
        let above = self.layout(caller, parent).await?;
        let hashed = above.subvolume(name).ok_or(Errno::IO)?;
        let remove = async {
            self.rmdir_but_one(caller, (parent.gfid, name), &directory, hashed).await?;
            self.rmdir_at(caller, hashed, parent.gfid, name, directory.gfid).await
        };
        let removed = self.protected(hashed, (parent.gfid, name), remove).await;
        if removed.is_err() && self.is_distributed() {
            // Something has been put into it. This lookup or a later one makes it again where it is gone.
            let _ = Box::pin(self.lookup(caller, parent, name)).await;
        }
        removed
    }

    /// Removes a directory from all subvolumes but the `last`, where its name hashes to. The caller protects the name.
    pub(super) async fn rmdir_but_one(
        &self,
        caller: &Caller<'_>,
        (parent, name): (Gfid, &[u8]),
        directory: &Inode,
        last: usize,
    ) -> Result<(), Errno> {
        if self.is_distributed() && !self.instance(last, directory.gfid).has_name(parent, name).await? {
            return Err(Errno::STALE);
        }
        let others = (0..self.subvolumes.len()).filter(|at| *at != last);
        for removed in
            join_all(others.map(|at| self.rmdir_at(caller, at, parent, name, directory.gfid))).await
        {
            optional(removed)?;
        }
        Ok(())
    }

    async fn rmdir_at(
        &self,
        caller: &Caller<'_>,
        at: usize,
        parent: Gfid,
        name: &[u8],
        gfid: Gfid,
    ) -> Result<(), Errno> {
        let domain = &*self.subvolumes[at].name;
        let mut change = self.entry_change(at, parent, name);
        // No name comes into it meanwhile. All lock in the order of the gfids.
        let inside = Lock::Name { domain, directory: gfid, name: &[] };
        change.locks.insert(usize::from(gfid > parent), inside);
        let request = |_| Request::RmDir(RmDir { parent, name: name.into(), ..RmDir::default() });
        self.subvolumes[at].change(caller, change, request).await.map(drop)
    }
}
