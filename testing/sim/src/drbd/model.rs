//! The reference model of the device: the stamps that each sector may legally hold.
//!
//! A write is *firm* once it is acknowledged, for as long as some node holds it that had no fault that could
//! lose it. A firm write replaces all writes that ended before it began. Any other write may or may not be
//! visible.

use units::SectorRange;

/// Returns the bit for `node` in a bit mask of simulated nodes.
pub fn bit(node: usize) -> u8 {
    1 << node
}

/// The bit mask that selects both simulated nodes.
pub const BOTH: u8 = 3;

/// The reference model's list of writes for a sector that was never written. Write 0 stands for the disk's
/// initial content.
const ORIGINAL: [u32; 1] = [0];

/// An application's write, discard or zeroing request.
#[derive(Clone, Debug)]
pub struct Write {
    /// The node on which the application submitted the write.
    pub by: usize,
    /// The number that identifies this write in the test pattern of its data, or 0 if it writes zeroes.
    pub stamp: u64,
    pub range: SectorRange,
    /// The time of the write's submission, on the reference model's logical clock.
    pub submitted: u64,
    /// The time at which the write completed or failed, on the reference model's logical clock.
    pub ended: Option<u64>,
    /// The write completed successfully.
    pub acked: bool,
    /// A bit mask of the simulated nodes that hold the write.
    pub held_by: u8,
    /// A bit mask of the simulated nodes on which the write is durable.
    pub stable_on: u8,
}

impl Write {
    /// Whether the write must be visible: it was acknowledged, and some node still holds it.
    pub fn is_firm(&self) -> bool {
        self.acked && self.held_by != 0
    }
}

/// The DRBD simulation's reference model: a history of all writes to the replicated device, from which the
/// checks derive what each sector may legally contain.
#[derive(Clone, Debug)]
pub struct Model {
    writes: Vec<Write>,
    /// For each sector, the writes that touched it, as indexes into `writes` in submission order. Empty if it
    /// was never written.
    sectors: Vec<Vec<u32>>,
    clock: u64,
    /// The logical time at which the oldest pending read began. That read may still return data that was
    /// overwritten since.
    pub oldest_read: u64,
    /// For each node, the logical time of its last power cut or disk loss.
    lost_at: [u64; 2],
}

impl Model {
    /// Creates the reference model of a device whose sectors all hold the test pattern `stamp`. Only `node`
    /// has that data.
    pub fn new(sectors: u64, stamp: u64, node: usize) -> Self {
        let base = Write {
            by: node,
            stamp,
            range: SectorRange::new(0, sectors),
            submitted: 0,
            ended: Some(0),
            acked: true,
            held_by: bit(node),
            stable_on: bit(node),
        };
        Self {
            writes: vec![base],
            sectors: vec![Vec::new(); sectors as usize],
            clock: 0,
            oldest_read: u64::MAX,
            lost_at: [0; 2],
        }
    }

    fn tick(&mut self) -> u64 {
        self.clock += 1;
        self.clock
    }

    /// Advances the logical clock with which the simulation's reference model orders reads and writes, and
    /// returns the new time.
    pub fn now(&mut self) -> u64 {
        self.tick()
    }

    /// Records in the reference model that node `by` has submitted a write, and returns the write's index.
    pub fn begin(&mut self, by: usize, stamp: u64, range: SectorRange) -> usize {
        let submitted = self.tick();
        let index = self.writes.len();
        self.writes.push(Write {
            by,
            stamp,
            range,
            submitted,
            ended: None,
            acked: false,
            held_by: 0,
            stable_on: 0,
        });
        for sector in range.start..range.end() {
            let writes = &mut self.sectors[sector as usize];
            if writes.is_empty() {
                writes.push(ORIGINAL[0]);
            }
            writes.push(index as u32);
        }
        index
    }

    /// Records in the reference model that write `index` was acknowledged. The bit masks name the nodes that
    /// hold it and those on which it is durable.
    pub fn acked(&mut self, index: usize, held_by: u8, stable_on: u8) {
        let now = self.tick();
        let write = &mut self.writes[index];
        // A node may have lost its power or its disk while its acknowledgement was in flight.
        let lost: u8 = (0..2).filter(|&n| self.lost_at[n] > write.submitted).map(bit).sum();
        let held_by = held_by & !lost;
        write.ended = Some(now);
        write.acked = true;
        write.held_by = held_by;
        write.stable_on |= held_by & stable_on;
        self.forget_replaced(index);
    }

    /// Records in the simulation's reference model that write `index` has ended without an acknowledgement,
    /// because it failed or the application that submitted it is gone.
    pub fn ended(&mut self, index: usize) {
        let now = self.tick();
        self.writes[index].ended.get_or_insert(now);
    }

