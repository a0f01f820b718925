//! DHT lookup: finds the subvolume that holds a name.

use std::sync::Arc;

use futures_util::future::join_all;
use gluster_format::Gfid;
use gluster_format::iatt::Iatt;
use gluster_format::rpc::Caller;
use gluster_sets::errno::{ensure, optional};
use gluster_sets::operation::{Loc, LookupResult};
use gluster_sets::shard_names::reserved_gfid;

use super::Volume;
use super::entry_ops::{gfid_xdata, is_directory};
use super::layering::Expected;
use super::migration::is_phase_one;
use super::rename::HashedEntry;
use super::subvolume_inode::dht_caller;
use crate::{Errno, Inode, Result};

/// How often an operation restarts because another client changed its names concurrently, before it fails
/// with ESTALE.
pub(super) const ATTEMPTS_MAX: usize = 16;

/// Picks the authoritative data file, and its subvolume, from the subvolumes' lookups of one name or gfid.
pub(super) fn data_file_among(
    found: &[Result<LookupResult>],
    hashed: Option<usize>,
) -> Option<(usize, &LookupResult)> {
    let there = || found.iter().enumerate().filter_map(|(at, found)| Some((at, found.as_ref().ok()?)));
    let named = there().find(|(at, _)| Some(*at) == hashed).map(|(_, found)| found.attributes.gfid);
    // An interrupted rename can leave two files. A phase-1 source is outdated as soon as its destination is
    // no longer a link file.
    let rank = |found: &LookupResult| (Some(found.attributes.gfid) != named, is_phase_one(&found.attributes));
    there().filter(|(_, found)| !found.is_link_file()).min_by_key(|(_, found)| rank(found))
}

/// Whether every subvolume gave a definite result, rather than ENOTCONN or EIO.
pub(super) fn is_complete(found: &[Result<LookupResult>]) -> bool {
    !found.iter().any(|found| matches!(found, Err(Errno::NOTCONN | Errno::IO)))
}

impl Volume {
    /// Resolves `name` in `parent`, following link files and healing what is inconsistent.
    /// Fails with ENOENT if the name does not exist, which its hashed subvolume decides while another is down; ENOTCONN
    /// without quorum; EIO in split-brain; ESTALE if the name keeps changing.
    pub(crate) async fn lookup(
        &self,
        caller: &Caller<'_>,
        parent: &Inode,
        name: &[u8],
    ) -> Result<(Arc<Inode>, Iatt)> {
        match self.lookup_strictly(caller, parent, name).await {
            Err(Errno::NOTCONN) if Box::pin(self.is_presumed_absent(caller, parent.gfid, name)).await => {
                Err(Errno::NOENT)
            }
            found => found,
        }
    }

    /// Like [`Self::lookup`], but fails with ENOENT only if every subvolume has said that it lacks the name.
    pub(crate) async fn lookup_strictly(
        &self,
        caller: &Caller<'_>,
        parent: &Inode,
        name: &[u8],
    ) -> Result<(Arc<Inode>, Iatt)> {
        for _ in 0..ATTEMPTS_MAX {
            match self.lookup_once(caller, parent, name).await {
                Err(Errno::AGAIN | Errno::NODATA) => Box::pin(self.repair_name(parent, name)).await?,
                // Either a power failure has undone the unlink, or this lookup raced with it.
                Ok((inode, attributes)) if inode.is_unlinked() => {
                    let copy = self.inode_on(inode.subvolume(), inode.gfid);
                    if Box::pin(copy.has_name(parent.gfid, name)).await? {
                        inode.note_link();
                    }
                    return Ok((inode, attributes));
                }
                found => return found,
            }
        }
        Err(Errno::STALE)
    }

