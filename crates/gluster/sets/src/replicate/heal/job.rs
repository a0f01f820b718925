//! The steps that all kinds of heal share: locking, inspecting the copies and clearing the changelogs.

use gluster_format::Gfid;
use gluster_format::dict::{Dict, Value};
use gluster_format::fop::{ANONYMOUS_FD, Fsync, LockKind, Request, SetAttr, XattrOp};
use gluster_format::iatt::Iatt;

use super::direction::{Direction, PendingMatrix};
use super::{BrickCopy, DataHeal, MetadataHeal, SET_TIMES, changelog_value};
use crate::brick_set::BrickSet;
use crate::errno::ensure;
use crate::inode::{DIRECTORY, FILE};
use crate::keys::DIRTY;
use crate::locator::Dentry;
use crate::lock::Lock;
use crate::operation::Loc;
use crate::replicate::{Replicate, Replies, TransactionType};
use crate::{Errno, RawReply, Result};

/// One attempt to heal an inode, on the bricks that were connected when it started.
pub(super) struct HealJob<'s> {
    set: &'s Replicate,
    pub gfid: Gfid,
    pub members: BrickSet,
    /// The bricks that were disconnected when the heal started. Their pending counts are never cleared.
    pub absent: BrickSet,
    /// Each brick's connection number when the heal started. A brick that reconnects has dropped the heal's
    /// locks, and may have lost the data written to it.
    connections: Vec<Option<u32>>,
    /// The names that the caller has locked, apart from the one that is being healed.
    locked_names: Vec<Dentry>,
}

impl HealJob<'_> {
    pub const fn data(&self) -> DataHeal<'_> {
        DataHeal { set: self.set, job: self }
    }

    pub const fn metadata(&self) -> MetadataHeal<'_> {
        MetadataHeal { job: self }
    }

    pub fn with_locked_names(self, locked_names: Vec<Dentry>) -> Self {
        Self { locked_names, ..self }
    }

    pub fn locked_names(&self) -> &[Dentry] {
        &self.locked_names
    }

    pub const fn is_partial(&self) -> bool {
        !self.absent.is_empty()
    }

    /// EIO (split-brain) if all bricks took part, otherwise ENOTCONN.
    pub const fn no_source(&self) -> Errno {
        if self.is_partial() { Errno::NOTCONN } else { Errno::IO }
    }
}

/// Healing takes two bricks, and a quorum, so that one of them has every acknowledged change.
fn is_enough(set: &Replicate, members: BrickSet) -> bool {
    members.len() >= 2 && set.has_quorum(members)
}

/// The bricks that at least one copy's changelog blames.
pub(super) fn blamed(copies: &[BrickCopy], counter: TransactionType) -> BrickSet {
    (0..copies.len()).filter(|replica| copies.iter().any(|by| by.blames(*replica, counter))).collect()
}

impl Replicate {
    pub fn can_heal(&self) -> bool {
        is_enough(self, self.up())
    }

    /// Starts a heal of `gfid` on the connected bricks. Fails with ENOTCONN if there are too few.
    pub(super) fn start_heal_job<'s>(&'s self, gfid: Gfid) -> Result<HealJob<'s>> {
        let connections = self.snapshot_connections().connections;
        let members = self.all().filter(|replica| connections[*replica].is_some());
        ensure(is_enough(self, members), Errno::NOTCONN)?;
        let absent = self.all().difference(members);
        Ok(HealJob { set: self, gfid, members, absent, connections, locked_names: Vec::new() })
    }

    pub(super) fn heal_direction(&self, copies: &[BrickCopy], counter: TransactionType) -> Direction {
        let row =
            |by: &BrickCopy| (0..copies.len()).map(|replica| by.pending(replica)[counter as usize]).collect();
        let dirty = copies.iter().map(|copies| copies.dirty[counter as usize]).collect();
        // A healer's new copy blames itself for everything. So does the root of an emptied brick.
        let is_unfilled = |at: &usize| {
            copies[*at].blames(*at, TransactionType::Metadata)
                || copies[*at].attributes.gfid == gluster_format::ROOT
        };
        let unfilled: BrickSet = (0..copies.len()).filter(is_unfilled).collect();
        PendingMatrix { pending: copies.iter().map(row).collect(), dirty, unfilled }
            .direction(|accusers| self.quorum_count() > 0 && !self.has_quorum(accusers))
    }

    /// Adds zero to a changelog, which makes the brick add a missing index entry or drop a stale one. After a
    /// failure, the next crawl or lookup tries again.
    pub(super) async fn update_index(&self, on: usize, gfid: Gfid) {
        let _ = self.add_blame(on, gfid, &[], 0, BrickSet::NONE).await;
    }

    /// Adds `by` to the pending counts that the brick `on` holds against the bricks `whom`.
    pub(super) async fn add_blame(
        &self,
        on: usize,
        gfid: Gfid,
        counters: &[TransactionType],
        by: i32,
        whom: BrickSet,
    ) -> Result<()> {
        let values = self.changelog_delta(counters, 0, by, whom);
        let request = Request::XattrOp(XattrOp { gfid, values, ..XattrOp::default() });
        self.brick(on).call(request).await.map(drop)
    }
}

