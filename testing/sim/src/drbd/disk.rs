//! A simulated disk with a volatile write cache.
//!
//! A completed write is visible at once. It is durable only if it had FUA, or after a flush that was issued
//! later has completed. A power cut keeps a seed-dependent part of the other writes, down to single sectors.

use std::cell::Cell;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use block::Buffer;
use drbd_engine::event::IoFault;
use drbd_node::driver::{Area, Chunk, DiskOp};

use crate::drbd::image::{Content, Image, Sector};
use crate::drbd::stamp::SECTOR;
use crate::rng::Rng;

#[derive(Debug)]
struct Change {
    number: u64,
    first_sector: usize,
    content: Content,
    forced: bool,
}

impl Change {
    fn apply(&self, image: &mut Image) {
        image.write(self.first_sector, &self.content);
    }
}

#[derive(Debug)]
enum InFlight {
    Read(u64, Buffer),
    /// A write to the simulated disk: its offset, its data, and whether FUA is set.
    Write(u64, Chunk, bool),
    Zero(u64, u64),
    /// A flush of the simulated disk, which makes its cached changes up to this sequence number durable.
    Flush(u64),
}

/// The class of a disk operation, for fault injection.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Kind {
    /// A read of data or metadata.
    Read,
    /// A write or zeroing in the simulated disk's data area, as opposed to DRBD's metadata.
    Write,
    /// A write to DRBD's metadata on the simulated disk.
    Meta,
    /// A flush of the simulated disk's write cache.
    Flush,
}

impl Kind {
    fn of(area: Area, op: &DiskOp) -> Self {
        match op {
            DiskOp::Flush => Self::Flush,
            DiskOp::Read { .. } => Self::Read,
            _ if area == Area::Meta => Self::Meta,
            _ => Self::Write,
        }
    }
}

/// The fault injection settings of a disk.
#[derive(Debug, Default)]
pub struct Failures {
    /// How many of every 10,000 operations on the simulated disk fail at random.
    pub per_10000: u64,
    /// Makes the simulated disk fail its next operations of one kind: the kind, and how many of them fail.
    pub next: Option<(Kind, u32)>,
    /// The sectors that cannot be read until they are written.
    pub bad_sectors: BTreeSet<u64>,
}

impl Failures {
    fn strike(&mut self, kind: Kind, rng: &mut Rng) -> bool {
        if let Some((fails, count)) = &mut self.next
            && *fails == kind
        {
            *count -= 1;
            if *count == 0 {
                self.next = None;
            }
            return true;
        }
        self.per_10000 != 0 && rng.below(10_000) < self.per_10000
    }
}

/// What survives a power cut of the simulated disk's cached writes: nothing, everything, a random choice of
/// whole writes, or a random choice of sectors.
#[derive(Clone, Copy)]
enum Survival {
    Nothing,
    Everything,
    Writes,
    Sectors,
}

/// A node's disk, with separate images of its visible and its durable content.
#[derive(Debug)]
pub struct Disk {
    visible: Image,
    stable: Image,
    unflushed: Vec<Change>,
    in_flight: BTreeMap<u64, (Kind, InFlight)>,
    submitted: u64,
    completed: u64,
    /// The simulated disk's size, shared with the code that runs the node's DRBD engine.
    pub size_bytes: Rc<Cell<u64>>,
    pub failures: Failures,
}

impl Disk {
    /// Creates a zeroed disk of `bytes` bytes.
    pub fn new(bytes: usize) -> Self {
        Self {
            visible: Image::new(bytes),
            stable: Image::new(bytes),
            unflushed: Vec::new(),
            in_flight: BTreeMap::new(),
            submitted: 0,
            completed: 0,
            size_bytes: Rc::new(Cell::new(bytes as u64)),
            failures: Failures::default(),
        }
    }

    /// Returns all sectors of the simulated disk as a read would see them, including writes that are only in
    /// its volatile cache.
    pub fn sectors(&self) -> &[Sector] {
        self.visible.sectors()
    }

    /// Reads the simulated disk at a byte offset, including writes that are only in its volatile cache,
    /// without delay or injected faults.
    pub fn read(&self, offset: u64, bytes: &mut [u8]) {
        self.visible.read(offset, bytes);
    }

    /// Writes durably to the disk, bypassing DRBD.
    pub fn overwrite(&mut self, offset: u64, bytes: &[u8]) {
        let content = Content::of(bytes, offset / SECTOR as u64);
        for image in [&mut self.visible, &mut self.stable] {
            image.write(offset as usize / SECTOR, &content);
        }
    }

    /// Fills the whole simulated disk durably with the test pattern numbered `stamp`, bypassing DRBD.
    pub fn fill(&mut self, stamp: u64) {
        let content = Content::Run(stamp, self.visible.sectors().len());
        for image in [&mut self.visible, &mut self.stable] {
            image.write(0, &content);
        }
    }

    /// Returns the number of operations that were submitted to the simulated disk and have not completed.
    pub fn busy(&self) -> usize {
        self.in_flight.len()
    }