    /// One attempt at a lookup. Fails with EAGAIN if the subvolumes' replies are inconsistent, and with
    /// ENODATA if one has the name without a gfid.
    async fn lookup_once(
        &self,
        caller: &Caller<'_>,
        parent: &Inode,
        name: &[u8],
    ) -> Result<(Arc<Inode>, Iatt)> {
        let layout = self.layout(caller, parent).await?;
        let place = Loc::Name(parent.gfid, name);
        let Some(mut at) = layout.hashed_subvolume(name) else {
            return Box::pin(self.search(caller, place)).await;
        };
        let hashed = at;
        let read_s = self.transport.now().0;
        let elsewhere =
            |has_link| Box::pin(self.lookup_everywhere(caller, (parent.gfid, name), hashed, has_link));
        let mut found = match self.subvolumes[at].lookup(caller, place).await {
            Err(Errno::NOENT | Errno::STALE) if self.is_distributed() => {
                let is_balanced = layout.commit() == Some(self.commit_hash.current());
                if is_balanced && Box::pin(self.is_absent_elsewhere(caller, place, hashed)).await {
                    return Err(Errno::NOENT);
                }
                let found = elsewhere(false).await;
                // A whole migration fits between the replies of the hashed subvolume and of a slow one.
                let has_arrived = matches!(found, Err(Errno::NOENT))
                    && layout.is_migrating()
                    && Box::pin(self.subvolumes[hashed].lookup(caller, place)).await.is_ok();
                return if has_arrived { Err(Errno::AGAIN) } else { found };
            }
            // Every subvolume has a directory, so the files below it do not depend on where its name hashes to.
            Err(Errno::NOTCONN) if self.is_distributed() && self.health().is_down(hashed) => {
                let found = Box::pin(self.lookup_on_all(caller, place)).await;
                found.into_iter().flatten().find(|it| is_directory(&it.attributes)).ok_or(Errno::NOTCONN)?
            }
            found => found?,
        };
        let gfid = found.attributes.gfid;
        if is_directory(&found.attributes) {
            if !self.is_distributed() && found.rename.is_none() {
                let found = (vec![Ok(found)], read_s);
                return Box::pin(self.complete_directory_lookup(caller, place, gfid, found)).await;
            }
            return self.lookup_directory(caller, place, gfid).await;
        }
        if found.is_link_file() {
            let Some(to) = found.link_to.and_then(|link| self.subvolume_named(&link)) else {
                return elsewhere(true).await;
            };
            (at, found) = match self.subvolumes[to].lookup(caller, place).await {
                Ok(found) if !found.is_link_file() && found.attributes.gfid == gfid => (to, found),
                Ok(_) | Err(Errno::NOENT | Errno::STALE) => return elsewhere(true).await,
                Err(errno) => return Err(errno),
            };
        }
        if found.link_to.is_some() && is_phase_one(&found.attributes) {
            return Box::pin(self.search(caller, place)).await;
        }
        Ok((self.register_inode(at, &found), found.attributes))
    }

    async fn is_absent_elsewhere(&self, caller: &Caller<'_>, place: Loc<'_>, hashed: usize) -> bool {
        let others = (0..self.subvolumes.len()).filter(|at| *at != hashed);
        let found = join_all(others.map(|at| self.subvolumes[at].lookup(caller, place))).await;
        found.iter().all(|found| matches!(found, Err(Errno::NOENT)))
    }

    /// Whether a name counts as unused although a subvolume is down: its hashed subvolume has neither a file nor a
    /// link file, and no other that replies has it.
    ///
    /// As with upstream, a file on the absent subvolume is overlooked if a new layout or a power failure has left it
    /// without a link file. That is true of many files during a rebalance, so nothing is presumed then.
    pub(crate) async fn is_presumed_absent(&self, caller: &Caller<'_>, parent: Gfid, name: &[u8]) -> bool {
        let layout = self.inodes.find(&parent).and_then(|parent| parent.layout());
        let layout = layout.filter(|it| !it.is_migrating() && self.health().has_subvolume_down());
        let Some(layout) = layout else { return false };
        let Some(hashed) = layout.hashed_subvolume(name) else { return false };
        let found = self.lookup_on_all(caller, Loc::Name(parent, name)).await;
        let is_absent = found.iter().enumerate().all(|(at, found)| match found {
            Err(Errno::NOENT) => true,
            _ if at == hashed => false,
            Ok(found) => found.is_link_file(),
            Err(Errno::NOTCONN) => self.health().is_down(at),
            Err(errno) => *errno == Errno::STALE,
        });
        // A rebalance may have moved the file away since the layout was cached.
        let directory = self.inode_on(hashed, parent);
        is_absent && directory.lookup().await.is_ok_and(|now| now.range == layout.ranges[hashed])
    }

