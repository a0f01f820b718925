//! A transaction: all that this client does to an inode between taking and releasing its lock.

mod journaling;

use std::ops::Range;
use std::sync::Arc;

use gluster_format::Gfid;
use gluster_format::brick::SYNC_XATTROP;
use gluster_format::dict::{Dict, Value};
use gluster_format::fop::{LockKind, Request};
use gluster_format::rpc::Caller;
use parking_lot::{Mutex, MutexGuard};

use super::answers::Answers;
use super::brick_lock::BrickLock;
use super::contents::Contents;
use super::fragment::{DATA, DIRTY, METADATA, VERSION, counters};
use super::health::Health;
use super::target::Target;
use super::{DisperseSet, version};
use crate::brick_set::BrickSet;
use crate::connection_snapshot::ConnectionSnapshot;
use crate::healer_client::healer_caller;
use crate::{Errno, RawReply, Result};

/// How often a client recovers an inode and locks it again before it gives up. Each round but the last is lost
/// only to another failure.
const RECOVERIES_MAX: usize = 4;

/// The kind of a change, which selects the counters that record it.
#[derive(Clone, Copy, Eq, PartialEq)]
pub enum Change {
    /// A file's contents or a directory's entries, and with them the timestamps.
    Data,
    Metadata,
}

impl Change {
    const fn counters(self) -> &'static [usize] {
        match self {
            Self::Data => &[DATA, METADATA],
            Self::Metadata => &[METADATA],
        }
    }
}

/// The xdata with which a brick flushes an XATTROP before it replies.
pub fn flushed() -> Dict<'static> {
    Dict::from_iter([(SYNC_XATTROP.as_bytes(), Value::Int(1))])
}

/// The request that makes an inode's stored version survive a power cut.
pub fn flush_version(target: &Target, number: usize) -> Request<'static> {
    target.add(number, Dict::from_iter([(VERSION.as_bytes(), counters(&[0; 2]))]), flushed())
}

/// A locked inode. A brick that misses a change is dropped, and takes no further part.
pub struct Transaction {
    set: Arc<DisperseSet>,
    lock: BrickLock,
    is_exclusive: bool,
    found: Health,
    marks: Mutex<Marks>,
    contents: Mutex<Contents>,
    /// Held while the bricks' counters are changed.
    marking: futures_util::lock::Mutex<()>,
    /// Held while the journal is sent, because a brick may execute two requests in either order.
    journaling: futures_util::lock::Mutex<()>,
}

#[derive(Clone, Copy, Default)]
struct Marks {
    dropped: BrickSet,
    version: [u64; 2],
    /// For each counter that this transaction has marked dirty, the bricks that took part at the last mark.
    members: [Option<BrickSet>; 2],
    /// A change has an unknown outcome. The dirty mark stays, and the next transaction recovers.
    is_broken: bool,
    /// The cause is that another client has removed the file.
    is_removed: bool,
    /// A healer has subtracted the dirty counts that this transaction found.
    is_healed: bool,
    /// The transaction only recovers an earlier one, and no application joins it.
    is_recovery: bool,
}

impl Marks {
    fn check_invariants(&self, before: &Self) {
        debug_assert!(self.members[METADATA].is_some(), "a change has not marked the metadata");
        for counter in [DATA, METADATA] {
            let (Some(members), Some(earlier)) = (self.members[counter], before.members[counter]) else {
                continue;
            };
            debug_assert!(members.difference(earlier).is_empty(), "a dropped brick has rejoined");
            let has_stepped = self.version[counter] != before.version[counter];
            debug_assert!(members == earlier || has_stepped, "a dropped brick has the current version");
        }
    }
}

impl Transaction {
    /// Locks an inode, and finishes what an earlier transaction has left half done.
    pub async fn begin(set: &Arc<DisperseSet>, gfid: Gfid, mut is_exclusive: bool) -> Result<Self> {
        for _ in 0..RECOVERIES_MAX {
            let kind = if is_exclusive { LockKind::Write } else { LockKind::Read };
            let lock = set.lock_inode(gfid, &set.name, 0, kind, true).await?;
            let mut fragments = set.inspect(lock.connected(), lock.holders(), &set.target(gfid)).await;
            lock.absent().iter().for_each(|brick| fragments[brick] = Err(Errno::STALE));
            let found = Health::new(fragments, set.data_bricks());
            let contents = Contents::new(&found, set.fragment_bytes(found.size()));
            let marks = Marks { version: found.version(), ..Marks::default() }.into();
            let contents = contents.into();
            let marking = ().into();
            let journaling = ().into();
            let set = Arc::clone(set);
            let transaction = Self { set, lock, is_exclusive, found, marks, contents, marking, journaling };
            let found = transaction.found();
            let is_ready = match found.needs_recovery() {
                _ if found.absent().len() > transaction.set.redundancy() => Err(Errno::STALE),
                true if is_exclusive => transaction.recover().await,
                needs_recovery => Ok(!needs_recovery),
            };
            if is_ready == Ok(true) {
                return Ok(transaction);
            }
            transaction.end().await;
            is_ready?;
            is_exclusive = true;
        }
        Err(Errno::NOTCONN)
    }