    /// Starts an operation on the simulated disk, and returns the number that identifies it until it
    /// completes.
    pub fn submit(&mut self, area: Area, op: DiskOp) -> u64 {
        self.submitted += 1;
        let kind = Kind::of(area, &op);
        let op = match op {
            DiskOp::Read { offset, buffer } => InFlight::Read(offset, buffer),
            DiskOp::Write { offset, data, fua } => InFlight::Write(offset, data, fua),
            DiskOp::Zero { offset, len, .. } => InFlight::Zero(offset, len),
            DiskOp::Flush => InFlight::Flush(self.completed),
        };
        self.in_flight.insert(self.submitted, (kind, op));
        self.submitted
    }

    /// Completes or fails operation `number` on the simulated disk. A successful read returns its buffer.
    pub fn finish(&mut self, number: u64, rng: &mut Rng) -> Option<Result<Option<Buffer>, IoFault>> {
        let (kind, op) = self.in_flight.remove(&number)?;
        if self.failures.strike(kind, rng) {
            if let Some(change) = change_of(op)
                && rng.chance(50)
            {
                self.tear(&change, rng);
            }
            return Some(Err(IoFault));
        }
        Some(match op {
            InFlight::Read(offset, buffer) if self.has_bad_sector(offset, buffer.len()) => Err(IoFault),
            InFlight::Read(offset, mut buffer) => {
                self.visible.read(offset, &mut buffer);
                Ok(Some(buffer))
            }
            InFlight::Flush(covers) => {
                let covered = self.unflushed.partition_point(|change| change.number <= covers);
                for change in self.unflushed.drain(..covered) {
                    change.apply(&mut self.stable);
                }
                Ok(None)
            }
            op => {
                self.complete(change_of(op));
                Ok(None)
            }
        })
    }

    fn has_bad_sector(&self, offset: u64, bytes: usize) -> bool {
        let first = offset / SECTOR as u64;
        self.failures.bad_sectors.range(first..first + (bytes / SECTOR) as u64).next().is_some()
    }

    /// Applies a random subset of a failed write's sectors.
    fn tear(&mut self, change: &Change, rng: &mut Rng) {
        for index in 0..change.content.len() {
            if rng.chance(50) {
                let content = Content::Sectors(vec![change.content.sector(index)]);
                let first_sector = change.first_sector + index;
                self.complete(Some(Change { number: 0, first_sector, content, forced: false }));
            }
        }
    }

    fn complete(&mut self, change: Option<Change>) {
        let Some(mut change) = change else { return };
        change.apply(&mut self.visible);
        let written = change.first_sector..change.first_sector + change.content.len();
        self.failures.bad_sectors.retain(|&sector| !written.contains(&(sector as usize)));
        self.completed += 1;
        change.number = self.completed;
        self.unflushed.push(change);
    }

    /// Applies all writes in flight to the simulated disk, ignoring FUA and reporting no completions, as
    /// happens when the daemon dies but the machine keeps running.
    pub fn abandon(&mut self) {
        for (_, op) in std::mem::take(&mut self.in_flight).into_values() {
            self.complete(change_of(op).map(|change| Change { forced: false, ..change }));
        }
    }

    /// Simulates a power failure, which loses a random part of the writes that are not durable.
    pub fn power_cut(&mut self, rng: &mut Rng) {
        let how = rng.pick(&[Survival::Nothing, Survival::Everything, Survival::Writes, Survival::Sectors]);
        for change in std::mem::take(&mut self.unflushed) {
            survive(&change, if change.forced { Survival::Everything } else { how }, &mut self.stable, rng);
        }
        for (_, op) in std::mem::take(&mut self.in_flight).into_values() {
            if let Some(change) = change_of(op) {
                let how = rng.pick(&[Survival::Nothing, Survival::Everything, Survival::Sectors]);
                survive(&change, how, &mut self.stable, rng);
            }
        }
        self.visible.clone_from(&self.stable);
    }
}

/// Returns the sectors that a write or zeroing on the simulated disk changes, with their new content, or
/// `None` for reads and flushes.
fn change_of(op: InFlight) -> Option<Change> {
    let sector = |offset: u64| offset / SECTOR as u64;
    let (offset, content, forced) = match op {
        InFlight::Read(..) | InFlight::Flush(_) => return None,
        InFlight::Write(offset, data, fua) => (offset, Content::of(data.bytes(), sector(offset)), fua),
        InFlight::Zero(offset, len) => (offset, Content::Run(0, len as usize / SECTOR), false),
    };
    Some(Change { number: 0, first_sector: sector(offset) as usize, content, forced })
}

fn survive(change: &Change, how: Survival, stable: &mut Image, rng: &mut Rng) {
    match how {
        Survival::Nothing => {}
        Survival::Everything => change.apply(stable),
        Survival::Writes => {
            if rng.chance(50) {
                change.apply(stable);
            }
        }
        Survival::Sectors => {
            for index in 0..change.content.len() {
                if rng.chance(50) {
                    stable.write_sector(change.first_sector + index, change.content.sector(index));
                }
            }
        }
    }
}
