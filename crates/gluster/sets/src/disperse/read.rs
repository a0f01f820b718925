//! Reads a file: fetches fragments, decodes them, and checks them against a spare one.

use std::ops::Range;
use std::sync::Arc;

use gluster_erasure::CHUNK_BYTES;
use gluster_format::Gfid;
use gluster_format::fop::{Read, ReadReply, Reply, Request, Seek, SeekOffset};
use gluster_format::iatt::Iatt;
use gluster_format::rpc::Caller;

use super::DisperseSet;
use super::answers::Answers;
use super::claims::CONTENTS;
use super::eager_lock::Access;
use super::stripes::{self, Findings};
use super::target::Target;
use super::transaction::Transaction;
use crate::brick_set::BrickSet;
use crate::errno::ensure;
use crate::inode::Fds;
use crate::{Errno, Inode, ReadBytes, Result};

/// The largest READ, as on a brick.
const READ_BYTES_MAX: u32 = 4 << 20;

/// Some bricks' replies to a READ of the same stripes.
pub struct Fetched {
    answers: Answers,
    length: usize,
}

impl Fetched {
    /// The fragments that have arrived whole.
    pub fn fragments(&self) -> Vec<(usize, &[u8])> {
        let whole = self.answers.iter().filter_map(|(brick, answer)| {
            let (reply, bytes): (ReadReply<'_>, &[u8]) = answer.ok()?.decode().ok()?;
            if reply.size as usize != self.length {
                return None;
            }
            Some((brick, bytes.get(..self.length)?))
        });
        whole.collect()
    }

    /// The bricks of [`Self::fragments`], if they are at least `needed`.
    pub fn require(&self, needed: usize) -> Result<BrickSet> {
        let bricks: BrickSet = self.fragments().iter().map(|(brick, _)| *brick).collect();
        (bricks.len() >= needed).then_some(bricks).ok_or_else(|| self.answers.error(needed))
    }
}

impl DisperseSet {
    /// Converts a brick's attributes of a regular file to those of the file with this `size`.
    pub(super) fn file_attributes(&self, of_fragment: Iatt, size: u64) -> Iatt {
        Iatt { size, blocks: of_fragment.blocks.saturating_mul(self.data_bricks() as u64), ..of_fragment }
    }

    /// The bricks of `among` in the order in which `read-policy` prefers them.
    pub(super) fn read_order(&self, gfid: &Gfid, among: BrickSet) -> Vec<usize> {
        let turn: u64 =
            if self.options.reads_round_robin { self.transport.new_lock_owner() } else { gfid[15].into() };
        let mut order: Vec<usize> = among.iter().collect();
        order.rotate_left((turn % among.len().max(1) as u64) as usize);
        order
    }
}

impl Transaction {
    pub(super) async fn fetch_fragments(
        &self,
        target: &Target,
        caller: &Caller<'_>,
        bricks: BrickSet,
        stripes: &Range<u64>,
    ) -> Fetched {
        let offset = stripes.start * CHUNK_BYTES as u64;
        let length = (stripes.end - stripes.start) as usize * CHUNK_BYTES;
        let request = |brick: usize| {
            let gfid = target.gfid();
            let fd = target.fd(self.set().numbers[brick]);
            Request::Read(Read { gfid, fd, offset, size: length as u32, ..Read::default() })
        };
        let answers = self.set().send(self.connected(), bricks, caller, request).await;
        Fetched { answers, length }
    }