    pub async fn end(&self) {
        // After a failure the dirty mark stays, which is all that a later transaction needs.
        let _ = Box::pin(self.conclude()).await;
        self.set.unlock_bricks(&self.lock).await;
    }

    pub(super) fn set(&self) -> &DisperseSet {
        &self.set
    }

    pub const fn gfid(&self) -> Gfid {
        self.lock.id().gfid
    }

    pub const fn lock(&self) -> &BrickLock {
        &self.lock
    }

    pub const fn connected(&self) -> &ConnectionSnapshot {
        self.lock.connected()
    }

    pub const fn is_exclusive(&self) -> bool {
        self.is_exclusive
    }

    /// The state of the bricks when the lock was taken.
    pub const fn found(&self) -> &Health {
        &self.found
    }

    pub fn contents(&self) -> MutexGuard<'_, Contents> {
        self.contents.lock()
    }

    pub fn size(&self) -> u64 {
        self.contents().size
    }

    /// Cuts `stripes` off at the end of the file.
    pub fn within_file(&self, stripes: &Range<u64>) -> Range<u64> {
        stripes.start..stripes.end.min(self.set.stripes_of(0..self.size()).end)
    }

    /// Those of `bricks` that still hold the lock and have missed nothing.
    pub fn remaining(&self, bricks: BrickSet) -> BrickSet {
        let dropped = self.marks.lock().dropped;
        bricks.intersection(self.lock.holders()).difference(dropped)
    }

    pub fn good(&self) -> BrickSet {
        self.remaining(self.found.good())
    }

    /// The bricks that receive a change: the good ones, and for data also those that are being healed.
    pub fn members(&self, change: Change) -> BrickSet {
        let healing = if change == Change::Data { self.found.healing() } else { BrickSet::NONE };
        self.remaining(self.found.good().union(healing))
    }

    pub fn begin_recovery(&self) {
        self.marks.lock().is_recovery = true;
    }

    pub fn drop_bricks(&self, bricks: BrickSet) {
        let marks = &mut self.marks.lock();
        marks.dropped = marks.dropped.union(bricks);
    }

    pub fn has_marked(&self, counter: usize) -> bool {
        self.marks.lock().members[counter].is_some()
    }

    pub fn is_broken(&self) -> bool {
        self.marks.lock().is_broken
    }

    pub fn note_healed(&self) {
        self.marks.lock().is_healed = true;
    }

    /// Gives up after a change that too few bricks have confirmed. Returns `errno`.
    pub fn abandon(&self, errno: Errno) -> Errno {
        let marks = &mut self.marks.lock();
        marks.is_broken = true;
        marks.is_removed |= errno == Errno::STALE && self.found.is_file();
        errno
    }

    pub fn require_decodable(&self) -> Result<BrickSet> {
        self.require(self.set.data_bricks())
    }

    /// The good bricks, if they can decode. Logs the damage if all bricks are reachable and too few are good.
    pub async fn require_readable(&self) -> Result<BrickSet> {
        let good = self.require_decodable();
        if good == Err(Errno::IO) {
            self.set.report(self.gfid(), self.found().present(), &self.found().describe()).await;
        }
        good
    }

    /// The good bricks, if they are at least `needed`. The error tells a lack of bricks from damage.
    pub fn require(&self, needed: usize) -> Result<BrickSet> {
        let is_complete = self.found.unreachable().is_empty() && self.good() == self.found.good();
        match self.good() {
            _ if self.marks.lock().is_removed => Err(Errno::STALE),
            _ if self.is_broken() => Err(Errno::NOTCONN),
            good if good.len() >= needed => Ok(good),
            _ => Err(if is_complete { Errno::IO } else { Errno::NOTCONN }),
        }
    }

    /// Sends a request of this layer's own to some bricks of a transaction. `request` gets the inode and the
    /// brick's transport number.
    pub async fn send_own<'r>(
        &self,
        bricks: BrickSet,
        request: impl Fn(&Target, usize) -> Request<'r>,
    ) -> Answers {
        let target = self.set.target(self.gfid());
        let request = |brick: usize| request(&target, self.set.numbers[brick]);
        self.set.send(self.connected(), bricks, &Caller::default(), request).await
    }

    /// Sends one brick a request that changes it on a healer's behalf.
    pub async fn heal_brick<'r>(
        &self,
        brick: usize,
        request: impl Fn(&Target, usize) -> Request<'r>,
    ) -> Result<()> {
        let one = BrickSet::one(brick);
        let target = self.set.writable_target(self.gfid());
        let request = |_| request(&target, self.set.numbers[brick]);
        self.set.send(self.connected(), one, &healer_caller(), request).await.take(one).map(drop)
    }

    /// `quorum-count` binds applications only. Otherwise an inode with fewer good bricks could never be healed.
    fn quorum(&self) -> usize {
        if self.marks.lock().is_recovery { self.set.data_bricks() } else { self.set.options.quorum() }
    }

    /// The pre-op: makes the bricks ready for a change, and returns those that must receive it.
    pub async fn prepare(&self, change: Change) -> Result<BrickSet> {
        self.require(self.quorum())?;
        self.prepare_repair(change).await
    }

    /// Like [`Self::prepare`], regardless of `quorum-count`.
    pub async fn prepare_repair(&self, change: Change) -> Result<BrickSet> {
        self.require_decodable()?;
        if change == Change::Data && !self.contents().undecided.is_empty() {
            return Err(Errno::NOTCONN);
        }
        self.mark(change).await
    }

    /// Records that a change has reached only the bricks `done`. It may be acknowledged if this succeeds.
    pub async fn confirm(&self, change: Change, done: BrickSet) -> Result<()> {
        self.confirm_repair(change, done).await?;
        self.require(self.quorum()).map(drop)
    }

    /// Like [`Self::confirm`], regardless of `quorum-count`.
    pub async fn confirm_repair(&self, change: Change, done: BrickSet) -> Result<()> {
        self.drop_bricks(self.members(change).difference(done));
        self.mark(change).await.map_err(|errno| self.abandon(errno))?;
        self.require_decodable().map(drop)
    }

    /// Marks the members dirty, and steps their version until it differs from that of all other bricks.
    async fn mark(&self, change: Change) -> Result<BrickSet> {
        debug_assert!(self.is_exclusive, "a change under a shared lock");
        let _marking = self.marking.lock().await;
        loop {
            let good = self.require_decodable()?;
            let members = self.members(change);
            let old = *self.marks.lock();
            let mut new = old;
            let mut dirty = [0; 2];
            for &counter in change.counters() {
                // A change of metadata alone does not involve the bricks that are being healed.
                let wanted = if counter == DATA { members } else { good };
                let stepped = version::members(self.set.numbers.len(), old.version[counter]);
                let is_outdated = old.version[counter] == 0 || stepped.is_some_and(|it| it != good);
                if old.members[counter] != Some(wanted) && (wanted != self.set.all() || is_outdated) {
                    new.version[counter] = version::next(self.set.numbers.len(), old.version[counter], good);
                }
                dirty[counter] = old.members[counter].is_none().into();
                new.members[counter] = Some(wanted);
            }
            if new.members == old.members {
                return Ok(members);
            }
            if old.version == [0; 2] {
                let lost = self.store_zero_version(members).await;
                if !lost.is_empty() {
                    self.drop_bricks(lost);
                    continue;
                }
            }
            let answers = self.send_mark(members, dirty, (old.version, new.version)).await;
            self.drop_bricks(members.difference(answers.succeeded()));
            if self.good().len() < self.set.data_bricks() {
                return Err(self.abandon(answers.error(self.set.data_bricks())));
            }
            let marks = &mut self.marks.lock();
            marks.version = new.version;
            marks.members = new.members;
            marks.check_invariants(&old);
        }
    }

    /// Gives a version to the `members` that have none, because an interrupted step is completed only from a stored
    /// version. Returns those that have disconnected, and that the step must therefore not name.
    async fn store_zero_version(&self, members: BrickSet) -> BrickSet {
        let unversioned = self.found.select(|it| !it.has_version).intersection(members);
        if unversioned.is_empty() && self.gfid() != gluster_format::ROOT {
            return BrickSet::NONE;
        }
        let zeros = |target: &Target, number| target.set_xattr(number, VERSION.as_bytes(), counters(&[0; 2]));
        self.send_own(unversioned, zeros).await;
        // Another client may have been interrupted before this flush.
        self.send_own(members, flush_version).await.failed_with(Errno::NOTCONN)
    }

    async fn send_mark(
        &self,
        members: BrickSet,
        dirty: [u64; 2],
        (old, new): ([u64; 2], [u64; 2]),
    ) -> Answers {
        let values = |number: usize| {
            let mut steps = [DATA, METADATA].map(|at| new[at].wrapping_sub(old[at]));
            // A brick that is being healed misses changes of metadata, and must not reach a good brick's version.
            if self.found.healing().iter().any(|brick| self.set.numbers[brick] == number) {
                steps[METADATA] = 0;
            }
            let version = (new != old).then(|| (VERSION.as_bytes(), counters(&steps)));
            Dict::from_iter([(DIRTY.as_bytes(), counters(&dirty))].into_iter().chain(version))
        };
        // If a power cut undid the step, the stale bricks would look as good as these. Only a first step that
        // names all bricks can be inferred, and a brick that is being healed is not named.
        let needs_flush = new != old
            && (self.good() != self.set.all() || (0..2).any(|at| old[at] != 0 && old[at] != new[at]));
        let xdata = if needs_flush { flushed() } else { Dict::ABSENT };

        self.send_own(members, |target, number| target.add(number, values(number), xdata.clone())).await
    }

    /// The post-op: clears this transaction's dirty marks, unless they are all that tells a healer of its work.
    async fn conclude(&self) -> Result<()> {
        let change = match [DATA, METADATA].map(|counter| self.has_marked(counter)) {
            [true, _] => Change::Data,
            [false, true] => Change::Metadata,
            [false, false] => return Ok(()),
        };
        if change == Change::Data {
            self.settle_contents().await?;
        }
        // A brick that has disconnected may have lost what it had not flushed.
        let members = self.mark(change).await?;
        debug_assert!(change == Change::Metadata || !self.contents().needs_flush, "unflushed overwrite");
        let is_complete = self.good() == self.set.all();
        let is_sound = change == Change::Metadata || self.contents().is_sound();
        let mut dirty: [u64; 2] = [0; 2];
        for &counter in change.counters() {
            let stays_dirty = !self.marks.lock().is_healed
                && self.found.fragments(self.good()).all(|(_, it)| it.dirty[counter] > 0);
            if stays_dirty || is_complete && (is_sound || counter == METADATA) {
                dirty[counter] = 1u64.wrapping_neg();
            }
        }
        let values: Dict<'_> = Dict::from_iter([(DIRTY.as_bytes(), counters(&dirty))]);
        let bricks = if dirty == [0; 2] { BrickSet::NONE } else { members };
        self.send_own(bricks, |target, number| target.add(number, values.clone(), Dict::ABSENT)).await;
        Ok(())
    }
}

