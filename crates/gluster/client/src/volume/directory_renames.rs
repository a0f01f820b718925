//! Renames a directory on all subvolumes, and completes a rename that has reached only some.
//!
//! Before the first copy is renamed, every copy durably records both names in an xattr. A client that looks
//! up either name and finds the record finishes the rename: it rolls forward if any subvolume has applied it.

use futures_util::future::{join, join_all};
use gluster_format::rpc::Caller;
use gluster_format::{Gfid, ROOT};
use gluster_sets::errno::{ensure, optional};
use gluster_sets::layout::RENAME;
use gluster_sets::lock::Lock;
use gluster_sets::operation::{Loc, LookupResult};
use uuid::Uuid;

use super::Volume;
use super::lookup::is_complete;
use super::namespace_locks::HeldNames;
use super::rename::HashedEntry;
use super::subvolume_inode::{SubvolumeInode, dht_caller};
use crate::{Errno, Inode, Result};

/// The lock domain that serializes directory renames between different parents, like Linux's
/// `s_vfs_rename_mutex`. Without it, if two directories moved into each other, each brick would refuse
/// whichever rename arrived second. Upstream has no such lock.
const TOPOLOGY_DOMAIN: &str = "lockstep.dht.topology";

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) struct RenameIntent<'a> {
    pub old: (Gfid, &'a [u8]),
    pub new: (Gfid, &'a [u8]),
    /// The new name belonged to an empty directory, which a rollback could not restore.
    pub replaces: bool,
}

impl<'a> RenameIntent<'a> {
    /// The xattr's value: `OLD_PARENT_GFID/OLD_NAME/NEW_PARENT_GFID/NEW_NAME[/replaces]`.
    fn encode(self) -> Vec<u8> {
        let path = |(parent, name)| [Uuid::from_bytes(parent).to_string().as_bytes(), name].join(&b'/');
        let flag: &[u8] = if self.replaces { b"/replaces" } else { b"" };
        [&path(self.old)[..], b"/", &path(self.new), flag].concat()
    }

    fn of(found: &'a LookupResult) -> Option<Self> {
        let mut words = found.rename.as_ref()?.split(|byte| *byte == b'/');
        let mut name = || Some((Uuid::try_parse_ascii(words.next()?).ok()?.into_bytes(), words.next()?));
        let old = name()?;
        let new = name()?;
        (old != new).then(|| Self { old, new, replaces: words.next() == Some(b"replaces") })
    }
}

/// The rename intents in the subvolumes' lookup results, each with its directory's gfid.
fn intents(found: &[Result<LookupResult>]) -> Vec<(Gfid, RenameIntent<'_>)> {
    let found = found.iter().flatten();
    let mut all: Vec<_> = found.filter_map(|it| Some((it.attributes.gfid, RenameIntent::of(it)?))).collect();
    all.dedup();
    all
}

impl Volume {
    /// Renames a directory on all subvolumes. The caller holds the namespace locks of both names.
    pub(super) async fn rename_directory(
        &self,
        caller: &Caller<'_>,
        source: &Inode,
        old: &HashedEntry<'_>,
        new: &HashedEntry<'_>,
        target: Option<&Inode>,
        names: &HeldNames<'_>,
    ) -> Result<()> {
        let lock = Lock::whole(TOPOLOGY_DOMAIN, ROOT);
        let held =
            self.subvolumes[0].lock(Vec::from_iter((old.parent != new.parent).then_some(lock))).await?;
        let renamed = self.rename_copies(caller, source, old, new, target, names).await;
        self.subvolumes[0].unlock(held);
        renamed
    }

    /// Records the intent, then renames on the new name's hashed subvolume, and then on the others.
    async fn rename_copies(
        &self,
        caller: &Caller<'_>,
        source: &Inode,
        old: &HashedEntry<'_>,
        new: &HashedEntry<'_>,
        target: Option<&Inode>,
        names: &HeldNames<'_>,
    ) -> Result<()> {
        let gfid = source.gfid;
        let replaces = target.is_some();
        let intent = RenameIntent { old: old.parent_and_name(), new: new.parent_and_name(), replaces };
        let rename = self.rename_at(caller, new.hashed, intent.old, intent.new, target, names);
        if !self.is_distributed() {
            // The rename locks `target` against new entries. Another directory could be empty on only some replicas.
            self.confirm_name(caller, new, target).await?;
            return rename.await;
        }
        ensure(self.subvolumes.iter().all(|subvolume| subvolume.is_connected()), Errno::NOTCONN)?;
        let epoch = self.transport.epoch();
        self.confirm_name(caller, old, Some(source)).await?;
        self.confirm_name(caller, new, target).await?;
        self.confirm_layout(old).await?;
        self.confirm_layout(new).await?;
        // Remove the target from the other subvolumes first: any may find it not empty, and a replaced target
        // cannot be restored.
        if let Some(target) = target {
            self.rmdir_except_hashed(caller, intent.new, target, new.hashed).await?;
        }
        let record = intent.encode();
        let recorded = self.subvolume_inodes(gfid).map(|copy| copy.set_xattr(RENAME, &record));
        join_all(recorded).await.into_iter().collect::<Result<(), _>>()?;
        self.flush_directory(gfid).await?;
        rename.await?;
        let others: Vec<_> = (0..self.subvolumes.len()).filter(|at| *at != new.hashed).collect();
        self.rename_on(caller, &others, gfid, intent).await?;
        self.retire_intent(gfid, intent, epoch).await
    }

    fn subvolume_inodes<'v>(&'v self, gfid: Gfid) -> impl Iterator<Item = SubvolumeInode<'v>> {
        (0..self.subvolumes.len()).map(move |at| self.inode_on(at, gfid))
    }

    /// Renames a directory on the subvolumes listed in `behind`, which still have the old name. If one
    /// refuses, all are rolled back to the old name.
    async fn rename_on(
        &self,
        caller: &Caller<'_>,
        behind: &[usize],
        gfid: Gfid,
        RenameIntent { old, new, replaces }: RenameIntent<'_>,
    ) -> Result<()> {
        let rename = async |at: usize, old: (Gfid, &[u8]), new: (Gfid, &[u8])| {
            // A reconnect may have dropped our locks, and another client may have finished the rename and
            // reused the name.
            if !self.inode_on(at, gfid).has_name(old.0, old.1).await? {
                return Ok(());
            }
            match self.rename_at(caller, at, old, new, None, &[]).await {
                // A client that has lost its locks has renamed this copy meanwhile.
                Err(Errno::NOENT) if self.inode_on(at, gfid).has_name(new.0, new.1).await? => Ok(()),
                // Only after EIO may the new name have changed. A lookup finishes the rename once there is space.
                Err(Errno::NOSPC | Errno::DQUOT) if replaces => Err(Errno::IO),
                renamed => renamed,
            }
        };
        let epoch = self.transport.epoch();
        let done: Result<()> =
            join_all(behind.iter().map(|at| rename(*at, old, new))).await.into_iter().collect();
        // The refusal may come from a stale replica, while the good replica's reply was lost.
        ensure(done.is_ok() || self.transport.epoch() == epoch, Errno::NOTCONN)?;
        if !matches!(done, Ok(()) | Err(Errno::NOTCONN | Errno::IO)) {
            for at in 0..self.subvolumes.len() {
                rename(at, new, old).await?;
            }
        }
        done
    }

    /// Flushes both parents and removes the intent record. The record stays if a brick has reconnected since
    /// `epoch`, because it may have lost the rename in a power failure.
    async fn retire_intent(&self, gfid: Gfid, intent: RenameIntent<'_>, epoch: u64) -> Result<()> {
        let volume = self;
        volume.flush_directory(intent.new.0).await?;
        if intent.old.0 != intent.new.0 {
            volume.flush_directory(intent.old.0).await?;
        }
        let retire = async |copy: SubvolumeInode<'_>| {
            if RenameIntent::of(&copy.lookup().await?) == Some(intent) && volume.transport.epoch() == epoch {
                copy.remove_xattrs(&[RENAME]).await?;
            }
            Ok::<_, Errno>(())
        };
        // Failures are ignored: the next lookup removes a leftover record.
        join_all(self.subvolume_inodes(gfid).map(&retire)).await;
        Ok(())
    }

    /// Looks up a name on all subvolumes, after finishing any rename recorded there. Fails with EAGAIN if
    /// another rename has started. The caller must not hold any namespace lock.
    pub(super) async fn lookup_after_renames(
        &self,
        caller: &Caller<'_>,
        place: Loc<'_>,
    ) -> Result<Vec<Result<LookupResult>>> {
        let before = self.lookup_on_all(caller, place).await;
        let ended = intents(&before);
        if ended.is_empty() || matches!(place, Loc::Inode(_)) || !is_complete(&before) {
            return Ok(before);
        }
        for (gfid, intent) in &ended {
            Box::pin(self.recover_rename(*gfid, *intent)).await?;
        }
        let found = self.lookup_on_all(caller, place).await;
        ensure(intents(&found).iter().all(|intent| ended.contains(intent)), Errno::AGAIN)?;
        Ok(found)
    }

    /// Waits for a directory rename in progress, or finishes an abandoned one.
    pub(super) async fn recover_rename(&self, gfid: Gfid, intent: RenameIntent<'_>) -> Result<()> {
        let epoch = self.transport.epoch();
        let (old, new) = join(self.hashed_entry(intent.old), self.hashed_entry(intent.new)).await;
        let names = match (old?, new?) {
            (Some(old), Some(new)) => self.namespace().protect_both(&old, &new).await,
            (Some(one), None) | (None, Some(one)) => {
                let held = self.namespace().protect(one.hashed, one.parent, one.name).await;
                held.map(|held| vec![(one.hashed, held)])
            }
            (None, None) => Ok(Vec::new()),
        };
        let names = optional(names)?.ok_or(Errno::AGAIN)?;
        let end = async {
            let ahead = self.directory_holders(gfid, intent.new).await?;
            let behind = self.directory_holders(gfid, intent.old).await?;
            if !ahead.is_empty() {
                match self.rename_on(&dht_caller(), &behind, gfid, intent).await {
                    Err(errno @ (Errno::NOTCONN | Errno::IO)) => return Err(errno),
                    Err(_) => return Err(Errno::AGAIN),
                    Ok(()) => {}
                }
            }
            // Keep the record: a disconnected brick may be the only one that applied the rename, and
            // self-heal may spread it.
            if self.subvolumes.iter().any(|subvolume| subvolume.has_member_down()) {
                return Ok(());
            }
            self.retire_intent(gfid, intent, epoch).await
        };
        let ended = end.await;
        self.namespace().release(names, ended)
    }

    /// Finds the hashed subvolume on which a name must be locked. Returns `None` if the parent, or its copy
    /// with that hash range, has been removed.
    pub(super) async fn hashed_entry<'a>(
        &self,
        (parent, name): (Gfid, &'a [u8]),
    ) -> Result<Option<HashedEntry<'a>>> {
        let found = self.lookup_on_all(&dht_caller(), Loc::Inode(parent)).await;
        ensure(is_complete(&found), Errno::NOTCONN)?;
        let hashed = optional(self.merge_lookups(&found, parent))?
            .and_then(|(layout, _)| layout.hashed_subvolume(name));
        Ok(hashed.map(|belongs| HashedEntry { parent, name, hashed: belongs }))
    }

    /// The subvolumes on which the directory `gfid` has this name.
    async fn directory_holders(&self, gfid: Gfid, (parent, name): (Gfid, &[u8])) -> Result<Vec<usize>> {
        let mut holders = Vec::new();
        let replies = join_all(self.subvolume_inodes(gfid).map(|copy| copy.has_name(parent, name))).await;
        for (at, has) in replies.into_iter().enumerate() {
            // An entry without a gfid (ENODATA) is a different directory.
            if has != Err(Errno::NODATA) && has? {
                holders.push(at);
            }
        }
        Ok(holders)
    }
}
