//! Renames a directory on all subvolumes, and completes a rename that has reached only some.
//!
//! Before the first copy is renamed, every copy durably records both names in an xattr. A client that looks
//! up either name and finds the record finishes the rename: it rolls forward if any subvolume has applied it.

use futures_util::future::{join, join_all};
use gluster_format::fop::LockKind;
use gluster_format::rpc::Caller;
use gluster_format::{Gfid, ROOT};
use uuid::Uuid;

use super::Volume;
use super::instance::{Instance, maintainer, optional};
use super::lookup::is_complete;
use super::renaming::Entry;
use crate::Errno;
use crate::inode::Inode;
use crate::layout::RENAME;
use crate::replicate::{Found, Lock, Place};

/// The lock domain that serializes directory renames between different parents, like Linux's
/// `s_vfs_rename_mutex`. Without it, if two directories moved into each other, each brick would refuse
/// whichever rename arrived second. Upstream has no such lock.
const TOPOLOGY: &str = "lockstep.dht.topology";

/// The intent record of a directory rename: the old and new entry, each as parent gfid and name.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) struct Intent<'a> {
    pub old: (Gfid, &'a [u8]),
    pub new: (Gfid, &'a [u8]),
}

impl<'a> Intent<'a> {
    /// Encodes the xattr value `GFID/OLD/GFID/NEW`.
    fn encode(self) -> Vec<u8> {
        let path = |(parent, name)| [Uuid::from_bytes(parent).to_string().as_bytes(), name].join(&b'/');
        [path(self.old), path(self.new)].join(&b'/')
    }

    fn of(found: &'a Found) -> Option<Self> {
        let mut words = found.rename.as_ref()?.split(|byte| *byte == b'/');
        let mut name = || Some((Uuid::try_parse_ascii(words.next()?).ok()?.into_bytes(), words.next()?));
        Some(Self { old: name()?, new: name()? }).filter(|intent| intent.old != intent.new)
    }
}

/// The rename intents in the subvolumes' lookup results, each with its directory's gfid.
fn intents(found: &[Result<Found, Errno>]) -> Vec<(Gfid, Intent<'_>)> {
    let mut all: Vec<_> = found
        .iter()
        .flatten()
        .filter_map(|found| Some((found.attributes.gfid, Intent::of(found)?)))
        .collect();
    all.dedup();
    all
}

impl Volume {
    /// Renames a directory on all subvolumes. The caller holds the namespace locks of both names.
    pub(super) async fn rename_directory(
        &self,
        caller: &Caller<'_>,
        source: &Inode,
        old: &Entry<'_>,
        new: &Entry<'_>,
        target: Option<&Inode>,
    ) -> Result<(), Errno> {
        let lock = Lock::Inode { domain: TOPOLOGY, gfid: ROOT, range: (0, 0), kind: LockKind::Write };
        let held =
            self.subvolumes[0].lock(Vec::from_iter((old.parent != new.parent).then_some(lock))).await?;
        let renamed = self.rename_copies(caller, source, old, new, target).await;
        self.subvolumes[0].unlock(held);
        renamed
    }

    /// Records the intent, then renames on the new name's hashed subvolume, and then on the others.
    async fn rename_copies(
        &self,
        caller: &Caller<'_>,
        source: &Inode,
        old: &Entry<'_>,
        new: &Entry<'_>,
        target: Option<&Inode>,
    ) -> Result<(), Errno> {
        let (gfid, intent) = (source.gfid, Intent { old: old.place(), new: new.place() });
        let rename = self.rename_at(caller, new.belongs, intent.old, intent.new, target);
        if !self.is_distributed() {
            return rename.await;
        }
        if !self.subvolumes.iter().all(|subvolume| subvolume.is_connected()) {
            return Err(Errno::NOTCONN);
        }
        let epoch = self.port.epoch();
        self.confirm(caller, old, Some(source)).await?;
        self.confirm(caller, new, target).await?;
        self.confirm_layout(old).await?;
        self.confirm_layout(new).await?;
        // Remove the target from the other subvolumes first: any may find it not empty, and a replaced target
        // cannot be restored.
        if let Some(target) = target {
            self.rmdir_but_one(caller, intent.new, target, new.belongs).await?;
        }
        let record = intent.encode();
        let recorded = self.instances(gfid).map(|copy| copy.set_xattr(RENAME, &record));
        join_all(recorded).await.into_iter().collect::<Result<(), _>>()?;
        self.flush_directory(gfid).await?;
        rename.await?;
        let others: Vec<_> = (0..self.subvolumes.len()).filter(|at| *at != new.belongs).collect();
        self.rename_on(caller, &others, gfid, intent).await?;
        self.retire_intent(gfid, intent, epoch).await
    }

    fn instances(&self, gfid: Gfid) -> impl Iterator<Item = Instance<'_>> {
        (0..self.subvolumes.len()).map(move |at| self.instance(at, gfid))
    }

    /// Applies the rename on the subvolumes that are `behind`. If one refuses, all are rolled back to the old
    /// name.
    async fn rename_on(
        &self,
        caller: &Caller<'_>,
        behind: &[usize],
        gfid: Gfid,
        Intent { old, new }: Intent<'_>,
    ) -> Result<(), Errno> {
        let rename = async |at: usize, old: (Gfid, &[u8]), new| {
            // A reconnect may have dropped our locks, and another client may have finished the rename and
            // reused the name.
            if !self.instance(at, gfid).has_name(old.0, old.1).await? {
                return Ok(());
            }
            self.rename_at(caller, at, old, new, None).await
        };
        let epoch = self.port.epoch();
        let done: Result<(), Errno> =
            join_all(behind.iter().map(|at| rename(*at, old, new))).await.into_iter().collect();
        // The refusal may come from a stale replica, while the good replica's reply was lost.
        if done.is_err() && self.port.epoch() != epoch {
            return Err(Errno::NOTCONN);
        }
        if !matches!(done, Ok(()) | Err(Errno::NOTCONN | Errno::IO)) {
            for at in 0..self.subvolumes.len() {
                rename(at, new, old).await?;
            }
        }
        done
    }

    /// Flushes both parents and removes the intent record. The record stays if a brick has reconnected since
    /// `epoch`, because it may have lost the rename in a power failure.
    async fn retire_intent(&self, gfid: Gfid, intent: Intent<'_>, epoch: u64) -> Result<(), Errno> {
        self.flush_directory(intent.new.0).await?;
        if intent.old.0 != intent.new.0 {
            self.flush_directory(intent.old.0).await?;
        }
        let retire = async |copy: Instance<'_>| {
            if Intent::of(&copy.lookup().await?) == Some(intent) && self.port.epoch() == epoch {
                copy.remove_xattrs(&[RENAME]).await?;
            }
            Ok::<_, Errno>(())
        };
        // Failures are ignored: the next lookup removes a leftover record.
        join_all(self.instances(gfid).map(&retire)).await;
        Ok(())
    }

    /// Looks up a name on all subvolumes, after finishing any rename recorded there. Fails with EAGAIN if
    /// another rename has started. The caller must not hold any namespace lock.
    pub(super) async fn look_past_renames(
        &self,
        caller: &Caller<'_>,
        place: Place<'_>,
    ) -> Result<Vec<Result<Found, Errno>>, Errno> {
        let before = self.look_at_all(caller, place).await;
        let ended = intents(&before);
        if ended.is_empty() || matches!(place, Place::Inode(_)) || !is_complete(&before) {
            return Ok(before);
        }
        for (gfid, intent) in &ended {
            Box::pin(self.end_rename(*gfid, *intent)).await?;
        }
        let found = self.look_at_all(caller, place).await;
        if intents(&found).iter().all(|intent| ended.contains(intent)) {
            Ok(found)
        } else {
            Err(Errno::AGAIN)
        }
    }

    /// Waits for a directory rename in progress, or finishes an abandoned one.
    pub(super) async fn end_rename(&self, gfid: Gfid, intent: Intent<'_>) -> Result<(), Errno> {
        let epoch = self.port.epoch();
        let (old, new) = join(self.lockable(intent.old), self.lockable(intent.new)).await;
        let names = match (old?, new?) {
            (Some(old), Some(new)) => self.protect_both(&old, &new).await,
            (Some(one), None) | (None, Some(one)) => {
                self.protect(one.belongs, one.parent, one.name).await.map(|held| vec![(one.belongs, held)])
            }
            (None, None) => Ok(Vec::new()),
        };
        let names = optional(names)?.ok_or(Errno::AGAIN)?;
        let end = async {
            let (ahead, behind) =
                (self.holders(gfid, intent.new).await?, self.holders(gfid, intent.old).await?);
            if !ahead.is_empty() {
                match self.rename_on(&maintainer(), &behind, gfid, intent).await {
                    Err(errno @ (Errno::NOTCONN | Errno::IO)) => return Err(errno),
                    Err(_) => return Err(Errno::AGAIN),
                    Ok(()) => {}
                }
            }
            // Keep the record: a disconnected brick may be the only one that applied the rename, and
            // self-heal may spread it.
            if self.subvolumes.iter().any(|subvolume| subvolume.connected().to.contains(&None)) {
                return Ok(());
            }
            self.retire_intent(gfid, intent, epoch).await
        };
        let ended = end.await;
        self.release_names(names);
        ended
    }

    /// Finds the hashed subvolume on which a name must be locked. Returns `None` if the parent, or its copy
    /// with that hash range, has been removed.
    pub(super) async fn lockable<'a>(
        &self,
        (parent, name): (Gfid, &'a [u8]),
    ) -> Result<Option<Entry<'a>>, Errno> {
        let found = self.look_at_all(&maintainer(), Place::Inode(parent)).await;
        if !is_complete(&found) {
            return Err(Errno::NOTCONN);
        }
        let hashed = optional(self.gather(&found, parent))?.and_then(|(layout, _)| layout.subvolume(name));
        Ok(hashed.map(|belongs| Entry { parent, name, belongs }))
    }

    /// The subvolumes on which the directory `gfid` has this name.
    async fn holders(&self, gfid: Gfid, (parent, name): (Gfid, &[u8])) -> Result<Vec<usize>, Errno> {
        let mut holders = Vec::new();
        let answers = join_all(self.instances(gfid).map(|copy| copy.has_name(parent, name))).await;
        for (at, has) in answers.into_iter().enumerate() {
            // An entry without a gfid (ENODATA) is a different directory.
            if has != Err(Errno::NODATA) && has? {
                holders.push(at);
            }
        }
        Ok(holders)
    }
}
