//! Removes a directory from all subvolumes.

use futures_util::future::join_all;
use gluster_format::Gfid;
use gluster_format::dict::{Dict, Value};
use gluster_format::lease::FLUSH_ON_REUSE_KEY;
use gluster_format::rpc::Caller;
use gluster_sets::errno::{ensure, optional};
use gluster_sets::operation::{LookupResult, Removal};

use super::Volume;
use super::entry_ops::is_directory;
use super::lookup::{ATTEMPTS_MAX, is_complete};
use super::subvolume_inode::dht_caller;
use super::{CTIME, PARENT_TIMES};
use crate::{Errno, Inode, Result};

impl Volume {
    /// Removes the copy on the hashed subvolume last.
    pub(crate) async fn rmdir(&self, caller: &Caller<'_>, parent: &Inode, name: &[u8]) -> Result<()> {
        self.rmdir_if(caller, parent, name, None).await
    }

    /// Like [`Self::rmdir`], but fails with ENOENT if the name belongs to another directory than `expected`.
    pub(crate) async fn rmdir_if(
        &self,
        caller: &Caller<'_>,
        parent: &Inode,
        name: &[u8],
        expected: Option<Gfid>,
    ) -> Result<()> {
        for _ in 0..ATTEMPTS_MAX {
            match self.try_rmdir(caller, parent, name, expected).await {
                Err(Errno::AGAIN) => {
                    Box::pin(self.lookup_directory_gfid(caller, parent.gfid)).await?;
                }
                done => return done,
            }
        }
        Err(Errno::STALE)
    }

    /// One attempt at an rmdir. Fails with EAGAIN if the name or the parent's layout has changed.
    async fn try_rmdir(
        &self,
        caller: &Caller<'_>,
        parent: &Inode,
        name: &[u8],
        expected: Option<Gfid>,
    ) -> Result<()> {
        let caller = &self.with_timestamp(caller, CTIME | PARENT_TIMES);
        let (directory, _) = self.lookup(caller, parent, name).await?;
        ensure(expected.is_none_or(|gfid| gfid == directory.gfid), Errno::NOENT)?;
        ensure(directory.is_directory(), Errno::NOTDIR)?;
        self.remove_stale_link_files(caller, &directory).await?;
        for (at, set) in self.replica_sets().enumerate() {
            if directory.readable(at).is_some_and(|known| known.data.len() < set.replica_count()) {
                optional(Box::pin(set.check_removable(directory.gfid)).await)?;
            }
        }
        let entry = self.entry(caller, parent, name).await?;
        let hashed = entry.hashed;
        let held = self.namespace().protect(hashed, parent.gfid, name).await?;
        let remove = async {
            self.confirm_layout(&entry).await?;
            self.rmdir_except_hashed(caller, (parent.gfid, name), &directory, hashed).await?;
            // Without the lock, another client may be recreating the other copies from this one.
            ensure(self.subvolumes[hashed].still_holds(&held), Errno::NOTCONN)?;
            self.rmdir_at(caller, hashed, parent.gfid, name, directory.gfid).await
        };
        let removed = remove.await;
        let removed = self.namespace().release(vec![(hashed, held)], removed);
        if removed.is_ok() {
            directory.note_unlink(1);
        } else if self.is_distributed() {
            // An entry was created meanwhile. This lookup, or a later one, recreates the directory where it
            // was already removed.
            let _ = Box::pin(self.lookup(caller, parent, name)).await;
        }
        removed
    }

    /// Removes a directory from every subvolume except `last`, its hashed one. The caller holds the namespace
    /// lock.
    pub(super) async fn rmdir_except_hashed(
        &self,
        caller: &Caller<'_>,
        (parent, name): (Gfid, &[u8]),
        directory: &Inode,
        last: usize,
    ) -> Result<()> {
        // The removal locks `directory` against new entries, and no other that has taken its name.
        ensure(self.inode_on(last, directory.gfid).has_name(parent, name).await?, Errno::AGAIN)?;
        if !self.is_distributed() {
            return Ok(());
        }
        // Flush first: a power failure may bring back one copy after the name has been reused, and only an
        // empty copy can be discarded.
        if !self.subvolumes.iter().all(|it| it.replicas().is_some_and(|set| set.flushes_on_reuse())) {
            Box::pin(self.flush_directory(directory.gfid)).await?;
        }
        let others = (0..self.subvolumes.len()).filter(|at| *at != last);
        let remove = async |at: usize| {
            if self.subvolumes[at].has_member_down() {
                // This fails if only the absent brick can tell whether the directory has been renamed.
                Box::pin(self.inode_on(at, directory.gfid).has_name(parent, name)).await?;
            }
            if optional(self.rmdir_at(caller, at, parent, name, directory.gfid).await)?.is_some() {
                return Ok(());
            }
            // One replica's ENOENT can hide that the others refused, or are disconnected and still have the
            // directory.
            let epoch = self.transport.epoch();
            Box::pin(self.blame_disconnected_bricks(parent, name)).await?;
            if self.inode_on(at, directory.gfid).has_name(parent, name).await? {
                return Err(Errno::NOTEMPTY);
            }
            ensure(self.transport.epoch() == epoch, Errno::NOTCONN)
        };
        join_all(others.map(&remove)).await.into_iter().collect()
    }

    /// Resolves a name that has different inodes on different subvolumes, by removing an empty directory
    /// among them. Such a directory is left when a power failure undoes its removal or a mkdir fails halfway.
    /// Fails with EIO if there is none. The caller holds the namespace lock.
    pub(super) async fn remove_conflicting_directory(
        &self,
        (parent, name): (Gfid, &[u8]),
        found: &[Result<LookupResult>],
    ) -> Result<()> {
        ensure(is_complete(found), Errno::NOTCONN)?;
        let copies = || found.iter().enumerate().filter_map(|(at, found)| Some((at, found.as_ref().ok()?)));
        let mut rivals: Vec<_> = copies().filter(|(_, found)| is_directory(&found.attributes)).collect();
        // Rename recovery handles a directory with an intent record. Of the others, try first one without a
        // layout (never used), then the oldest.
        rivals.retain(|(_, found)| found.rename.is_none());
        rivals.sort_by_key(|(_, found)| {
            (found.range.is_some(), found.attributes.ctime, found.attributes.ctime_nsec)
        });
        for (at, rival) in rivals {
            let directory = self.register_inode(at, rival);
            let own =
                || copies().filter(|(_, found)| found.attributes.gfid == directory.gfid).map(|(at, _)| at);
            let mut is_empty = true;
            for at in own() {
                let Some(is_so) = optional(self.is_empty_on(at, &directory).await)? else {
                    return Ok(());
                };
                is_empty &= is_so;
            }
            if is_empty {
                for at in own() {
                    optional(self.rmdir_at(&dht_caller(), at, parent, name, directory.gfid).await)?;
                }
                return Ok(());
            }
        }
        ensure(copies().any(|(_, found)| found.rename.is_some()), Errno::IO)
    }

    pub(super) async fn rmdir_at(
        &self,
        caller: &Caller<'_>,
        at: usize,
        parent: Gfid,
        name: &[u8],
        gfid: Gfid,
    ) -> Result<()> {
        let mut removal = Removal::new((parent, name), Dict::default());
        if self.is_distributed() && self.subvolumes[at].has_leases() {
            removal.xdata.push(FLUSH_ON_REUSE_KEY.as_bytes(), Value::Int(1));
        }
        self.subvolumes[at].rmdir(caller, &removal, gfid, false).await
    }
}
