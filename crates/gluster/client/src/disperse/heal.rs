//! Self-heal of a disperse set: brings the stale bricks (sinks) of an inode up to date from the good ones.
//!
//! A healer excludes other healers, but takes the inode's lock for one step at a time. It subtracts only the dirty
//! counts that it read at the start, so a transaction that is interrupted meanwhile stays recorded.

mod background;
mod crawl;
mod data;
mod entries;

use std::sync::Arc;

use gluster_format::Gfid;
use gluster_format::dict::Dict;
use gluster_format::fop::LockKind;
use gluster_format::rpc::Caller;

pub use background::BackgroundHeals;
pub use crawl::Progress;

use super::answers::Answers;
use super::brick_lock::BrickLock;
use super::claims::{ATTRIBUTES, EVERYTHING};
use super::eager_lock::{Access, Joined};
use super::fragment::{self, CONFIG, DATA, DIRTY, METADATA, SIZE, VERSION, counters};
use super::health::Health;
use super::journal::JOURNAL;
use super::sink_entries::is_parked;
use super::target::Target;
use super::transaction::{Transaction, flush_version, flushed};
use super::{DisperseSet, version};
use crate::Errno;
use crate::brick_set::BrickSet;
use crate::healer_client::{Dentry, HEALER_PID};
use crate::inode::{DIRECTORY, FILE};

/// The most directories that a healer creates on a sink for one inode, which is what `PATH_MAX` allows.
const DEPTH_MAX: usize = 2048;

/// What a healer has done with an inode.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
enum Outcome {
    Healed {
        copied_bytes: u64,
    },
    /// Another healer has the inode.
    Busy,
    /// There is nothing to do, or nothing that can be done now.
    Skipped,
}

impl DisperseSet {
    /// Adds to the dirty counts of an inode on `bricks`. Adding zeros removes a stale index entry.
    async fn add_dirty(&self, gfid: Gfid, bricks: BrickSet, counts: impl Fn(usize) -> [u64; 2]) -> Answers {
        self.add_dirty_with(gfid, bricks, counts, &Dict::ABSENT).await
    }

    async fn add_dirty_with(
        &self,
        gfid: Gfid,
        bricks: BrickSet,
        counts: impl Fn(usize) -> [u64; 2],
        xdata: &Dict<'static>,
    ) -> Answers {
        let target = Target::new(gfid, None);
        let request = |brick: usize| {
            let values: Dict<'_> = Dict::from_iter([(DIRTY.as_bytes(), counters(&counts(brick)))]);
            target.add(self.numbers[brick], values, xdata.clone())
        };
        self.send(&self.snapshot(), bricks, &Caller { pid: HEALER_PID, ..Caller::default() }, request).await
    }

    /// Puts an inode into the indices of `bricks`. Upstream's healer never clears the data mark of an inode
    /// that is neither a file nor a directory, so `has_data` must be false for those. A file's data mark also says that
    /// an overwrite may be unfinished, after which a hole in one fragment tears its stripe.
    pub(super) async fn request_heal(
        &self,
        gfid: Gfid,
        bricks: BrickSet,
        has_data: bool,
    ) -> Result<(), Errno> {
        self.add_dirty(gfid, bricks, |_| [has_data.into(), 1]).await.require(1).map(drop)
    }

    /// Like [`Self::request_heal`], before a brick gets an empty copy. A first mark is flushed, or a power cut could
    /// keep that copy and take all that leads to it.
    pub(super) async fn mark_for_new_copy(
        &self,
        gfid: Gfid,
        inode: &Health,
        has_data: bool,
    ) -> Result<(), Errno> {
        let is_first = inode.select(|it| it.dirty != [0; 2]).is_empty();
        let xdata = if is_first { flushed() } else { Dict::ABSENT };
        self.add_dirty_with(gfid, inode.present(), |_| [has_data.into(), 1], &xdata)
            .await
            .require(1)
            .map(drop)
    }

    /// Joins a transaction that has changed nothing, so that its findings are the bricks' present state.
    async fn join_unchanged(self: &Arc<Self>, gfid: Gfid) -> Result<Joined, Errno> {
        loop {
            let transaction = self.join(gfid, EVERYTHING, Access::Write).await?;
            if !transaction.has_marked(METADATA) {
                return Ok(transaction);
            }
            drop(transaction);
            self.end_transaction(gfid).await;
        }
    }

