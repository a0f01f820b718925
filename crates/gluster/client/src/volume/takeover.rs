//! Takes over from a client process that died: restores its inodes and open files, and completes its
//! interrupted operations.

use std::sync::Arc;
use std::time::Duration;

use gluster_format::Gfid;
use gluster_format::dict::Dict;
use gluster_format::fop::{LockCommand, LockRange};
use gluster_format::open_flags::{CREATION_FLAGS, OpenFlags};
use gluster_format::rpc::Caller;
use gluster_sets::brick_set::BrickSet;
use gluster_sets::errno::optional;
use gluster_sets::operation::{DataChange, DataOptions, Loc, LookupResult};

use super::Volume;
use super::entry_ops::is_directory;
use super::rename::HashedEntry;
use super::{CTIME, MTIME, PARENT_TIMES};
use crate::{Errno, Handle, Inode, Result};

/// How often a lock is tried when reclaiming it. The brick may not have noticed yet that the previous
/// process's connection is closed.
const RECLAIM_ATTEMPTS: u32 = 10;
const RECLAIM_PAUSE: Duration = Duration::from_millis(20);

/// How far past the expected offset to search for an interrupted append, since other clients may have
/// appended first.
const APPENDED_BYTES_MAX: usize = 64 << 20;
const SEARCH_READ_BYTES: u32 = 1 << 20;