impl HealJob<'_> {
    /// Fails with ENOTCONN if any brick has connected or disconnected since the job started.
    pub(super) fn check_connections(&self) -> Result<()> {
        ensure(self.set.snapshot_connections().connections == self.connections, Errno::NOTCONN)
    }

    /// An exclusive range lock in the writers' domain. Bricks treat the metadata range as separate, even from
    /// the whole-file range `(0, 0)`.
    pub(super) fn range_lock(&self, start: u64, length: u64) -> Lock<'_> {
        Lock::Inode { domain: &self.set.name, gfid: self.gfid, range: (start, length), kind: LockKind::Write }
    }

    /// The lock that keeps other healers from healing a file's data.
    pub(super) fn healers_lock(&self) -> Lock<'_> {
        Lock::whole(&self.set.self_heal.domain, self.gfid)
    }

    /// The lock on one name in the directory, or on all if `name` is empty.
    pub(super) fn name_lock<'a>(&'a self, name: &'a [u8]) -> Lock<'a> {
        Lock::Entry { domain: &self.set.name, directory: self.gfid, name }
    }

    /// Sends a modifying request of a self-heal to one brick. Fails with ENOTCONN instead if a brick
    /// connection has changed since the heal began, because the heal's locks may be lost.
    pub(super) async fn call(&self, member: usize, request: Request<'_>) -> Result<RawReply> {
        self.check_connections()?;
        self.set.brick(member).call(request).await
    }

    pub(super) async fn set_times(&self, on: BrickSet, attributes: &Iatt) -> Replies {
        let request = |_| {
            let attributes = attributes.clone();
            Request::SetAttr(SetAttr { gfid: self.gfid, attributes, valid: SET_TIMES, ..SetAttr::default() })
        };
        self.set.call(on, &self.set.healer_caller(), &[], request).await
    }

    /// Runs `work` with `lock` held on all of the job's bricks.
    pub(super) async fn with_lock<T>(
        &self,
        lock: Lock<'_>,
        work: impl Future<Output = Result<T>>,
    ) -> Result<T> {
        self.check_connections()?;
        let held = self.set.lock_on(self.members, lock).await?;
        let outcome = work.await;
        self.set.unlock(held);
        outcome
    }

    /// Looks up each brick's copy of the job's inode, by replica index. A disconnected brick gets an empty
    /// copy, which blames no brick.
    pub(super) async fn inspect(&self) -> Result<Vec<BrickCopy>> {
        let replies = self.set.lookup_copies(Loc::Inode(self.gfid)).await;
        self.check_connections()?;
        let reply =
            |(replica, reply)| if self.absent.contains(replica) { Ok(BrickCopy::default()) } else { reply };
        replies.into_iter().enumerate().map(reply).collect()
    }

    /// While a brick is down, only unblamed bricks are sources, and interrupted transactions wait for it.
    pub(super) fn direction(&self, copies: &[BrickCopy], counter: TransactionType) -> Direction {
        if !self.is_partial() {
            return self.set.heal_direction(copies, counter);
        }
        let sinks = self.members.intersection(blamed(copies, counter));
        let sources = self.members.difference(sinks);
        let witness = vec![0; copies.len()];
        Direction { sources, sinks, witness, forgiven: BrickSet::NONE, rivals: BrickSet::NONE }
    }

    pub(super) async fn clear_dirty(&self, on: usize, counter: TransactionType, count: i32) -> Result<()> {
        let values = self.set.changelog_delta(&[counter], count.wrapping_neg(), 0, BrickSet::NONE);
        let request = XattrOp { gfid: self.gfid, values, ..XattrOp::default() };
        self.call(on, Request::XattrOp(request)).await.map(drop)
    }

    /// Makes every other brick blame the `sinks`, unless it does already, and updates the copies to match.
    pub(super) async fn blame_sinks(
        &self,
        copies: &mut [BrickCopy],
        counter: TransactionType,
        sinks: BrickSet,
    ) -> Result<()> {
        for source in self.members.difference(sinks).iter() {
            let unblamed = sinks.filter(|sink| !copies[source].blames(*sink, counter));
            if !unblamed.is_empty() {
                self.check_connections()?;
                self.set.add_blame(source, self.gfid, &[counter], 1, unblamed).await?;
                unblamed.iter().for_each(|sink| copies[source].pending[sink][counter as usize] = 1);
            }
        }
        Ok(())
    }

    /// Makes the healed copies on `sinks` durable, because nothing marks them once their blame is cleared. Returns those that
    /// have not failed. Symbolic links and special files cannot be flushed.
    pub(super) async fn flush_copies(&self, kind: u32, sinks: BrickSet) -> BrickSet {
        if !self.set.ensures_durability || !matches!(kind, FILE | DIRECTORY) {
            return sinks;
        }
        let request = |_| {
            let flush = Fsync { gfid: self.gfid, fd: ANONYMOUS_FD, ..Fsync::default() };
            if kind == FILE { Request::Fsync(flush) } else { Request::FsyncDir(flush) }
        };
        self.set.call(sinks, &self.set.healer_caller(), &[], request).await.succeeded()
    }

    /// Subtracts from the changelogs the counts that were read at the start (upstream's "undo pending").
    /// Bricks in `failed` stay blamed. So do disconnected bricks, which the healed bricks now blame as well.
    pub(super) async fn undo_pending(
        &self,
        copies: &[BrickCopy],
        counters: &[TransactionType],
        failed: BrickSet,
        xdata: &Dict<'static>,
    ) -> Result<()> {
        self.check_connections()?;
        let pending = |member: usize, replica: usize| -> Value<'static> {
            let mut by = [0; 3];
            for &counter in counters {
                let old = copies[member].pending(replica)[counter as usize];
                by[counter as usize] = match (self.absent.contains(replica), failed.contains(replica)) {
                    (true, _) => i32::from(old == 0 && blamed(copies, counter).contains(replica)),
                    (false, true) => 1,
                    (false, false) => old.wrapping_neg(),
                };
            }
            if self.absent.contains(replica)
                && self.set.has_granular_entry_heal
                && by[TransactionType::Entry as usize] != 0
            {
                // This brick has no granular index for the disconnected one, so force a full entry heal.
                by[TransactionType::Data as usize] = 1;
            }
            changelog_value(by)
        };
        let request = |member: usize| {
            let mut dirty = [0; 3];
            if !self.is_partial() && !failed.contains(member) {
                for &counter in counters {
                    dirty[counter as usize] = copies[member].dirty[counter as usize].wrapping_neg();
                }
            }
            let mut values = Dict::from_iter([(DIRTY.as_bytes().to_vec(), changelog_value(dirty))]);
            for (replica, brick) in self.set.bricks.iter().enumerate() {
                values.push(brick.pending_key.clone().into_bytes(), pending(member, replica));
            }
            Request::XattrOp(XattrOp { gfid: self.gfid, values, xdata: xdata.clone(), ..XattrOp::default() })
        };
        let replies = self.set.call(self.members, &self.set.healer_caller(), &[], request).await;
        replies.require(self.members)
    }
}
