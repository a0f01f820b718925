//! The transfer log: the writes sent to the peer that it could still lose in a power failure.
//!
//! Each write belongs to the open epoch. A barrier closes the epoch, and the peer's barrier acknowledgement
//! confirms that all its writes are durable. Until then their activity log extents stay referenced, and they
//! are marked out of sync if the connection is lost. Upstream: `tl_release`, `tl_clear` (drbd_main.c).

use std::collections::{BTreeMap, VecDeque};

use units::SectorRange;

use crate::metadata::activity_log::Extents;
use crate::step::Step;

/// A write that was sent to the peer and is not confirmed as durable.
#[derive(Clone, Debug, PartialEq)]
pub struct SentWrite {
    pub volume: u16,
    pub range: SectorRange,
    /// The activity log extents that the write references. Empty without a local disk.
    pub extents: Extents,
}

#[derive(Debug, Default)]
struct Epoch {
    number: u32,
    writes: Vec<SentWrite>,
    /// The number of writes that the peer rejected because of a write conflict.
    rejected: usize,
}

impl Epoch {
    fn new(number: u32) -> Self {
        Self { number, ..Self::default() }
    }

    /// Whether `count` is a valid write count for this epoch. Peers differ in whether they count rejected
    /// writes.
    fn accepts_count(&self, count: usize) -> bool {
        (self.writes.len() - self.rejected..=self.writes.len()).contains(&count)
    }
}

/// The error for a barrier acknowledgement with an unexpected number or write count.
#[derive(Debug, PartialEq)]
pub struct WrongBarrier {
    /// The number and write count of the oldest closed epoch, if there is one.
    pub expected: Option<(u32, usize)>,
}

/// The epochs that the peer has not confirmed: the closed ones, oldest first, and the open one.
///
/// Invariants: the epochs have consecutive numbers, no closed one is empty, and the totals match their writes.
#[derive(Debug)]
pub struct TransferLog {
    closed: VecDeque<Epoch>,
    open: Epoch,
    /// The total length of the unconfirmed writes, per volume.
    sectors: BTreeMap<u16, u64>,
    entries: usize,
}

impl TransferLog {
    /// Creates an empty transfer log whose first epoch has barrier number 1.
    pub fn new() -> Self {
        Self { closed: VecDeque::new(), open: Epoch::new(1), sectors: BTreeMap::new(), entries: 0 }
    }

    /// Returns the barrier number that will close the open epoch.
    pub fn open_number(&self) -> u32 {
        self.open.number
    }

    /// Returns the number of writes in the open epoch.
    pub fn open_len(&self) -> usize {
        self.open.writes.len()
    }

    /// Returns the number of unconfirmed epochs that contain writes.
    pub fn len(&self) -> usize {
        self.closed.len() + usize::from(!self.open.writes.is_empty())
    }

    /// Whether the peer has confirmed every write.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Adds a write to the open epoch, and returns the epoch's number.
    pub fn push(&mut self, write: SentWrite) -> u32 {
        *self.sectors.entry(write.volume).or_default() += write.range.count;
        self.open.writes.push(write);
        self.entries += 1;
        self.open.number
    }

    /// Returns the total length of a volume's unconfirmed writes (`ap_in_flight`).
    pub fn sectors_of(&self, volume: u16) -> u64 {
        self.sectors.get(&volume).copied().unwrap_or(0)
    }

    /// Records that the peer rejected a write of epoch `number` because of a conflict.
    pub fn record_rejection(&mut self, number: u32) {
        let epochs = self.closed.iter_mut().chain([&mut self.open]);
        if let Some(epoch) = epochs.into_iter().find(|epoch| epoch.number == number) {
            epoch.rejected += 1;
        }
    }

    /// Closes the open epoch and returns its barrier number. Returns `None` if the epoch is empty.
    pub fn close(&mut self) -> Option<u32> {
        if self.open.writes.is_empty() {
            return None;
        }
        let number = self.open.number;
        let next = Epoch::new(number.wrapping_add(1));
        self.closed.push_back(std::mem::replace(&mut self.open, next));
        Some(number)
    }

    /// Whether a barrier acknowledgement is expected for any closed epoch.
    pub fn awaits_confirmation(&self) -> bool {
        self.closed.iter().any(|epoch| epoch.rejected == 0)
    }

    /// Returns the number of the newest closed epoch that is not confirmed.
    pub fn newest_closed(&self) -> Option<u32> {
        self.closed.back().map(|epoch| epoch.number)
    }

    /// Returns the number of writes in the newest closed epoch, or 0 if there is none.
    pub fn newest_closed_len(&self) -> usize {
        self.closed.back().map_or(0, |epoch| epoch.writes.len())
    }

    /// Whether no acknowledgement is expected for epoch `number` any more. Either it is not in the log, or it
    /// and all epochs before it contain rejected writes. DRBD 8.4 never confirms such an epoch.
    pub fn is_settled(&self, number: u32) -> bool {
        match self.closed.iter().position(|epoch| epoch.number == number) {
            Some(at) => self.closed.iter().take(at + 1).all(|epoch| epoch.rejected > 0),
            None => self.open.number != number,
        }
    }