impl Volume {
    /// If another client has taken one of the `locks`, the handle fails with EBADFD from then on.
    pub(crate) async fn reclaim_handle(
        &self,
        inode: Arc<Inode>,
        flags: OpenFlags,
        locks: &[LockRange<'static>],
    ) -> Result<Arc<Handle>> {
        let flags = flags & !CREATION_FLAGS;
        let handle = match self.open(&Caller::default(), Arc::clone(&inode), flags).await {
            // The volume squashes root, and the user who has opened the file is not known.
            Err(Errno::ACCES) => {
                let found = self.inode_on(inode.subvolume(), inode.gfid).lookup().await?.attributes;
                let owner = Caller { uid: found.uid, gid: found.gid, ..Caller::default() };
                Box::pin(self.open(&owner, inode, flags)).await?
            }
            opened => opened?,
        };
        let mut outcome = Ok(());
        if handle.inode.is_unlinked() {
            outcome = self.keep_open(&handle.opener, &handle.inode).await;
        }
        for range in locks {
            if outcome.is_ok() {
                outcome = self.reclaim_lock(&handle, range).await;
            }
        }
        match outcome {
            Ok(()) => {}
            Err(Errno::AGAIN) => handle.lose_locks(),
            Err(errno) => {
                self.release(&handle).await;
                return Err(errno);
            }
        }
        Ok(handle)
    }

    async fn reclaim_lock(&self, handle: &Handle, range: &LockRange<'static>) -> Result<()> {
        let owner = Caller { lock_owner: range.owner.clone(), ..Caller::default() };
        for _ in 0..RECLAIM_ATTEMPTS {
            match self.posix_lock(&owner, handle, LockCommand::Set, range).await {
                Err(Errno::AGAIN) => drop(self.transport.sleep(RECLAIM_PAUSE).await),
                outcome => return outcome.map(drop),
            }
        }
        Err(Errno::AGAIN)
    }

    /// Completes an append that reached only some replicas. Returns false if it reached none. `offset` is the
    /// file size that the writer saw.
    pub(crate) async fn finish_append(&self, handle: &Handle, offset: u64, bytes: &[u8]) -> Result<bool> {
        let fds = self.current_fds(handle).await?;
        let gfid = handle.inode.gfid;
        let subvolume = &self.subvolumes[fds.subvolume];
        let sources = subvolume.readable(&handle.inode).await?.data;
        let mut reached = BrickSet::NONE;
        for member in sources.iter() {
            if self.has_appended((fds.subvolume, member), gfid, offset, bytes).await? {
                reached = reached.union(BrickSet::one(member));
            }
        }
        if reached.is_empty() {
            return Ok(false);
        }
        let missed = sources.difference(reached);
        let caller = self.with_timestamp(&Caller::default(), CTIME | MTIME);
        let change = DataChange::Write { offset, bytes: bytes.into() };
        let options = DataOptions::through(handle.flags);
        subvolume
            .change_copies(missed, &caller, (gfid, &fds), change, options)
            .await
            .require(missed)
            .map(|()| true)
    }

    async fn has_appended(
        &self,
        (at, member): (usize, usize),
        gfid: Gfid,
        start: u64,
        bytes: &[u8],
    ) -> Result<bool> {
        let one = BrickSet::one(member);
        let mut tail = Vec::new();
        // The handle itself may be write-only.
        let file = (gfid, &self.anonymous_fds(at));
        while tail.len() < APPENDED_BYTES_MAX {
            let offset = start + tail.len() as u64;
            let copies = self.subvolumes[at]
                .read_copies(one, &Caller::default(), file, offset, SEARCH_READ_BYTES)
                .await;
            let block = copies.into_best(one)?;
            let read = block.bytes();
            tail.extend_from_slice(read);
            if read.len() < SEARCH_READ_BYTES as usize {
                break;
            }
        }
        Ok(tail.windows(bytes.len().max(1)).any(|window| window == bytes))
    }

    /// Completes a rename that has taken effect on some subvolume. Returns false if it has on none.
    pub(crate) async fn finish_rename(
        &self,
        (from, old): (&Inode, &[u8]),
        (to, new): (&Inode, &[u8]),
        is_known: impl Fn(&Gfid) -> bool,
    ) -> Result<bool> {
        let caller = &self.with_timestamp(&Caller::default(), CTIME | PARENT_TIMES);
        let old = self.entry(caller, from, old).await?;
        let new = self.entry(caller, to, new).await?;
        for set in self.replica_sets() {
            set.rename_on_laggards(caller, [old.parent_and_name(), new.parent_and_name()]).await?;
        }
        let old_copies = self.copies_of_name(&old).await?;
        let new_copies = self.copies_of_name(&new).await?;
        let is_source =
            |(_, found): &&(usize, LookupResult)| !found.is_link_file() && is_known(&found.attributes.gfid);
        // Once the old name is gone, the new name's hashed subvolume identifies the inode, unless its link
        // file is dangling.
        let named =
            new_copies.iter().find(|(at, _)| *at == new.hashed).map(|(_, found)| found.attributes.gfid);
        let new_files = new_copies.iter().filter(|(_, found)| !found.is_link_file());
        let moved = new_files.min_by_key(|(_, found)| Some(found.attributes.gfid) != named);
        let Some((_, source)) = old_copies.iter().find(is_source).or(moved) else { return Ok(false) };
        let gfid = source.attributes.gfid;
        let is_same = |(_, found): &&(usize, LookupResult)| found.attributes.gfid == gfid;
        let Some((has, _)) = new_copies.iter().filter(is_same).find(is_source) else { return Ok(false) };
        if is_directory(&source.attributes) {
            let from = old.parent_and_name();
            let to = new.parent_and_name();
            for (at, _) in old_copies.iter().filter(is_same) {
                optional(self.rename_at(caller, *at, from, to, None, &[]).await)?;
            }
            return Ok(true);
        }
        for (at, _) in new_copies.iter().filter(|copy| !is_same(copy)) {
            self.unlink_if_present(caller, *at, &new, Dict::default()).await?;
        }
        if *has != new.hashed {
            self.replace_link_file(caller, &new, *has, gfid).await?;
        }
        for (at, _) in old_copies.iter().filter(is_same) {
            self.unlink_if_present(caller, *at, &old, Dict::default()).await?;
        }
        Ok(true)
    }

    /// Looks up a name on each subvolume, without DHT's repairs.
    async fn copies_of_name(&self, entry: &HashedEntry<'_>) -> Result<Vec<(usize, LookupResult)>> {
        let all = self.lookup_on_all(&Caller::default(), Loc::Name(entry.parent, entry.name)).await;
        let there = all.into_iter().enumerate().filter_map(|(at, it)| Some((at, optional(it).transpose()?)));
        there.map(|(at, found)| Ok((at, found?))).collect()
    }
}
