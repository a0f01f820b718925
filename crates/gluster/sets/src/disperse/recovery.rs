//! Finishes or undoes what an interrupted transaction has left on some bricks only.

use gluster_erasure::CHUNK_BYTES;
use gluster_format::dict::Dict;
use gluster_format::rpc::Caller;

use super::fragment::{DATA, DIRTY, Fragment, METADATA, SIZE, VERSION, counters};
use super::health::Health;
use super::journal::Extent;
use super::read::Fetched;
use super::repair::Verdict;
use super::target::Target;
use super::transaction::Transaction;
use super::transaction::{Change, flushed};
use super::{stripes, version};
use crate::brick_set::BrickSet;
use crate::{Errno, Result};

impl Transaction {
    /// Does one step of recovery. Returns true if the transaction can be used as it is, and false if it has
    /// changed the bricks and must be replaced.
    pub(super) async fn recover(&self) -> Result<bool> {
        if !self.found().behind().is_empty() {
            return self.catch_up().await.map(|()| false);
        }
        // Operations then fail with the right error, and a healer can still repair the metadata.
        let Ok(good) = self.require_decodable() else { return Ok(true) };
        if !self.found().unbacked().is_empty() {
            return self.tear_unbacked().await.map(|()| false);
        }
        let journal = self.contents().journal.clone();
        let mut verdicts: Vec<(Verdict, Fetched, bool)> = Vec::new();
        for extent in journal.extents() {
            let stripes = self.within_file(&extent.stripes);
            if !stripes.is_empty() {
                let fetched = self.fetch_own(good, &stripes).await;
                fetched.require(self.set().data_bricks())?;
                let (verdict, is_new) =
                    self.judge_interrupted_write(self.found(), extent, &fetched.fragments());
                verdicts.push((verdict, fetched, is_new));
            }
        }
        let is_waiting = !journal.members().intersection(self.found().unreachable()).is_empty();
        if is_waiting && verdicts.iter().any(|(verdict, ..)| !verdict.torn.is_empty()) {
            self.contents().undecided = journal.extents().iter().map(|it| it.stripes.clone()).collect();
            return Ok(true);
        }
        // A healer cannot know what the write has done to its sinks.
        self.drop_bricks(self.found().healing());
        self.begin_recovery();
        self.prepare(Change::Data).await?;
        for (verdict, fetched, is_new) in &mut verdicts {
            let count = verdict.data.len() as u64 / self.set().stripe_bytes();
            let stripes = verdict.first..verdict.first + count;
            if !*is_new {
                // A torn stripe has no old data. Fragments rebuilt from the others would make garbage look whole.
                verdict.torn.extend(self.contents().journal.torn_within(&stripes));
                verdict.torn.sort_by_key(|torn| torn.start);
            }
            let present = fetched.fragments();
            let bricks = fetched.require(0)?;
            let (rewritten, _) = self.rewrite_fragments(verdict, &present, bricks).await;
            self.confirm(Change::Data, rewritten).await?;
            if *is_new {
                self.contents().journal.remove_torn(&stripes);
            }
            self.record_torn(verdict).await;
        }
        let mut contents = self.contents();
        journal.extents().iter().for_each(|extent| contents.journal.finish(extent.serial));
        contents.needs_flush = true;
        Ok(false)
    }

    /// Records the stripes that too few fragments reach as torn, so that the rest of the file can be used. Nothing
    /// is left of those that no fragment reaches, so they are cut off first.
    async fn tear_unbacked(&self) -> Result<()> {
        let stripes = self.found().unbacked().clone();
        let size = self.size();
        let start = stripes.start * self.set().stripe_bytes();
        let what = format!("too few fragments reach bytes {start} to {}", size - 1);
        self.set().report(self.gfid(), self.good(), &what).await;
        self.begin_recovery();
        self.prepare(Change::Data).await?;
        let lengths = self.found().fragments(self.set().all()).map(|(_, it)| it.attributes.size);
        let reached = lengths.max().unwrap_or_default().div_ceil(CHUNK_BYTES as u64);
        if reached < stripes.end {
            return self.store_size(reached * self.set().stripe_bytes()).await;
        }
        self.contents().journal.add_torn(stripes);
        self.store_journal().await?;
        let target = self.set().writable_target(self.gfid());
        self.set_lengths(&target, &Caller::default(), size).await.map(drop)
    }

