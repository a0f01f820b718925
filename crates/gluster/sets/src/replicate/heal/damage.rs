//! Turns damaged copies into empty sinks, which data heal then fills.
//!
//! *Invariant:* a damaged copy is discarded only after a copy with every acknowledged change has been compared with its
//! signature, and after all bricks have recorded that the discarded one lacks everything.

use gluster_format::bitrot;

use super::{BrickCopy, DataHeal, blamed};
use crate::brick_set::BrickSet;
use crate::inode::FILE;
use crate::lock_ranges::METADATA_START;
use crate::replicate::TransactionType;
use crate::{Errno, Result};

impl DataHeal<'_> {
    /// Returns the copies as they are afterwards. Fails with EBADMSG if there is no good copy, and with EINPROGRESS
    /// while a brick is comparing one with its signature.
    pub(super) async fn discard_damaged(self) -> Result<Vec<BrickCopy>> {
        let job = self.job;
        let mut copies = job.inspect().await?;
        if self.candidates(&copies).is_empty() {
            copies = job.with_lock(job.range_lock(0, 0), Box::pin(self.acquit_equal_copy())).await?;
        }
        let source = self.verified_source(&copies).await?;
        // The empty copy will be blamed for its metadata too, so another must have good metadata.
        if !blamed(&copies, TransactionType::Metadata).is_empty() {
            job.metadata().heal().await?;
        }
        let heal_lock = self.set.contend_for_lock(job.members, job.healers_lock()).await?;
        let discard = job.with_lock(job.range_lock(METADATA_START, 0), Box::pin(self.discard_locked(source)));
        let discarded = job.with_lock(job.range_lock(0, 0), discard).await;
        self.set.unlock(heal_lock);
        discarded
    }

    /// The intact copies that no brick blames for data.
    fn candidates(self, copies: &[BrickCopy]) -> BrickSet {
        let current = self.job.members.difference(blamed(copies, TransactionType::Data));
        current.intersection(self.set.data_bricks()).filter(|at| !copies[*at].is_damaged)
    }

    /// A write that only the damaged copy could have taken has failed, but its client may have left the others blamed.
    /// A copy with the same signature as an unblamed one lacks nothing. Returns the copies as they are afterwards.
    async fn acquit_equal_copy(self) -> Result<Vec<BrickCopy>> {
        const DATA: TransactionType = TransactionType::Data;
        let job = self.job;
        let copies = self.job.inspect().await?;
        let digest = async |at: usize| self.set.brick(at).xattr(job.gfid, bitrot::SIGNED_DIGEST).await.ok();
        let stored = job.members.intersection(self.set.data_bricks());
        let accused = blamed(&copies, DATA);
        let Some(current) = stored.difference(accused).iter().next() else { return Ok(copies) };
        let Some(wanted) = digest(current).await else { return Ok(copies) };
        for other in stored.intersection(accused).filter(|at| !copies[*at].is_damaged).iter() {
            if digest(other).await.as_ref() != Some(&wanted) {
                continue;
            }
            for accuser in job.members.filter(|by| copies[*by].blames(other, DATA)).iter() {
                let count = copies[accuser].pending(other)[DATA as usize];
                job.check_connections()?;
                self.set
                    .add_blame(accuser, job.gfid, &[DATA], count.wrapping_neg(), BrickSet::one(other))
                    .await?;
            }
        }
        job.inspect().await
    }

    /// Checks all candidates, because data heal may choose any of them. One that turns out to be damaged is discarded
    /// with the others.
    async fn verified_source(self, copies: &[BrickCopy]) -> Result<usize> {
        let mut source = None;
        let mut is_waiting = false;
        for candidate in self.candidates(copies).iter() {
            match self.set.brick(candidate).verify(self.job.gfid).await {
                Ok(()) => source = source.or(Some(candidate)),
                Err(Errno::INPROGRESS) => is_waiting = true,
                Err(Errno::IO) => {}
                Err(errno) => return Err(errno),
            }
        }
        if is_waiting { Err(Errno::INPROGRESS) } else { source.ok_or(Errno::BADMSG) }
    }

    async fn discard_locked(self, source: usize) -> Result<Vec<BrickCopy>> {
        let job = self.job;
        let copies = self.job.inspect().await?;
        if !self.candidates(&copies).contains(source)
            || blamed(&copies, TransactionType::Metadata).contains(source)
        {
            return Err(Errno::AGAIN);
        }
        let damaged = job.members.filter(|at| copies[*at].is_damaged);
        // The damaged bricks come last, so that a brick never blames only itself.
        for accuser in job.members.difference(damaged).iter().chain(damaged.iter()) {
            for counter in self.set.transaction_types(FILE) {
                let unblamed = damaged.filter(|sink| !copies[accuser].blames(*sink, *counter));
                job.check_connections()?;
                self.set.add_blame(accuser, job.gfid, &[*counter], 1, unblamed).await?;
            }
        }
        for sink in damaged.iter() {
            job.check_connections()?;
            self.set.brick(sink).discard_damaged(job.gfid, Some(&self.set.bricks[sink].pending_key)).await?;
        }
        job.inspect().await
    }
}