impl DisperseSet {
    /// Sends a change to the good bricks that `transactions` have in common, and confirms it on the largest
    /// group whose answers have the same `key`. Returns all answers, and that group.
    pub(super) async fn apply<'r, K: PartialEq>(
        &self,
        transactions: &[&Transaction],
        change: Change,
        caller: &Caller<'_>,
        request: impl Fn(usize) -> Request<'r>,
        key: fn(&RawReply) -> Result<K>,
    ) -> (Answers, Result<BrickSet>) {
        let mut bricks = self.all();
        for transaction in transactions {
            match transaction.prepare(change).await {
                Ok(members) => bricks = bricks.intersection(members),
                Err(errno) => return (Answers::default(), Err(errno)),
            }
        }
        if bricks.len() < transactions[0].quorum() {
            return (Answers::default(), Err(Errno::NOTCONN));
        }
        let answers = self.send(transactions[0].connected(), bricks, caller, request).await;
        let agreed = answers.vote(key).first().map_or(BrickSet::NONE, |(_, group)| *group);
        let mut outcome = Ok(agreed);
        for transaction in transactions {
            if agreed.len() < self.data_bricks() {
                outcome = Err(transaction.abandon(answers.error(self.data_bricks())));
            } else if let Err(errno) = transaction.confirm(change, agreed).await {
                outcome = Err(errno);
            }
        }
        (answers, outcome)
    }
}
