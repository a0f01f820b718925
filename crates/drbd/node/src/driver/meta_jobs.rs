//! Runs each volume's meta-data jobs, one at a time and step by step.

use std::collections::VecDeque;

use block::Buffer;
use drbd_engine::event::{Event, IoFault, MetaBlock, MetaStep, Tag};
use drbd_format::activity_log::ring_block;
use drbd_format::meta::Layout;

use super::Driver;
use super::ports::{Area, Chunk, DiskOp, DiskToken, Ports};

const BLOCK_BYTES: usize = 4096;

/// Adjacent bitmap pages are merged into writes of up to this many.
const PAGES_PER_WRITE_MAX: usize = 64;

/// Limits a job's buffers, because one step may write the whole bitmap.
const WRITES_IN_FLIGHT_MAX: u32 = 16;

/// A sequence of steps that update a volume's on-disk meta-data. Each step starts when all disk operations of
/// the previous one have completed.
#[derive(Debug)]
pub(super) struct MetaJob {
    volume: u16,
    steps: VecDeque<MetaStep>,
    /// The blocks of the current step that are not submitted yet.
    blocks: VecDeque<MetaBlock>,
    outstanding: u32,
    failed: bool,
}

impl<P: Ports> Driver<P> {
    /// Queues a sequence of updates to a volume's on-disk meta-data. It starts at once, unless an earlier
    /// sequence for the same volume is unfinished.
    pub(super) fn queue_job(&mut self, tag: Tag, volume: u16, steps: Vec<MetaStep>) {
        let job =
            MetaJob { volume, steps: steps.into(), blocks: VecDeque::new(), outstanding: 0, failed: false };
        self.jobs.insert(tag, job);
        let order = self.job_order.entry(volume).or_default();
        order.push_back(tag);
        if order.len() == 1 {
            self.next_step(tag);
        }
    }

    pub(super) fn step_done(&mut self, tag: Tag, succeeded: bool) {
        let Some(job) = self.jobs.get_mut(&tag) else { return };
        job.outstanding -= 1;
        job.failed |= !succeeded;
        self.continue_step(tag);
    }

    /// Submits more blocks of the current step, or starts the next step if all are written.
    fn continue_step(&mut self, tag: Tag) {
        let Some(job) = self.jobs.get_mut(&tag) else { return };
        while !job.failed
            && job.outstanding < WRITES_IN_FLIGHT_MAX
            && let Some((offset, bytes)) = take_write(&self.layouts[&job.volume], &mut job.blocks)
        {
            job.outstanding += 1;
            let write = DiskOp::Write { offset, data: Chunk::whole(bytes), fua: false };
            self.ports.submit_disk_op(job.volume, Area::Meta, DiskToken::meta(tag), write);
        }
        if job.outstanding == 0 {
            self.next_step(tag);
        }
    }

    /// Starts the next step of a meta-data job. The job completes after its last step or its first failure.
    fn next_step(&mut self, tag: Tag) {
        let Some(job) = self.jobs.get_mut(&tag) else { return };
        let volume = job.volume;
        let step = if job.failed { None } else { job.steps.pop_front() };
        let Some(step) = step else {
            let outcome = if job.failed { Err(IoFault) } else { Ok(()) };
            self.jobs.remove(&tag);
            self.events.push_back(Event::IoDone { tag, outcome });
            let order = self.job_order.entry(volume).or_default();
            order.pop_front();
            if outcome.is_err() {
                // Later jobs depend on this one: the activity log must not be reset if bitmap bits were not
                // written.
                for later in order.iter() {
                    if let Some(job) = self.jobs.get_mut(later) {
                        job.failed = true;
                    }
                }
            }
            if let Some(&next) = order.front() {
                self.next_step(next);
            }
            return self.run();
        };
        if !self.layouts.contains_key(&volume) {
            job.failed = true;
            return self.next_step(tag);
        }
        let token = DiskToken::meta(tag);
        match step {
            // With external meta-data, the two devices are flushed in parallel.
            MetaStep::Flush => {
                job.outstanding = 2;
                self.ports.submit_disk_op(volume, Area::Data, token, DiskOp::Flush);
                self.ports.submit_disk_op(volume, Area::Meta, token, DiskOp::Flush);
            }
            MetaStep::Move(layout) => {
                self.layouts.insert(volume, layout);
                self.next_step(tag);
            }
            MetaStep::Write(blocks) => {
                job.blocks = blocks.into();
                self.continue_step(tag);
            }
        }
    }

