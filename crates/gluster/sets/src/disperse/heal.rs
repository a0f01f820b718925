//! Self-heal of a disperse set: brings the stale bricks (sinks) of an inode up to date from the good ones.
//!
//! A healer excludes other healers, but takes the inode's lock for one step at a time. It subtracts only the dirty
//! counts that it read at the start, so a transaction that is interrupted meanwhile stays recorded.

mod background;
mod crawl;
mod data;
mod entries;

use std::sync::Arc;

use futures_util::future::join_all;
use gluster_format::dict::Dict;
use gluster_format::fop::LockKind;
use gluster_format::{Gfid, ROOT};

pub use crawl::TornLinkFiles;

use super::DisperseSet;
use super::answers::Answers;
use super::brick_lock::BrickLock;
use super::claims::{ATTRIBUTES, EVERYTHING};
use super::eager_lock::{Access, Joined};
use super::fragment::{self, CONFIG, DATA, DIRTY, METADATA, SIZE, VERSION, counters};
use super::health::Health;
use super::sink_entries::is_parked;
use super::target::Target;
use super::transaction::{Transaction, flush_version, flushed};
use super::version;
use crate::brick_set::BrickSet;
use crate::errno::ensure;
use crate::heal_progress::HealOutcome;
use crate::healer_client::{HEALER_PID, healer_caller};
use crate::inode::{DIRECTORY, FILE};
use crate::locator::Dentry;
use crate::{Errno, Result};

/// The most directories that a healer creates on a sink for one inode, which is what `PATH_MAX` allows.
const DEPTH_MAX: usize = 2048;

impl DisperseSet {
    /// Whether enough bricks are connected to recover interrupted writes, if not to heal a brick.
    pub fn can_heal(&self) -> bool {
        self.connection().is_some()
    }