    /// Waits for a client that is changing the name, then repairs it. Assigns a gfid to an entry that was put
    /// on a brick by hand or whose creation was interrupted. Fails with EIO if the subvolumes have different
    /// directories and none is empty.
    async fn repair_name(&self, parent: &Inode, name: &[u8]) -> Result<()> {
        let volume = self;
        let hashed = volume.layout(&dht_caller(), parent).await?.hashed_subvolume(name).unwrap_or_default();
        let parent = parent.gfid;
        let repair = async {
            let found = volume.lookup_on_all(&dht_caller(), Loc::Name(parent, name)).await;
            let all = || found.iter().flatten().map(|found| &found.attributes);
            let mut directory = all().find(|found| is_directory(found)).map(|found| found.gfid);
            if directory.is_some_and(|gfid| all().any(|other| other.gfid != gfid)) {
                return volume.remove_conflicting_directory((parent, name), &found).await;
            }
            let is_elsewhere = directory.is_some();
            for at in (0..found.len()).filter(|at| matches!(found[*at], Err(Errno::NODATA))) {
                if directory.is_none() && !is_complete(&found) {
                    return Err(Errno::NOTCONN);
                }
                let new_gfid = || reserved_gfid(parent, name).unwrap_or_else(|| volume.transport.new_gfid());
                let gfid = *directory.get_or_insert_with(new_gfid);
                // A disconnected replica may have assigned a gfid already.
                let subvolume = &self.subvolumes[at];
                if subvolume.has_member_down() {
                    return Err(Errno::NOTCONN);
                }
                if is_elsewhere {
                    subvolume.remove_half_made_directory(&dht_caller(), parent, name).await;
                }
                let connected = subvolume.snapshot_connections().still_connected();
                let assign = async {
                    let place = Loc::Name(parent, name);
                    subvolume.describe_copies(connected, &dht_caller(), place, &gfid_xdata(gfid)).await;
                };
                match subvolume.replicas().filter(|set| set.replica_count() > 1) {
                    Some(set) => Box::pin(set.adopt_name((parent, name), gfid, assign)).await?,
                    None => assign.await,
                }
            }
            Ok(())
        };
        volume.namespace().with_name(hashed, (parent, name), repair).await
    }

    /// Whether a name is unused: no subvolume has anything but a link file under it, or it is presumed absent.
    pub(super) async fn is_name_free(&self, caller: &Caller<'_>, parent: Gfid, name: &[u8]) -> Result<bool> {
        let layout = self.inodes.find(&parent).and_then(|parent| parent.layout());
        let is_migrating = layout.is_some_and(|layout| layout.is_migrating());
        for _ in 0..ATTEMPTS_MAX {
            let epoch = self.transport.epoch();
            if is_migrating {
                Box::pin(self.blame_disconnected_bricks(parent, name)).await?;
            }
            let found = self.lookup_on_all(caller, Loc::Name(parent, name)).await;
            match data_file_among(&found, None) {
                None if !is_complete(&found) => break,
                None if is_migrating && self.transport.epoch() != epoch => {}
                file => return Ok(file.is_none()),
            }
        }
        Box::pin(self.is_presumed_absent(caller, parent, name)).await.then_some(true).ok_or(Errno::NOTCONN)
    }

