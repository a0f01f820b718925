//! Rewrites the fragments of stripes that the other bricks prove wrong, and records the stripes that are torn.

use std::ops::Range;

use futures_util::future::join_all;
use gluster_erasure::CHUNK_BYTES;
use gluster_format::fop::{Reply, Request, Write};

use super::read::Fetched;
use super::stripes::{self, Findings, Fragments};
use super::transaction::Change;
use super::transaction::Transaction;
use crate::Result;
use crate::brick_set::BrickSet;
use crate::healer_client::healer_caller;

/// Chunks that need no write are rewritten anyway if fewer than this many lie between two that do. A hole that
/// small would save no block.
const GAP_CHUNKS: usize = 8;

/// The data that some consecutive stripes should have.
pub struct Verdict {
    pub first: u64,
    pub data: Vec<u8>,
    /// The stripes whose data is unknown, counted from `first`.
    pub torn: Vec<Range<u64>>,
}

pub struct Repaired {
    /// The sinks that have received all their data.
    pub sinks: BrickSet,
    pub copied_bytes: u64,
}

impl Verdict {
    pub fn torn_stripes(&self) -> impl Iterator<Item = Range<u64>> {
        self.torn.iter().map(|torn| self.first + torn.start..self.first + torn.end)
    }

    /// The ranges of chunks to write so that a fragment changes from `present` to `wanted`. A missing fragment
    /// is a hole.
    fn differences(&self, wanted: &[u8], present: Option<&[u8]>) -> Vec<Range<usize>> {
        let is_torn = |chunk: usize| self.torn.iter().any(|torn| torn.contains(&(chunk as u64)));
        let mut runs: Vec<Range<usize>> = Vec::new();
        for (chunk, bytes) in wanted.chunks(CHUNK_BYTES).enumerate().filter(|(chunk, _)| !is_torn(*chunk)) {
            if bytes == present.map_or(&[0; CHUNK_BYTES][..], |it| &it[chunk * CHUNK_BYTES..][..CHUNK_BYTES])
            {
                continue;
            }
            match runs.last_mut().filter(|run| chunk - run.end < GAP_CHUNKS && !(run.end..chunk).any(is_torn))
            {
                Some(run) => run.end = chunk + 1,
                None => runs.push(chunk..chunk + 1),
            }
        }
        runs
    }
}

impl Transaction {
    /// Writes part of a fragment, from chunk `first` on. Returns whether the brick has taken all of it.
    async fn write_chunks(&self, brick: usize, first: u64, bytes: &[u8]) -> bool {
        let target = self.set().writable_target(self.gfid());
        let gfid = target.gfid();
        let fd = target.fd(self.set().numbers[brick]);
        let size = bytes.len() as u32;
        let request = |_| {
            Request::Write(Write { gfid, fd, offset: first * CHUNK_BYTES as u64, size, ..Write::default() })
        };
        let connected = self.connected();
        let one = BrickSet::one(brick);
        let answers =
            self.set().send_with(connected, one, &healer_caller(), &[bytes.to_vec().into()], request).await;
        answers.decoded::<Reply<'_, ()>>().iter().any(|(_, reply)| reply.result as u32 == size)
    }

    /// Writes the fragments of `data`, from stripe `first` on, to `bricks`. Returns those that succeeded.
    pub(super) async fn rewrite_stripes(&self, first: u64, data: &[u8], bricks: BrickSet) -> BrickSet {
        let fragments = self.set().encode_for(bricks, data);
        let writes = bricks.iter().zip(&fragments).map(|(brick, it)| self.write_chunks(brick, first, it));
        let outcomes = bricks.iter().zip(join_all(writes).await);
        outcomes.filter(|(_, is_done)| *is_done).map(|(brick, _)| brick).collect()
    }

    /// Gives `changed` the stripes that `unchanged` have, except the torn ones, which would then look whole. Returns
    /// whether that has succeeded on all.
    pub(super) async fn restore_from(
        &self,
        unchanged: BrickSet,
        stripes: &Range<u64>,
        changed: BrickSet,
    ) -> bool {
        let is_whole = |stripe: &u64| !self.contents().journal.is_torn(&(*stripe..stripe + 1));
        for run in stripes::runs(stripes.clone().filter(is_whole)) {
            let fetched = self.fetch_own(unchanged, &run).await;
            let mut data: Vec<u8> = Vec::new();
            if fetched.require(self.set().data_bricks()).is_err()
                || !stripes::decode(self.set().code(), &fetched.fragments(), false, &mut data).torn.is_empty()
                || self.rewrite_stripes(run.start, &data, changed).await != changed
            {
                return false;
            }
        }
        true
    }

    /// Makes the fragments on `bricks` fit a verdict, given what they have at `present`. Returns the bricks that
    /// fit now, and the number of bytes written.
    pub(super) async fn rewrite_fragments(
        &self,
        verdict: &Verdict,
        present: &Fragments<'_>,
        bricks: BrickSet,
    ) -> (BrickSet, u64) {
        let wanted = self.set().encode_for(bricks, &verdict.data);
        let mut writes: Vec<(usize, u64, &[u8])> = Vec::new();
        for (brick, wanted) in bricks.iter().zip(&wanted) {
            let own = present.iter().find(|(other, _)| *other == brick).map(|(_, bytes)| *bytes);
            for run in verdict.differences(wanted, own) {
                let bytes = &wanted[run.start * CHUNK_BYTES..run.end * CHUNK_BYTES];
                writes.push((brick, verdict.first + run.start as u64, bytes));
            }
        }
        let mut pending = Vec::new();
        for &(brick, first, bytes) in &writes {
            pending.push(self.write_chunks(brick, first, bytes));
        }
        let outcomes = join_all(pending).await;
        let failed: BrickSet =
            writes.iter().zip(outcomes).filter(|(_, is_done)| !is_done).map(|(it, _)| it.0).collect();
        (bricks.difference(failed), writes.iter().map(|(_, _, bytes)| bytes.len() as u64).sum())
    }