    /// Makes the healers fill a new or replaced brick, by putting the root into the other bricks' indices.
    pub async fn mark_empty(&self, empty: usize) -> Result<()> {
        self.request_heal(ROOT, self.all().difference(BrickSet::one(empty)), true).await
    }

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
        self.send(&self.snapshot(), bricks, &healer_caller(), request).await
    }

    /// Puts an inode into the indices of `bricks`. Upstream's healer never clears the data mark of an inode
    /// that is neither a file nor a directory, so `has_data` must be false for those. A file's data mark also says that
    /// an overwrite may be unfinished, after which a hole in one fragment tears its stripe.
    pub(super) async fn request_heal(&self, gfid: Gfid, bricks: BrickSet, has_data: bool) -> Result<()> {
        self.add_dirty(gfid, bricks, |_| [has_data.into(), 1]).await.require(1).map(drop)
    }

    /// Like [`Self::request_heal`], before a brick gets an empty copy. The first mark is flushed, or a power cut
    /// could leave that copy without an index entry that leads a healer to it.
    pub(super) async fn mark_for_new_copy(&self, gfid: Gfid, inode: &Health, has_data: bool) -> Result<()> {
        let is_first = inode.select(|it| it.dirty != [0; 2]).is_empty();
        let xdata = if is_first { flushed() } else { Dict::ABSENT };
        let answers = self.add_dirty_with(gfid, inode.present(), |_| [has_data.into(), 1], &xdata).await;
        answers.require(1).map(drop)
    }

    /// Joins a transaction that has changed nothing, so that its findings are the bricks' present state.
    async fn join_unchanged(self: &Arc<Self>, gfid: Gfid) -> Result<Joined> {
        loop {
            let transaction = self.join(gfid, EVERYTHING, Access::Write).await?;
            if !transaction.has_marked(METADATA) {
                return Ok(transaction);
            }
            drop(transaction);
            self.end_transaction(gfid).await;
        }
    }

    /// Whether all bricks are up to date, and any dirty mark is that of a running transaction.
    fn is_healthy(&self, inode: &Health) -> bool {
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

    /// Whether an inode needs healing, given its state without a lock. A busy inode's bricks differ for a moment with every change,
    /// so they are then compared under its lock.
    async fn needs_healing(self: &Arc<Self>, gfid: Gfid, inode: &Health) -> bool {
        let is_abandoned = inode.locks() == 0 && !inode.select(|it| it.dirty != [0; 2]).is_empty();
        if self.is_healthy(inode) {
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
    async fn differs_in_metadata(self: &Arc<Self>, gfid: Gfid) -> Result<bool> {
        let transaction = self.join(gfid, ATTRIBUTES, Access::Read).await?;
        let copies = transaction.metadata_copies(transaction.good()).await;
        drop(transaction);
        self.end_transaction(gfid).await;
        Ok(copies.iter().any(|(_, copy)| copy.0 != copies[0].1.0))
    }

    /// Heals an inode. With `is_thorough`, its metadata and entries are compared even if it is healthy.
    async fn heal_inode(self: &Arc<Self>, gfid: Gfid, is_thorough: bool) -> Result<HealOutcome> {
        let mut inode = self.health(gfid).await;
        if !inode.absent().is_empty() && !inode.present().is_empty() {
            self.heal_path(gfid).await?;
            inode = self.health(gfid).await;
        }
        if inode.present().is_empty() {
            return Err(if inode.absent().is_empty() { Errno::NOTCONN } else { Errno::STALE });
        }
        if !self.needs_healing(gfid, &inode).await
            && !(is_thorough && (inode.kind() == DIRECTORY || self.differs_in_metadata(gfid).await?))
        {
            self.add_dirty(gfid, self.all(), |_| [0; 2]).await;
            return Ok(HealOutcome::NotNeeded);
        }
        if inode.present() != self.all() && inode.present() == inode.good() {
            // The version must move on before an unreachable brick returns without its unflushed writes.
            if inode.needs_recovery() {
                drop(self.join(gfid, EVERYTHING, Access::Write).await?);
                self.end_transaction(gfid).await;
            }
            return Ok(HealOutcome::NotNeeded);
        }
        let domain = format!("{}:self-heal", self.name);
        let lock = match self.lock_for_healing(gfid, &domain).await {
            Err(Errno::AGAIN) => return Ok(HealOutcome::InUse),
            lock => lock?,
        };
        let outcome = self.heal_exclusively(gfid, &lock).await;
        self.end_transaction(gfid).await;
        self.unlock_bricks(&lock).await;
        if outcome == Err(Errno::INPROGRESS) { Ok(HealOutcome::InUse) } else { outcome }
    }

    /// Takes the lock that excludes other healers. Two that collide both fail, so each retries after a random pause.
    async fn lock_for_healing(&self, gfid: Gfid, domain: &str) -> Result<BrickLock> {
        let attempt = || self.lock_inode(gfid, domain, HEALER_PID, LockKind::Write, false);
        match attempt().await {
            Err(Errno::AGAIN) => {
                let pause_us: u64 = 20 * u64::from(self.transport.new_gfid()[8]);
                let _ = self.transport.sleep(std::time::Duration::from_micros(pause_us)).await;
                attempt().await
            }
            lock => lock,
        }
    }

    async fn heal_exclusively(self: &Arc<Self>, gfid: Gfid, heal_lock: &BrickLock) -> Result<HealOutcome> {
        let transaction = self.join_unchanged(gfid).await?;
        let found = transaction.found();
        let mut dirty = vec![[0; 2]; self.numbers.len()];
        found.fragments(self.all()).for_each(|(brick, it)| dirty[brick] = it.dirty);
        let kind = found.kind();
        let was_healthy = found.good() == self.all() && dirty.iter().all(|it| *it == [0; 2]);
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
        ensure(transaction.contents().journal.torn().is_empty(), Errno::IO)?;
        ensure(transaction.good() == found.present(), Errno::AGAIN)?;
        // Another healer may have subtracted the same dirty counts, and a writer may have added new ones.
        ensure(heal_lock.holders().len() >= self.data_bricks(), Errno::NOTCONN)?;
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
        Ok(if was_healthy { HealOutcome::NotNeeded } else { HealOutcome::Done { copied_bytes } })
    }

    /// Cutting the fragments changes their mtime, although the file's contents stay the same.
    async fn trim_keeping_times(&self, transaction: &Transaction) -> Result<()> {
        let is_cut = transaction.contents().has_long_fragment;
        transaction.trim().await?;
        let fragments = transaction.found().fragments(transaction.good());
        if is_cut && let Some((_, shortest)) = fragments.min_by_key(|(_, it)| it.attributes.size) {
            for brick in transaction.good().iter() {
                transaction.copy_times(brick, &shortest.attributes).await?;
            }
        }
        Ok(())
    }

    /// Turns the bricks with invalid xattrs into ordinary sinks, if enough others are good.
    async fn reset_damaged(&self, transaction: &Transaction) -> Result<()> {
        let found = transaction.found();
        if found.sources(DATA).is_empty() || found.sources(METADATA).is_empty() {
            transaction.require_readable().await?;
        }
        if !found.select(|it| it.is_quarantined).is_empty() {
            self.verify_sources(transaction).await?;
        }
        for (brick, fragment) in found.fragments(found.select(|it| it.damage.is_some())) {
            let what = format!("brick {brick} has an invalid {}", fragment.damage.unwrap_or_default());
            self.report(transaction.gfid(), found.sources(DATA), &what).await;
            let outdated = found.version().map(|current| version::outdated(current, brick));
            transaction.set_counters(brick, VERSION, &outdated).await?;
            transaction.set_counters(brick, DIRTY, &[0; 2]).await?;
            transaction.heal_brick(brick, |target, number| target.set_journal(number, None)).await?;
            if fragment.is_file() {
                transaction.set_counters(brick, SIZE, &[0]).await?;
                let config = fragment::config(self.code(), self.numbers.len());
                transaction.set_counters(brick, CONFIG, &[config]).await?;
            }
            if fragment.is_quarantined {
                transaction.heal_brick(brick, flush_version).await?;
                self.brick(brick).discard_damaged(transaction.gfid(), None).await?;
            }
        }
        Ok(())
    }

    /// Has the good fragments compared with their signatures, before a damaged one is given up for them. Fails with
    /// EINPROGRESS until that is done, and with EAGAIN if it has found more damage.
    async fn verify_sources(&self, transaction: &Transaction) -> Result<()> {
        let gfid = transaction.gfid();
        let sources = transaction.require_readable().await?;
        let verify = async |brick: usize| self.brick(brick).verify(gfid).await;
        let verdicts = join_all(sources.iter().map(&verify)).await;
        verdicts
            .into_iter()
            .try_for_each(|verdict| verdict.map_err(|errno| errno.replace(Errno::IO, Errno::AGAIN)))?;
        // Once the fragment is discarded, only this mark leads a healer back to it.
        self.mark_for_new_copy(gfid, transaction.found(), false).await
    }

    pub(super) async fn heal_metadata(self: &Arc<Self>, gfid: Gfid) -> Result<()> {
        let mut transaction = self.join_unchanged(gfid).await?;
        let is_usable = transaction.good().len() >= self.data_bricks();
        if is_usable && transaction.reconcile_metadata().await? {
            drop(transaction);
            transaction = self.join_unchanged(gfid).await?;
        }
        let found = transaction.found();
        let sinks = found.present().difference(found.sources(METADATA));
        if sinks.is_empty() {
            return Ok(());
        }
        let sources = transaction.metadata_copies(found.sources(METADATA)).await;
        let wanted = self.prevailing(&sources)?;
        for (source, (own, _)) in &sources {
            if !is_usable && *own != wanted.0 {
                transaction.copy_metadata(*source, own, wanted).await?;
            }
        }
        for (sink, (own, _)) in transaction.metadata_copies(sinks).await {
            let Some((_, fragment)) = found.fragments(BrickSet::one(sink)).next() else { continue };
            // A stored zero would pass for the start of an interrupted version step.
            let own_data = fragment.version[DATA];
            let is_stale = !found.sources(DATA).contains(sink) && own_data == 0;
            let data = if is_stale { version::outdated(found.version()[DATA], sink) } else { own_data };
            transaction.copy_metadata(sink, &own, wanted).await?;
            transaction.store_version(sink, [data, found.version()[METADATA]]).await?;
        }
        drop(transaction);
        self.end_transaction(gfid).await;
        Ok(())
    }

    /// Makes `sinks`, whose contents equal the good bricks', good. Their metadata is healed under the same lock,
    /// because a client leaves out a brick that is good in only one respect, which makes it stale again.
    async fn promote_sinks(&self, transaction: &Transaction, sinks: BrickSet) -> Result<()> {
        if sinks.is_empty() {
            return Ok(());
        }
        let sources = transaction.metadata_copies(transaction.require_decodable()?).await;
        let wanted = self.prevailing(&sources)?;
        for (sink, (own, _)) in transaction.metadata_copies(sinks).await {
            transaction.copy_metadata(sink, &own, wanted).await?;
            transaction.store_version(sink, transaction.found().version()).await?;
        }
        Ok(())
    }

    /// Heals a symbolic link, FIFO, socket or device, which got its contents when it was created.
    async fn heal_special(self: &Arc<Self>, gfid: Gfid) -> Result<()> {
        let transaction = self.join_unchanged(gfid).await?;
        let sinks = transaction.found().present().difference(transaction.found().sources(DATA));
        self.promote_sinks(&transaction, sinks).await?;
        drop(transaction);
        self.end_transaction(gfid).await;
        Ok(())
    }
}

impl Transaction {
    async fn set_counters(&self, brick: usize, key: &str, numbers: &[u64]) -> Result<()> {
        let set = |target: &Target, number| target.set_xattr(number, key.as_bytes(), counters(numbers));
        self.heal_brick(brick, set).await
    }

    /// Gives a sink a version that clients will count on, and that must therefore survive a power cut.
    async fn store_version(&self, sink: usize, version: [u64; 2]) -> Result<()> {
        self.set_counters(sink, VERSION, &version).await?;
        self.heal_brick(sink, flush_version).await
    }
}

impl DisperseSet {
    /// Heals the names that lead to an inode, from the highest directory that some brick lacks downwards.
    pub(super) async fn heal_path(self: &Arc<Self>, gfid: Gfid) -> Result<()> {
        let mut names = Vec::new();
        let mut inode = gfid;
        let mut health = self.health(inode).await;
        while names.len() < DEPTH_MAX {
            let mut located: Vec<Dentry> = Vec::new();
            for holder in health.present().iter() {
                let entry = self.brick(holder).locate(inode, |(_, name)| is_parked(name)).await;
                located.extend(entry.filter(|entry| !located.contains(entry)));
            }
            let Some((parent, _)) = located.iter().min_by_key(|(_, name)| is_parked(name)) else { break };
            inode = *parent;
            // Proper names are healed before parked ones.
            located.sort_by_key(|(_, name)| !is_parked(name));
            names.extend(located);
            health = self.health(inode).await;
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