    /// Blames disconnected bricks for a name, without changing anything. Such a brick
    /// may have accepted a create under the previous layout that the others refused, and self-heal would
    /// spread that file although the name now belongs to another subvolume. An empty name stands for all.
    pub(crate) async fn blame_disconnected_bricks(&self, parent: Gfid, name: &[u8]) -> Result<()> {
        for subvolume in self.subvolumes.iter().filter(|it| !it.has_all_bricks()) {
            optional(subvolume.blame_absent_bricks(&dht_caller(), parent, name).await)?;
        }
        Ok(())
    }

    /// Looks for a name or gfid on all subvolumes, since a migrated file may not be on its hashed one.
    pub(super) async fn search(&self, caller: &Caller<'_>, place: Loc<'_>) -> Result<(Arc<Inode>, Iatt)> {
        let mut found = self.lookup_on_all(caller, place).await;
        if found.iter().any(Result::is_ok) && found.iter().flatten().all(LookupResult::is_link_file) {
            // A migration may have switched between the replies of its destination and its source.
            found = self.lookup_on_all(caller, place).await;
        }
        if let Some(directory) = found.iter().flatten().find(|found| is_directory(&found.attributes)) {
            return self.lookup_directory(caller, place, directory.attributes.gfid).await;
        }
        // A disconnected subvolume may have the file, which is an error. A new subvolume may lack the
        // directory, which is not.
        let failure = |at: usize| {
            found[at].as_ref().err().copied().filter(|errno| !matches!(*errno, Errno::NOENT | Errno::STALE))
        };
        if let Some((at, file)) = data_file_among(&found, None) {
            let link = if is_phase_one(&file.attributes) { file.link_to.as_ref() } else { None };
            let destination = link.and_then(|link| self.subvolume_named(link));
            destination.and_then(failure).map_or(Ok(()), Err)?;
            return Ok((self.register_inode(at, file), file.attributes.clone()));
        }
        let is_stale = found.iter().all(|found| matches!(found, Err(Errno::STALE)));
        Err((0..found.len()).find_map(failure).unwrap_or(if is_stale { Errno::STALE } else { Errno::NOENT }))
    }

    /// Fails with ESTALE if the inode does not exist.
    pub(crate) async fn resolve(&self, gfid: Gfid) -> Result<Arc<Inode>> {
        let found = self.search(&Caller::default(), Loc::Inode(gfid)).await;
        let (inode, attributes) = found.map_err(|errno| errno.replace(Errno::NOENT, Errno::STALE))?;
        if attributes.nlink == 0 {
            inode.note_unlink(0);
        }
        Ok(inode)
    }

    pub(crate) async fn find_file(&self, gfid: Gfid) -> Result<Arc<Inode>> {
        Ok(self.search(&Caller::default(), Loc::Inode(gfid)).await?.0)
    }

    /// Whether a name must be checked again under its lock, before it is removed or replaced.
    pub(super) fn confirms_names(&self, expected: Expected) -> bool {
        self.is_distributed() || expected != Expected::Anything
    }

    /// Fails with EAGAIN unless a locked name still refers to `expected`, or is still unused if that is `None`.
    pub(super) async fn confirm_name(
        &self,
        caller: &Caller<'_>,
        entry: &HashedEntry<'_>,
        expected: Option<&Inode>,
    ) -> Result<()> {
        let holds = match expected {
            Some(inode) => {
                self.inode_on(inode.subvolume(), inode.gfid).has_name(entry.parent, entry.name).await?
            }
            None => self.is_name_free(caller, entry.parent, entry.name).await?,
        };
        ensure(holds, Errno::AGAIN)
    }

    /// Fails with EAGAIN if the name now hashes to another subvolume, where other clients would lock and
    /// create it.
    pub(super) async fn confirm_layout(&self, entry: &HashedEntry<'_>) -> Result<()> {
        if !self.is_distributed() {
            return Ok(());
        }
        let mut layout = self.empty_layout();
        layout.ranges[entry.hashed] = self.inode_on(entry.hashed, entry.parent).lookup().await?.range;
        layout.hashed_subvolume(entry.name).map(drop).ok_or(Errno::AGAIN)
    }
}