    /// Copies the metadata to the sources that the latest version has left out, before they get that version.
    async fn spread_latest_metadata(&self) -> Result<()> {
        let found = self.found();
        let bricks = self.set().numbers.len();
        let latest = found.version()[METADATA];
        let current = found.select(|it| it.version[METADATA] == latest);
        let Some(members) = version::members(bricks, latest) else { return Ok(()) };
        // The first step is not flushed, so a power cut may have undone it together with later changes.
        let is_member = |(brick, it): &(usize, &Fragment)| {
            members.contains(*brick)
                && it.version[METADATA] != 0
                && !version::is_of_empty_copy(bricks, it.version[METADATA], *brick)
        };
        let behind = found.fragments(found.sources(METADATA).difference(current));
        let stale: BrickSet = behind.filter(|it| !is_member(it)).map(|(brick, _)| brick).collect();
        if stale.is_empty() {
            return Ok(());
        }
        let (_, wanted) = self.metadata_copies(current).await.pop().ok_or(Errno::NOTCONN)?;
        for brick in stale.iter() {
            let (_, (own, _)) =
                self.metadata_copies(BrickSet::one(brick)).await.pop().ok_or(Errno::NOTCONN)?;
            if own != wanted.0 {
                self.copy_metadata(brick, &own, &wanted).await?;
            }
        }
        Ok(())
    }

    /// Gives the bricks that are behind the version and size of the others.
    async fn catch_up(&self) -> Result<()> {
        Box::pin(self.spread_latest_metadata()).await?;
        let found = self.found();
        for (brick, fragment) in found.fragments(found.behind()) {
            let difference = |counter: usize, wanted: u64, own: u64| {
                if found.sources(counter).contains(brick) { wanted.wrapping_sub(own) } else { 0 }
            };
            let steps = [DATA, METADATA].map(|at| difference(at, found.version()[at], fragment.version[at]));
            let growth = difference(DATA, found.size(), fragment.size);
            // The brick may be behind in more than its version, so a healer has to compare it with the others.
            let dirty = [steps[DATA] | growth, steps[METADATA]].map(|it| (it != 0).into());
            let values: Dict<'_> = Dict::from_iter([
                (DIRTY.as_bytes(), counters(&dirty)),
                (SIZE.as_bytes(), counters(&[growth])),
                (VERSION.as_bytes(), counters(&steps)),
            ]);
            let request = |target: &Target, number: usize| target.add(number, values.clone(), flushed());
            self.send_own(BrickSet::one(brick), request).await.require(1)?;
        }
        Ok(())
    }

    /// Decides what the stripes of an interrupted write are to hold, and whether that is the new data.
    fn judge_interrupted_write(
        &self,
        found: &Health,
        extent: &Extent,
        fragments: &[(usize, &[u8])],
    ) -> (Verdict, bool) {
        let sums: Vec<(usize, u32)> =
            fragments.iter().map(|(brick, it)| (*brick, crc32c::crc32c(it))).collect();
        let matching = |wanted: &[u32]| -> BrickSet {
            sums.iter().filter(|(brick, sum)| wanted[*brick] == *sum).map(|(brick, _)| *brick).collect()
        };
        let all: BrickSet = fragments.iter().map(|(brick, _)| *brick).collect();
        let new = matching(&extent.new);
        let unreached = found.select(|it| it.journal.as_ref().is_none_or(|it| it.serial() < extent.serial));
        let old = extent.old.as_deref().map_or(unreached.intersection(all).difference(new), matching);
        // Fragments of unknown age count only if a spare one confirms them.
        let choices: [(BrickSet, usize); 4] = [(new, 0), (old, 0), (all.difference(new), 1), (all, 1)];
        let witnesses =
            choices.into_iter().find(|(bricks, spare)| bricks.len() >= self.set().data_bricks() + spare);
        let mut verdict = Verdict { first: extent.stripes.start, data: Vec::new(), torn: Vec::new() };
        let length = fragments[0].1.len();
        let first = all.iter().next().unwrap_or_default();
        let is_discard =
            fragments.iter().any(|(brick, it)| new.contains(*brick) && it.iter().all(|byte| *byte == 0))
                && all.iter().all(|brick| extent.new[brick] == extent.new[first]);
        match witnesses {
            Some((bricks, _)) if !is_discard => {
                verdict.torn = stripes::decode_from(self.set().code(), fragments, bricks, &mut verdict.data);
            }
            _ => {
                verdict.data.resize(length * self.set().data_bricks(), 0);
                verdict.torn.extend((!is_discard).then_some(0..(length / CHUNK_BYTES) as u64));
            }
        }
        (verdict, is_discard || new.len() >= self.set().data_bricks())
    }
}