    /// Appends whole stripes of a file to `data`. Returns a brick's attributes, and what the spare fragments
    /// showed. Torn stripes that were not known before are among the findings, and not an error.
    async fn decode_stripes(
        &self,
        target: &Target,
        caller: &Caller<'_>,
        stripes: &Range<u64>,
        data: &mut Vec<u8>,
    ) -> Result<(Iatt, Findings)> {
        let allowed = self.set().options.read_mask.unwrap_or_else(|| self.set().all());
        let good = self.require_decodable()?.intersection(allowed);
        if good.len() < self.set().data_bricks() || !self.contents().is_readable(stripes) {
            return Err(Errno::IO);
        }
        let order = self.set().read_order(&self.gfid(), good);
        let first: BrickSet = order.into_iter().take(self.set().data_bricks() + 1).collect();
        let start = data.len();
        let mut untried = good.difference(first);
        let mut fetched = self.fetch_fragments(target, caller, first, stripes).await;
        loop {
            if untried.is_empty() || fetched.require(self.set().data_bricks() + 1).is_ok() {
                fetched.require(self.set().data_bricks())?;
                data.truncate(start);
                let is_clean = self.found().is_clean();
                let mut findings = stripes::decode(self.set().code(), &fetched.fragments(), is_clean, data);
                if untried.is_empty() || findings == Findings::default() {
                    if !findings.torn.is_empty() {
                        Box::pin(self.ask_spare_witnesses(stripes.start, &mut findings, &mut data[start..]))
                            .await;
                    }
                    let mut replies: Vec<(usize, ReadReply<'_>)> = fetched.answers.decoded();
                    return Ok((replies.swap_remove(0).1.attributes, findings));
                }
            }
            let more = self.fetch_fragments(target, caller, std::mem::take(&mut untried), stripes).await;
            fetched.answers.extend(more.answers);
        }
    }

    /// Reads one stripe that is about to be changed in part.
    pub(super) async fn read_stripe(&self, target: &Target, stripe: u64) -> Result<Vec<u8>> {
        if let Some((_, data)) = self.contents().tail.take_if(|(cached, _)| *cached == stripe) {
            return Ok(data);
        }
        let stripes = stripe..stripe + 1;
        let mut data = Vec::new();
        let (_, findings) = self.decode_stripes(target, &Caller::default(), &stripes, &mut data).await?;
        if findings != Findings::default() {
            Box::pin(self.repair_stripes(&stripes, BrickSet::NONE)).await?;
        }
        if findings.torn.is_empty() { Ok(data) } else { Err(Errno::IO) }
    }

    /// The first stripe at or after `stripe` that is data, or a hole if `finds_hole`. A stripe is a hole only if
    /// it is one on all good bricks.
    pub(super) async fn seek_stripe(&self, stripe: u64, finds_hole: bool) -> Result<u64> {
        let gfid = self.gfid();
        let offset = stripe * CHUNK_BYTES as u64;
        let request = |target: &Target, number: usize| {
            let fd = target.fd(number);
            let what = finds_hole.into();
            Request::Seek(Seek { gfid, fd, offset, what, ..Seek::default() })
        };
        let answers = self.send_own(self.require_decodable()?, request).await;
        if answers.succeeded().union(answers.failed_with(Errno::NXIO)).len() < self.set().data_bricks() {
            return Err(answers.error(self.set().data_bricks()));
        }
        let offsets =
            answers.decoded::<Reply<'_, SeekOffset>>().into_iter().map(|(_, reply)| reply.body.offset);
        let found = match finds_hole {
            true => offsets.max().map(|offset| offset.div_ceil(CHUNK_BYTES as u64)),
            false => offsets.min().map(|offset| offset / CHUNK_BYTES as u64),
        };
        Ok(found.map_or(u64::MAX, |found| found.max(stripe)))
    }
}

impl DisperseSet {
    pub async fn read(
        self: &Arc<Self>,
        caller: &Caller<'_>,
        (inode, fds): (&Inode, &Fds),
        offset: u64,
        size: u32,
    ) -> Result<(ReadBytes, Iatt)> {
        self.until_steady(|| self.read_range(caller, (inode.gfid, fds[0]), offset, size)).await
    }

    pub(super) async fn read_range(
        self: &Arc<Self>,
        caller: &Caller<'_>,
        (gfid, fd): (Gfid, i64),
        offset: u64,
        length: u32,
    ) -> Result<(ReadBytes, Iatt)> {
        self.require_connection()?;
        let target = self.target_of(gfid, fd)?;
        let wanted_end = offset.saturating_add(length.clamp(1, READ_BYTES_MAX).into());
        let transaction = self.join(gfid, self.stripes_of(offset..wanted_end), Access::Read).await?;
        let good = transaction.require_readable().await?;
        let size = transaction.size();
        if offset >= size || length == 0 {
            let (_, fragment) = transaction.found().fragments(good).next().ok_or(Errno::IO)?;
            return Ok((ReadBytes::new(Vec::new()), self.file_attributes(fragment.attributes.clone(), size)));
        }
        let end = wanted_end.min(size);
        let stripes = self.stripes_of(offset..end);
        let mut data = Vec::new();
        let (attributes, findings) = transaction.decode_stripes(&target, caller, &stripes, &mut data).await?;
        drop(transaction);
        if findings != Findings::default() {
            // If the repair fails, the next read finds the same.
            let _ = Box::pin(self.repair_after_read(gfid, stripes)).await;
        }
        ensure(findings.torn.is_empty(), Errno::IO)?;
        let bytes = ReadBytes::within(data, (offset % self.stripe_bytes()) as usize, (end - offset) as usize);
        Ok((bytes, self.file_attributes(attributes, size)))
    }

    async fn repair_after_read(self: &Arc<Self>, gfid: Gfid, stripes: Range<u64>) -> Result<()> {
        let transaction = self.join(gfid, stripes.clone(), Access::Write).await?;
        transaction.repair_stripes(&stripes, BrickSet::NONE).await.map(drop)
    }

    /// The bricks are asked as root, through any open file.
    pub async fn seek(
        self: &Arc<Self>,
        _: &Caller<'_>,
        (inode, _): (&Inode, &Fds),
        offset: u64,
        finds_hole: bool,
    ) -> Result<u64> {
        self.until_steady(|| self.find_offset(inode.gfid, offset, finds_hole)).await
    }

    /// The first offset of data at or after `start`, or of a hole if `finds_hole`.
    pub(super) async fn find_offset(
        self: &Arc<Self>,
        gfid: Gfid,
        start: u64,
        finds_hole: bool,
    ) -> Result<u64> {
        self.require_connection()?;
        let transaction = self.join(gfid, CONTENTS, Access::Read).await?;
        transaction.require_readable().await?;
        let size = transaction.size();
        ensure(start < size, Errno::NXIO)?;
        let stripe = transaction.seek_stripe(start / self.stripe_bytes(), finds_hole).await?;
        match stripe.saturating_mul(self.stripe_bytes()).clamp(start, size) {
            offset if offset == size && !finds_hole => Err(Errno::NXIO),
            offset => Ok(offset),
        }
    }
}