    /// Whether all bricks are up to date, and at most one transaction is open and still running.
    fn is_in_order(&self, inode: &Health) -> bool {
        let is_running = inode.locks() > 0;
        let in_step = inode.select(|it| {
            it.damage.is_none()
                && it.version == inode.version()
                && it.dirty.iter().all(|it| *it <= is_running.into())
        });
        in_step == self.all()
            && (is_running && inode.is_dirty(METADATA)
                || inode.good() == self.all() && inode.journal().is_none() && !inode.needs_recovery())
    }

    /// Whether an inode needs healing, given a survey. A busy inode's bricks differ for a moment with every change,
    /// so they are then compared under its lock.
    async fn needs_healing(self: &Arc<Self>, gfid: Gfid, inode: &Health) -> bool {
        let is_abandoned = inode.locks() == 0 && !inode.select(|it| it.dirty != [0; 2]).is_empty();
        if self.is_in_order(inode) {
            return false;
        }
        if is_abandoned || inode.present() != self.all() || !inode.healing().is_empty() {
            return true;
        }
        let is_clean = self.join(gfid, ATTRIBUTES, Access::Read).await.is_ok_and(|transaction| {
            let found = transaction.found();
            found.good() == self.all()
                && found.select(|it| it.dirty != [0; 2] || it.journal.is_some()).is_empty()
        });
        self.end_transaction(gfid).await;
        !is_clean
    }

    /// Whether the bricks' metadata differs, as it can without a mark after a power cut.
    async fn differs_in_metadata(self: &Arc<Self>, gfid: Gfid) -> Result<bool, Errno> {
        let transaction = self.join(gfid, ATTRIBUTES, Access::Read).await?;
        let copies = self.copies(&transaction, transaction.good()).await;
        drop(transaction);
        self.end_transaction(gfid).await;
        Ok(copies.iter().any(|(_, copy)| copy.0 != copies[0].1.0))
    }

    /// Heals an inode. With `is_thorough`, its metadata and entries are compared even if it is in order.
    async fn heal(self: &Arc<Self>, gfid: Gfid, is_thorough: bool) -> Result<Outcome, Errno> {
        let mut inode = self.survey(gfid).await;
        if !inode.absent().is_empty() && !inode.present().is_empty() {
            self.heal_path(gfid).await?;
            inode = self.survey(gfid).await;
        }
        if inode.present().is_empty() {
            return Err(if inode.absent().is_empty() { Errno::NOTCONN } else { Errno::STALE });
        }
        if !self.needs_healing(gfid, &inode).await
            && !(is_thorough && (inode.kind() == DIRECTORY || self.differs_in_metadata(gfid).await?))
        {
            self.add_dirty(gfid, self.all(), |_| [0; 2]).await;
            return Ok(Outcome::Skipped);
        }
        if inode.present() != self.all() && inode.present() == inode.good() {
            // The version must move on before an unreachable brick returns without its unflushed writes.
            if inode.needs_recovery() {
                drop(self.join(gfid, EVERYTHING, Access::Write).await?);
                self.end_transaction(gfid).await;
            }
            return Ok(Outcome::Skipped);
        }
        let domain = format!("{}:self-heal", self.name);
        let lock = match self.lock_for_healing(gfid, &domain).await {
            Err(Errno::AGAIN) => return Ok(Outcome::Busy),
            lock => lock?,
        };
        let outcome = self.heal_exclusively(gfid, &lock).await;
        self.end_transaction(gfid).await;
        self.unlock(&lock).await;
        outcome
    }

    /// Takes the lock that excludes other healers. If two get a part each, both give way, so each tries again.
    async fn lock_for_healing(&self, gfid: Gfid, domain: &str) -> Result<BrickLock, Errno> {
        let attempt = || self.lock(self.whole_inode(gfid, domain, HEALER_PID), LockKind::Write, false);
        match attempt().await {
            Err(Errno::AGAIN) => {
                let pause_us: u64 = 20 * u64::from(self.transport.new_gfid()[8]);
                let _ = self.transport.sleep(std::time::Duration::from_micros(pause_us)).await;
                attempt().await
            }
            lock => lock,
        }
    }