    /// Drops from the reference model the writes that were overwritten by a write that is durable on both
    /// nodes.
    fn forget_replaced(&mut self, index: usize) {
        let newest = &self.writes[index];
        if newest.stable_on != BOTH || newest.ended.is_none_or(|ended| ended >= self.oldest_read) {
            return;
        }
        for sector in newest.range.start..newest.range.end() {
            let writes = &self.writes;
            self.sectors[sector as usize]
                .retain(|&old| writes[old as usize].ended.is_none_or(|ended| ended >= newest.submitted));
        }
    }

    /// Records in the reference model the completion of a flush that `node` submitted at logical time
    /// `since`. The nodes in the bit mask `by` took part, so they hold `node`'s earlier writes durably.
    /// Writes from the other node's application become durable only on `node`.
    pub fn flushed(&mut self, node: usize, since: u64, by: u8) {
        for index in 0..self.writes.len() {
            let write = &mut self.writes[index];
            if write.acked && write.ended.is_some_and(|ended| ended < since) && write.stable_on != BOTH {
                let by = if write.by == node { by } else { by & bit(node) };
                if write.held_by != 0 {
                    write.held_by |= by;
                    write.stable_on |= by;
                }
                self.forget_replaced(index);
            }
        }
    }

    /// Records in the reference model that all of a node's pending writes have ended, because they can no
    /// longer reach any disk.
    pub fn end_pending_writes(&mut self, node: usize) {
        let now = self.tick();
        for write in self.writes.iter_mut().filter(|write| write.by == node) {
            write.ended.get_or_insert(now);
        }
    }

    /// Records in the simulation's reference model that `node` lost power, and with it the writes that were
    /// not durable on its disk.
    pub fn power_cut(&mut self, node: usize) {
        self.lost_at[node] = self.tick();
        for write in &mut self.writes {
            write.held_by &= write.stable_on | !bit(node);
        }
    }

    /// Records in the reference model that a node has lost its disk, and with it all writes.
    pub fn disk_left(&mut self, node: usize) {
        self.lost_at[node] = self.tick();
        for write in &mut self.writes {
            write.held_by &= !bit(node);
            write.stable_on &= !bit(node);
        }
    }

    /// Records in the reference model that both disks are in sync. Writes that ended at or after the logical
    /// time `doubtful_since` are excluded, because they may have completed before the peer got them.
    pub fn in_sync(&mut self, doubtful_since: u64) {
        for index in 0..self.writes.len() {
            let write = &mut self.writes[index];
            if write.ended.is_none_or(|ended| ended >= doubtful_since) {
                continue;
            }
            if write.acked && write.held_by != 0 && write.held_by != BOTH {
                write.held_by = BOTH;
            }
            if write.acked && write.stable_on != 0 && write.stable_on != BOTH {
                write.stable_on = BOTH;
                self.forget_replaced(index);
            }
        }
    }

    /// Makes `node`'s data authoritative in the simulation's reference model. A write that only the other
    /// node holds may from now on be missing, unless it is durable there. If `node`'s own application
    /// submitted it, it may be missing even then, because that application never flushed it.
    pub fn fail_over_to(&mut self, node: usize) {
        for write in &mut self.writes {
            if write.held_by & bit(node) == 0 && (write.stable_on == 0 || write.by == node) {
                write.held_by = 0;
                write.stable_on = 0;
            }
        }
    }

    /// Tells the reference model that only `node`'s copy counts, so that writes which it does not hold may be
    /// missing from now on.
    pub fn keep_only(&mut self, node: usize) {
        for write in &mut self.writes {
            write.held_by &= bit(node);
            write.stable_on &= bit(node);
        }
    }

    /// Whether `node` holds every acknowledged write that the reference model requires to be visible.
    pub fn is_current(&self, node: usize) -> bool {
        self.writes.iter().all(|w| !w.is_firm() || w.held_by & bit(node) != 0)
    }

    /// Whether a read that began at the logical time `since` may find the data of the write numbered `stamp`
    /// in `sector`.
    pub fn permits(&self, sector: u64, since: u64, stamp: u64) -> bool {
        self.permitted(sector, since).any(|write| write.stamp == stamp)
    }

    /// Returns the writes whose data a read may legally find in `sector`. `since` is the time at which the
    /// read began, on the reference model's logical clock.
    pub fn permitted(&self, sector: u64, since: u64) -> impl Iterator<Item = &Write> {
        let touched = &self.sectors[sector as usize];
        let indices = if touched.is_empty() { &ORIGINAL } else { &touched[..] };
        let candidates = indices.iter().map(|&i| &self.writes[i as usize]);
        let firm = candidates.clone().filter(|w| w.is_firm() && w.ended.is_some_and(|ended| ended < since));
        let newest = firm.map(|w| w.submitted).max().unwrap_or(0);
        candidates.filter(move |v| v.ended.is_none_or(|ended| ended >= newest))
    }
}
