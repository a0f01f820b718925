//! Runs each volume's meta-data jobs, one at a time and step by step.

use std::collections::VecDeque;

use block::Buffer;
use drbd_engine::event::{Event, IoFault, MetaBlock, MetaStep, Tag};
use drbd_format::activity_log::ring_block;
use drbd_format::meta::Layout;

use super::Driver;
use super::ports::{Area, Chunk, DiskOp, DiskToken, Ports};

/// A sequence of steps that update a volume's on-disk meta-data. Each step starts when all disk operations of
/// the previous one have completed.
#[derive(Debug)]
pub(super) struct MetaJob {
    volume: u16,
    steps: VecDeque<MetaStep>,
    outstanding: u32,
    failed: bool,
}

impl<P: Ports> Driver<P> {
    /// Queues a sequence of updates to a volume's on-disk meta-data. It starts at once, unless an earlier
    /// sequence for the same volume is unfinished.
    pub(super) fn queue_job(&mut self, tag: Tag, volume: u16, steps: Vec<MetaStep>) {
        let job = MetaJob { volume, steps: steps.into(), outstanding: 0, failed: false };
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
        let Some(layout) = self.layouts.get(&volume).copied() else {
            job.failed = true;
            return self.next_step(tag);
        };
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
                job.outstanding = blocks.len() as u32;
                for block in blocks {
                    let (offset, bytes) = encode_meta_block(&layout, block);
                    let data = Chunk::whole(bytes);
                    self.ports.submit_disk_op(
                        volume,
                        Area::Meta,
                        token,
                        DiskOp::Write { offset, data, fua: false },
                    );
                }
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

/// Encodes a meta-data block and returns it with its byte offset on the meta-data device.
fn encode_meta_block(layout: &Layout, block: MetaBlock) -> (u64, Buffer) {
    match block {
        MetaBlock::SuperBlock(superblock) => (layout.md_offset_bytes, Buffer::copy_of(&superblock.encode())),
        MetaBlock::ActivityLog(transaction) => {
            let block = ring_block(transaction.number, layout.al_stripes, layout.al_stripe_size_4k);
            (layout.al_offset_bytes + block * 4096, Buffer::copy_of(&transaction.encode()))
        }
        MetaBlock::BitmapPage { page, bytes } => {
            let offset = u64::from(page) * 4096;
            assert!(offset + 4096 <= layout.bm_bytes, "page {page} is outside the bitmap area");
            (layout.bm_offset_bytes + offset, Buffer::copy_of(&bytes[..]))
        }
    }
}