    async fn heal_exclusively(self: &Arc<Self>, gfid: Gfid, heal_lock: &BrickLock) -> Result<Outcome, Errno> {
        let transaction = self.join_unchanged(gfid).await?;
        let (found, mut dirty) = (transaction.found(), vec![[0; 2]; self.numbers.len()]);
        found.fragments(self.all()).for_each(|(brick, it)| dirty[brick] = it.dirty);
        let (kind, was_in_order) =
            (found.kind(), found.good() == self.all() && dirty.iter().all(|it| *it == [0; 2]));
        let has_damage = !found.select(|it| it.damage.is_some()).is_empty();
        self.reset_damaged(&transaction).await?;
        drop(transaction);
        if has_damage {
            self.end_transaction(gfid).await;
        }
        self.heal_metadata(gfid).await?;
        let copied_bytes = match kind {
            FILE => Box::pin(self.heal_data(gfid, heal_lock)).await?,
            DIRECTORY => Box::pin(self.heal_entries(gfid)).await.map(|()| 0)?,
            _ => self.heal_special(gfid).await.map(|()| 0)?,
        };
        let transaction = self.join_unchanged(gfid).await?;
        let found = transaction.found();
        if !transaction.contents().journal.torn().is_empty() {
            return Err(Errno::IO);
        }
        if transaction.good() != found.present() {
            return Err(Errno::AGAIN);
        }
        // Another healer may have subtracted the same dirty counts, and a writer may have added new ones.
        if heal_lock.holders().len() < self.data_bricks() {
            return Err(Errno::NOTCONN);
        }
        // Only the dirty mark tells a client to look for leftovers beyond the end of a file.
        Box::pin(self.trim_keeping_times(&transaction)).await?;
        if transaction.good() == self.all() {
            let subtracted = |brick: usize| {
                let now = found.fragments(BrickSet::one(brick)).next().map_or([0; 2], |(_, it)| it.dirty);
                [DATA, METADATA].map(|counter| dirty[brick][counter].min(now[counter]).wrapping_neg())
            };
            transaction.note_healed();
            self.add_dirty(gfid, self.all(), subtracted).await.require(self.numbers.len())?;
        }
        Ok(if was_in_order { Outcome::Skipped } else { Outcome::Healed { copied_bytes } })
    }

    /// Cutting the fragments changes their mtime, although the file's contents stay the same.
    async fn trim_keeping_times(&self, transaction: &Transaction) -> Result<(), Errno> {
        let is_cut = transaction.contents().has_long_fragment;
        self.trim(transaction).await?;
        let fragments = transaction.found().fragments(transaction.good()).filter(|_| is_cut);
        if let Some((_, shortest)) = fragments.min_by_key(|(_, it)| it.attributes.size) {
            for brick in transaction.good().iter() {
                self.copy_times(transaction, brick, &shortest.attributes).await?;
            }
        }
        Ok(())
    }

    async fn set_counters(
        &self,
        transaction: &Transaction,
        brick: usize,
        key: &str,
        numbers: &[u64],
    ) -> Result<(), Errno> {
        let set = |target: &Target, number| target.set_xattr(number, key.as_bytes(), counters(numbers));
        self.heal_brick(transaction, brick, set).await
    }

    /// Gives a sink a version that clients will count on, and that must therefore survive a power cut.
    async fn store_version(
        &self,
        transaction: &Transaction,
        sink: usize,
        version: [u64; 2],
    ) -> Result<(), Errno> {
        self.set_counters(transaction, sink, VERSION, &version).await?;
        self.heal_brick(transaction, sink, flush_version).await
    }

    /// Turns the bricks with invalid xattrs into ordinary sinks, if enough others are good.
    async fn reset_damaged(self: &Arc<Self>, transaction: &Transaction) -> Result<(), Errno> {
        let found = transaction.found();
        if found.sources(DATA).is_empty() || found.sources(METADATA).is_empty() {
            self.require_readable(transaction).await?;
        }
        for (brick, fragment) in found.fragments(found.select(|it| it.damage.is_some())) {
            let what = format!("brick {brick} has an invalid {}", fragment.damage.unwrap_or_default());
            self.report(transaction.gfid(), found.sources(DATA), &what).await;
            let outdated = found.version().map(|current| version::outdated(current, brick));
            self.set_counters(transaction, brick, VERSION, &outdated).await?;
            self.set_counters(transaction, brick, DIRTY, &[0; 2]).await?;
            self.heal_brick(transaction, brick, |target, number| {
                target.remove_xattr(number, JOURNAL.as_bytes())
            })
            .await?;
            if fragment.is_file() {
                self.set_counters(transaction, brick, SIZE, &[0]).await?;
                let config = fragment::config(self.code(), self.numbers.len());
                self.set_counters(transaction, brick, CONFIG, &[config]).await?;
            }
        }
        Ok(())
    }