    /// Handles a barrier acknowledgement. Removes and returns the writes of the epoch, and of earlier epochs
    /// that the peer skipped because of rejected writes.
    ///
    /// # Errors
    /// If another epoch is due first or the write count differs. The nodes then disagree about what was sent.
    pub fn confirm(&mut self, number: u32, count: u32) -> Result<Vec<SentWrite>, WrongBarrier> {
        let skipped = self.closed.iter().take_while(|e| e.number != number && e.rejected > 0).count();
        match self.closed.get(skipped) {
            Some(epoch) if epoch.number == number && epoch.accepts_count(count as usize) => {
                let writes: Vec<SentWrite> =
                    self.closed.drain(..=skipped).flat_map(|epoch| epoch.writes).collect();
                for write in &writes {
                    *self.sectors.entry(write.volume).or_default() -= write.range.count;
                }
                self.entries -= writes.len();
                Ok(writes)
            }
            _ => Err(WrongBarrier { expected: self.closed.front().map(|e| (e.number, e.writes.len())) }),
        }
    }

    /// Takes the extents from the oldest closed epochs that the peer may never confirm, so that the caller
    /// can release them.
    pub fn take_unconfirmable_extents(&mut self) -> Vec<SentWrite> {
        let epochs = self.closed.iter_mut().take_while(|epoch| epoch.rejected > 0);
        let writes = epochs.flat_map(|epoch| &mut epoch.writes).filter(|sent| !sent.extents.is_empty());
        writes.map(|sent| SentWrite { extents: std::mem::take(&mut sent.extents), ..*sent }).collect()
    }

    /// Clears a volume's extent references, because its disk and activity log are gone.
    pub fn clear_extents(&mut self, volume: u16) {
        let epochs = self.closed.iter_mut().chain([&mut self.open]);
        for sent in epochs.flat_map(|e| &mut e.writes).filter(|w| w.volume == volume) {
            sent.extents = Extents::default();
        }
    }

    /// Empties the transfer log after the connection was lost, and returns all writes that the peer has not
    /// confirmed as durable.
    pub fn take_all(&mut self) -> Vec<SentWrite> {
        let next = Epoch::new(self.open.number.wrapping_add(1));
        let open = std::mem::replace(&mut self.open, next);
        self.sectors.clear();
        self.entries = 0;
        self.closed.drain(..).chain([open]).flat_map(|epoch| epoch.writes).collect()
    }

    pub fn writes(&self) -> impl Iterator<Item = &SentWrite> {
        self.closed.iter().chain([&self.open]).flat_map(|epoch| &epoch.writes)
    }

    /// Returns the number of unconfirmed writes.
    pub fn entries(&self) -> usize {
        self.entries
    }

    pub fn check_invariants(&self, step: Step) {
        if !step.affords(self.entries()) {
            return;
        }
        assert_eq!(self.entries, self.writes().count(), "the transfer log miscounts its writes");
        let mut number = self.open.number;
        for epoch in self.closed.iter().rev() {
            number = number.wrapping_sub(1);
            assert_eq!(epoch.number, number, "the epochs are not numbered consecutively");
            assert!(!epoch.writes.is_empty(), "an empty epoch was closed");
            assert!(epoch.rejected <= epoch.writes.len(), "an epoch has more rejections than writes");
        }
        for (&volume, &sectors) in &self.sectors {
            let logged =
                self.writes().filter(|sent| sent.volume == volume).map(|sent| sent.range.count).sum::<u64>();
            assert_eq!(sectors, logged, "the transfer log miscounts the sectors in flight");
        }
    }
}

impl Default for TransferLog {
    fn default() -> Self {
        Self::new()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn write(start: u64) -> SentWrite {
        let range = SectorRange::new(start, 8);
        SentWrite { volume: 0, range, extents: Extents::of(range) }
    }

    #[test]
    fn epochs_are_confirmed_in_order_and_whole() {
        let mut log = TransferLog::new();
        log.push(write(0));
        log.push(write(8));
        assert_eq!(log.close(), Some(1));
        assert_eq!(log.close(), None, "an empty epoch is not closed");
        log.push(write(16));
        assert_eq!(log.close(), Some(2));
        assert_eq!(log.confirm(2, 1), Err(WrongBarrier { expected: Some((1, 2)) }));
        assert_eq!(log.confirm(1, 1), Err(WrongBarrier { expected: Some((1, 2)) }));
        assert_eq!(log.confirm(1, 2), Ok(vec![write(0), write(8)]));
        log.push(write(24));
        assert_eq!(log.sectors_of(0), 16);
        assert_eq!(log.take_all(), vec![write(16), write(24)]);
        assert!(log.is_empty() && log.sectors_of(0) == 0);
    }

    /// In packet capture 04b, a kernel node confirmed epoch #271 where #269 was expected, because it had
    /// rejected writes of #269 and #270.
    #[test]
    fn an_epoch_with_writes_that_were_not_taken_is_confirmed_by_a_later_one() {
        let mut log = TransferLog::new();
        let first = log.push(write(0));
        log.push(write(8));
        log.close();
        let second = log.push(write(16));
        log.close();
        log.record_rejection(first);
        assert!(log.is_settled(first), "the peer will never confirm it");
        assert!(!log.is_settled(second));
        assert_eq!(log.confirm(second, 1).map(|sent| sent.len()), Ok(3));
        let third = log.push(write(24));
        log.push(write(32));
        log.close();
        log.record_rejection(third);
        assert_eq!(log.confirm(third, 0), Err(WrongBarrier { expected: Some((third, 2)) }));
        assert_eq!(log.take_unconfirmable_extents().len(), 2);
        assert_eq!(log.confirm(third, 1).map(|sent| sent.len()), Ok(2), "a peer that does not count it");
        assert_eq!(log.confirm(third, 1), Err(WrongBarrier { expected: None }));
    }
}