    /// Fails the meta-data jobs of a detached disk, so that those of the next disk do not wait behind them.
    pub(super) fn fail_jobs(&mut self, volume: u16) {
        for tag in self.job_order.remove(&volume).unwrap_or_default() {
            self.jobs.remove(&tag);
            self.events.push_back(Event::IoDone { tag, outcome: Err(IoFault) });
        }
    }
}

/// Removes the blocks of one write from `blocks`. Returns its byte offset on the meta-data device, and its bytes.
fn take_write(layout: &Layout, blocks: &mut VecDeque<MetaBlock>) -> Option<(u64, Buffer)> {
    Some(match blocks.pop_front()? {
        MetaBlock::SuperBlock(superblock) => (layout.md_offset_bytes, Buffer::copy_of(&superblock.encode())),
        MetaBlock::ErasedSuperBlock { offset_bytes } => (offset_bytes, Buffer::copy_of(&[0; BLOCK_BYTES])),
        MetaBlock::ActivityLog(transaction) => {
            let block = ring_block(transaction.number, layout.al_stripes, layout.al_stripe_size_4k);
            (layout.al_offset_bytes + block * BLOCK_BYTES as u64, Buffer::copy_of(&transaction.encode()))
        }
        MetaBlock::BitmapPage { page: first, bits } => {
            let mut pages = vec![bits];
            while pages.len() < PAGES_PER_WRITE_MAX
                && let Some(MetaBlock::BitmapPage { page, bits }) = blocks.front()
                && *page == first + pages.len() as u32
            {
                pages.push(bits.clone());
                blocks.pop_front();
            }
            let mut bytes = Buffer::new(pages.len() * BLOCK_BYTES);
            bytes.as_chunks_mut().0.iter_mut().zip(&pages).for_each(|(into, page)| *into = page.bytes());
            let offset = u64::from(first) * BLOCK_BYTES as u64;
            assert!(
                offset + bytes.len() as u64 <= layout.bm_bytes,
                "the pages from {first} on exceed the bitmap area"
            );
            (layout.bm_offset_bytes + offset, bytes)
        }
    })
}

#[cfg(test)]
mod tests {
    use drbd_format::bitmap::Bitmap;
    use drbd_format::meta::{AlSize, DiskSizes, Placement};
    use units::SectorRange;

    use super::*;

    #[test]
    fn only_adjacent_pages_share_a_write() {
        let al = AlSize { stripes: 1, stripe_size_4k: 8 };
        let layout = Layout::of(Placement::Internal, DiskSizes::of_one(64 << 30), al).unwrap();
        let mut bitmap = Bitmap::of_device(layout.usable_sectors);
        for page in 0..100 {
            bitmap.set_range(SectorRange::new(page << 18, 8 + 8 * page));
        }
        let block = |page: u32| MetaBlock::BitmapPage { page, bits: bitmap.page(page.into()) };
        let mut blocks = (1..70).chain([71]).map(block).collect();
        for pages in [1..65, 65..70, 71..72] {
            let (offset, bytes) = take_write(&layout, &mut blocks).unwrap();
            assert_eq!(offset, layout.bm_offset_bytes + pages.start * 4096);
            assert!(pages.flat_map(|page| bitmap.page(page).bytes()).eq(bytes.iter().copied()));
        }
        assert!(blocks.is_empty());
    }
}
