//! A model of node 0's metadata on disk, and of the discards that a power cut could undo on either node.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use drbd_engine::event::{Action, MetaBlock, MetaStep, Tag};
use drbd_format::activity_log::EXTENT_SECTORS;
use drbd_format::bitmap::Bitmap;
use drbd_format::wire::Packet;
use units::SectorRange;

#[derive(Default)]
pub struct Durable {
    /// The metadata jobs that have not completed, in the order in which the driver runs them.
    jobs: VecDeque<(Tag, Vec<MetaStep>)>,
    slots: BTreeMap<u16, u32>,
    pages: BTreeMap<u32, [u8; 4096]>,
    /// The discards that run on node 0's disk.
    running: BTreeMap<Tag, SectorRange>,
    unflushed: Vec<SectorRange>,
    /// The discards that node 1 has not confirmed, by epoch.
    unconfirmed: VecDeque<Vec<SectorRange>>,
    pub flushes: usize,
}

impl Durable {
    pub fn issued(&mut self, n: usize, action: &Action) {
        match (n, action) {
            (0, Action::Meta { tag, steps, .. }) => self.jobs.push_back((*tag, steps.clone())),
            (0, Action::WriteZeroes { tag, range, .. }) => {
                self.running.insert(*tag, *range);
            }
            (0, Action::Send { packet: Packet::Trim { data, size } | Packet::Zeroes { data, size }, .. }) => {
                if self.unconfirmed.is_empty() {
                    self.unconfirmed.push_back(Vec::new());
                }
                let range = SectorRange::new(data.sector, u64::from(*size) / 512);
                self.unconfirmed.back_mut().unwrap().push(range);
            }
            (0, Action::Send { packet: Packet::Barrier { .. }, .. }) => {
                self.unconfirmed.push_back(Vec::new())
            }
            (1, Action::Send { packet: Packet::BarrierAck { .. }, .. }) => drop(self.unconfirmed.pop_front()),
            _ => {}
        }
    }

    pub fn is_running(&self, discard: Tag) -> bool {
        self.running.contains_key(&discard)
    }

    pub fn completed(&mut self, tag: Tag) {
        self.unflushed.extend(self.running.remove(&tag));
        let Some(at) = self.jobs.iter().position(|job| job.0 == tag) else { return };
        let steps = self.jobs.drain(..=at).flat_map(|job| job.1).collect::<Vec<_>>();
        for step in steps {
            match step {
                MetaStep::Flush => {
                    self.flushes += 1;
                    self.unflushed.clear();
                }
                MetaStep::Write(blocks) => {
                    blocks.into_iter().for_each(|block| self.store(block));
                    assert_eq!(self.unprotected(self.unflushed.iter()), None, "unmarked before a flush");
                }
                MetaStep::Move(_) => {}
            }
        }
    }

    fn store(&mut self, block: MetaBlock) {
        match block {
            MetaBlock::ActivityLog(transaction) => self.slots.extend(transaction.updates),
            MetaBlock::BitmapPage { page, bits } => drop(self.pages.insert(page, bits.bytes())),
            MetaBlock::SuperBlock(_) | MetaBlock::ErasedSuperBlock { .. } => {}
        }
    }

    pub fn bitmap(&self) -> Bitmap {
        let mut bitmap = Bitmap::of_device(1 << 28);
        self.pages.iter().for_each(|(page, bytes)| bitmap.load_page((*page).into(), bytes));
        bitmap
    }

    fn unprotected<'a>(&self, ranges: impl Iterator<Item = &'a SectorRange>) -> Option<SectorRange> {
        let mut ranges = ranges.copied().peekable();
        ranges.peek()?;
        let mut bitmap = self.bitmap();
        for extent in self.slots.values().collect::<BTreeSet<_>>() {
            bitmap.set_range(SectorRange::new(u64::from(*extent) * EXTENT_SECTORS, EXTENT_SECTORS));
        }
        ranges.find(|range| bitmap.next_clear(range.start / 8).is_some_and(|bit| bit * 8 < range.end()))
    }

    /// A discard that a power cut now could leave on one disk only, and that no resync would repair.
    pub fn lost_in_a_crash(&self) -> Option<SectorRange> {
        self.unprotected(
            self.running.values().chain(&self.unflushed).chain(self.unconfirmed.iter().flatten()),
        )
    }
}