    /// Adds the torn stripes of a verdict to the transaction's journal, and logs the new ones.
    pub(super) async fn record_torn(&self, verdict: &Verdict) {
        let torn: Vec<Range<u64>> = verdict.torn_stripes().collect();
        let is_new = torn.iter().any(|torn| !self.contents().journal.is_torn(torn));
        torn.iter().for_each(|torn| self.contents().journal.add_torn(torn.clone()));
        if let (true, Some(first), Some(last)) = (is_new, torn.first(), torn.last()) {
            let start = first.start * self.set().stripe_bytes();
            let end = last.end * self.set().stripe_bytes();
            let what = format!("the fragments of bytes {start} to {} contradict each other", end - 1);
            self.set().report(self.gfid(), self.good(), &what).await;
        }
    }

    /// Checks stripes on all good bricks, repairs those that are outvoted, and copies the stripes to `sinks`,
    /// where they are holes. The caller has claimed the stripes for writing.
    pub(super) async fn repair_stripes(&self, stripes: &Range<u64>, sinks: BrickSet) -> Result<Repaired> {
        let set = self.set();
        let transaction = self;
        let good = transaction.require_decodable()?;
        let stripes = transaction.within_file(stripes);
        if stripes.is_empty() {
            return Ok(Repaired { sinks, copied_bytes: 0 });
        }
        let fetched = transaction.fetch_own(good, &stripes).await;
        let read = fetched.require(set.data_bricks())?;
        let fragments = fetched.fragments();
        let mut data = Vec::new();
        let mut findings = stripes::decode(set.code(), &fragments, transaction.found().is_clean(), &mut data);
        Box::pin(transaction.ask_spare_witnesses(stripes.start, &mut findings, &mut data)).await;
        let Findings { wrong, mut torn } = findings;
        let known = transaction.contents().journal.torn_within(&stripes);
        if read.len() == set.data_bricks() {
            // Without a spare fragment, any stripe seems to be whole.
            torn.clone_from(&known);
        }
        // Healing leaves holes for a torn stripe, so zeros on all bricks do not show that it was overwritten.
        let bytes_of =
            |stripe: u64| &data[(stripe * set.stripe_bytes()) as usize..][..set.stripe_bytes() as usize];
        let is_torn = |stripe: &u64| {
            let contains = |ranges: &[Range<u64>]| ranges.iter().any(|it| it.contains(stripe));
            contains(&torn) || contains(&known) && bytes_of(*stripe).iter().all(|byte| *byte == 0)
        };
        let torn = stripes::runs((0..stripes.end - stripes.start).filter(is_torn));
        let verdict = Verdict { first: stripes.start, data, torn };
        if !wrong.is_empty() || verdict.torn != known || read != good {
            transaction.prepare_repair(Change::Data).await?;
            transaction.contents().journal.remove_torn(&stripes);
            self.record_torn(&verdict).await;
            let (rewritten, _) = self.rewrite_fragments(&verdict, &fragments, wrong).await;
            transaction.contents().needs_flush = true;
            let done = read.difference(wrong).union(rewritten).union(transaction.found().healing());
            transaction.confirm_repair(Change::Data, done).await?;
            transaction.store_journal().await?;
        }
        if !wrong.is_empty() {
            let bricks: Vec<usize> = wrong.iter().collect();
            let what = format!("the other bricks have outvoted the fragments on bricks {bricks:?}");
            set.report(transaction.gfid(), read, &what).await;
        }
        let (sinks, copied_bytes) = self.rewrite_fragments(&verdict, &[], sinks).await;
        Ok(Repaired { sinks, copied_bytes })
    }

    pub(super) async fn fetch_own(&self, bricks: BrickSet, stripes: &Range<u64>) -> Fetched {
        self.fetch_fragments(&self.set().target(self.gfid()), &healer_caller(), bricks, stripes).await
    }

    /// Decodes the torn stripes of `data`, which starts at stripe `first`, again with the chunks of bricks that are
    /// not good but current. Updates `data` and `findings` for each stripe that a spare chunk then confirms.
    pub(super) async fn ask_spare_witnesses(&self, first: u64, findings: &mut Findings, data: &mut [u8]) {
        let mut torn: Vec<u64> = Vec::new();
        for at in findings.torn.clone().into_iter().flatten() {
            match self.decode_with_spare_witnesses(first + at).await {
                Some((bytes, wrong)) => {
                    data[at as usize * bytes.len()..][..bytes.len()].copy_from_slice(&bytes);
                    findings.wrong = findings.wrong.union(wrong);
                }
                None => torn.push(at),
            }
        }
        findings.torn = stripes::runs(torn);
    }

    /// The data of `stripe`, and the good bricks whose chunks are outvoted.
    async fn decode_with_spare_witnesses(&self, stripe: u64) -> Option<(Vec<u8>, BrickSet)> {
        let good = self.good();
        let spare = self.found().spare_witnesses(stripe);
        if spare.is_empty() {
            return None;
        }
        let fetched = self.fetch_own(good.union(spare), &(stripe..stripe + 1)).await;
        fetched.require(good.union(spare).len().max(self.set().data_bricks() + 1)).ok()?;
        let mut data: Vec<u8> = Vec::new();
        let findings = stripes::decode(self.set().code(), &fetched.fragments(), false, &mut data);
        findings.torn.is_empty().then(|| (data, findings.wrong.intersection(good)))
    }
}