    pub(super) async fn heal_metadata(self: &Arc<Self>, gfid: Gfid) -> Result<(), Errno> {
        let mut transaction = self.join_unchanged(gfid).await?;
        let is_usable = transaction.good().len() >= self.data_bricks();
        if is_usable && self.reconcile(&transaction).await? {
            drop(transaction);
            transaction = self.join_unchanged(gfid).await?;
        }
        let found = transaction.found();
        let sinks = found.present().difference(found.sources(METADATA));
        if sinks.is_empty() {
            return Ok(());
        }
        let sources = self.copies(&transaction, found.sources(METADATA)).await;
        let wanted = self.prevailing(&sources)?;
        for (source, (own, _)) in &sources {
            if !is_usable && *own != wanted.0 {
                self.copy_metadata(&transaction, *source, own, wanted).await?;
            }
        }
        for (sink, (own, _)) in self.copies(&transaction, sinks).await {
            let Some((_, fragment)) = found.fragments(BrickSet::one(sink)).next() else { continue };
            // A stored zero would pass for the start of an interrupted version step.
            let is_stale = !found.sources(DATA).contains(sink) && fragment.version[DATA] == 0;
            let data = if is_stale {
                version::outdated(found.version()[DATA], sink)
            } else {
                fragment.version[DATA]
            };
            self.copy_metadata(&transaction, sink, &own, wanted).await?;
            self.store_version(&transaction, sink, [data, found.version()[METADATA]]).await?;
        }
        drop(transaction);
        self.end_transaction(gfid).await;
        Ok(())
    }

    /// Makes `sinks`, whose contents equal the good bricks', good. Their metadata is healed under the same lock,
    /// because a client leaves out a brick that is good in only one respect, which makes it stale again.
    async fn promote(&self, transaction: &Transaction, sinks: BrickSet) -> Result<(), Errno> {
        if sinks.is_empty() {
            return Ok(());
        }
        let sources = self.copies(transaction, transaction.require(self.data_bricks())?).await;
        let wanted = self.prevailing(&sources)?;
        for (sink, (own, _)) in self.copies(transaction, sinks).await {
            self.copy_metadata(transaction, sink, &own, wanted).await?;
            self.store_version(transaction, sink, transaction.found().version()).await?;
        }
        Ok(())
    }

    /// Heals a symbolic link, FIFO, socket or device, which got its contents when it was created.
    async fn heal_special(self: &Arc<Self>, gfid: Gfid) -> Result<(), Errno> {
        let transaction = self.join_unchanged(gfid).await?;
        self.promote(
            &transaction,
            transaction.found().present().difference(transaction.found().sources(DATA)),
        )
        .await?;
        drop(transaction);
        self.end_transaction(gfid).await;
        Ok(())
    }

    /// Heals the names that lead to an inode, from the highest directory that some brick lacks downwards.
    pub(super) async fn heal_path(self: &Arc<Self>, gfid: Gfid) -> Result<(), Errno> {
        let (mut names, mut inode) = (Vec::new(), gfid);
        let mut health = self.survey(inode).await;
        while names.len() < DEPTH_MAX {
            let mut located: Vec<Dentry> = Vec::new();
            for holder in health.present().iter() {
                let entry = self.healer(holder).locate(inode, |(_, name)| is_parked(name)).await;
                located.extend(entry.filter(|entry| !located.contains(entry)));
            }
            let Some((parent, _)) = located.iter().min_by_key(|(_, name)| is_parked(name)) else { break };
            inode = *parent;
            // Proper names are healed before parked ones.
            located.sort_by_key(|(_, name)| !is_parked(name));
            names.extend(located);
            health = self.survey(inode).await;
            if health.absent().is_empty() {
                break;
            }
        }
        for (parent, name) in names.iter().rev() {
            let settled = self.settle_name(*parent, name).await;
            self.end_transaction(*parent).await;
            if settled.as_ref().is_err_and(|errno| !matches!(*errno, Errno::NOENT | Errno::STALE)) {
                settled?;
            }
        }
        Ok(())
    }
}
