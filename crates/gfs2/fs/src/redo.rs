//! The redo log: uncommitted operations, kept in a memfd that outlives the mount daemon.
//!
//! An operation is acknowledged before it is committed, so a crash of the daemon must not lose it. The next
//! daemon replays the journal and then these records. A record holds one operation's changes to cached
//! blocks, and those of its data writes that the kernel will not resend.
//!
//! Two areas alternate: one for the running transaction, and one for the previous transaction, whose commit
//! may be in progress. A record identifies its transaction by the sequence number of the log header that will
//! commit it.
//!
//! *Invariant:* a request that completed without a reply is recognized after any number of restarts. Records
//! are dropped on commit, so each thread also stores the ID of its last request, and each new daemon
//! preserves the IDs of its predecessors.

use std::cell::Cell;
use std::collections::BTreeSet;
use std::fs::File;
use std::io;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::os::unix::fs::FileExt;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Mutex, PoisonError};

use gfs2_format::quota::StatfsChange;
use rustc_hash::FxHashSet;
use rustix::fs::MemfdFlags;
use zerocopy::{FromBytes, Immutable, IntoBytes, KnownLayout};

use crate::cache::State;
use crate::transaction::{DataWrite, Source};

/// Size of each of the two record areas. A transaction is committed once it fills half of its area.
const AREA_BYTES: u64 = 16 << 20;

/// Writes within a page are atomic if the process is killed. The file has one page for the `FileHeader`, one
/// for the threads' request IDs and one for inherited request IDs, followed by the two areas.
const PAGE_BYTES: u64 = 4096;
const PLACES_OFFSET: u64 = PAGE_BYTES;
const EARLIER_OFFSET: u64 = 2 * PAGE_BYTES;
const AREAS_OFFSET: u64 = 3 * PAGE_BYTES;

/// Number of request IDs that fit into a page.
const PLACES: usize = PAGE_BYTES as usize / size_of::<u64>();

/// Changed ranges separated by fewer unchanged bytes than this are merged, since a new step would take more
/// space.
const GAP_BYTES: usize = size_of::<Step>();

/// The index at which a thread stores the ID of its last request. It is reusable when the thread exits, since
/// that request has been answered by then.
struct Place(usize);

static FREE_PLACES: Mutex<Vec<usize>> = Mutex::new(Vec::new());
static USED_PLACES: AtomicUsize = AtomicUsize::new(0);

thread_local! {
    static REQUEST: Cell<u64> = const { Cell::new(0) };
    static THREAD_SLOT: Place = Place::new();
}

impl Place {
    fn new() -> Self {
        let free = FREE_PLACES.lock().unwrap_or_else(PoisonError::into_inner).pop();
        Self(free.unwrap_or_else(|| USED_PLACES.fetch_add(1, Relaxed) % PLACES))
    }
}

impl Drop for Place {
    fn drop(&mut self) {
        FREE_PLACES.lock().unwrap_or_else(PoisonError::into_inner).push(self.0);
    }
}

/// Runs `operations` on behalf of the request with ID `request`, so that a resend after a crash is recognized
/// as completed. ID 0 means no request.
pub fn for_request<T>(request: u64, operations: impl FnOnce() -> T) -> T {
    let before = REQUEST.replace(request);
    let done = operations();
    REQUEST.set(before);
    done
}

/// A log of uncommitted operations in a memfd. The supervisor keeps a copy of the descriptor and passes it to
/// the next daemon.
#[derive(Debug)]
pub struct Redo {
    memory: Arc<File>,
    area: Area,
    record: Vec<u8>,
}

/// The transaction being recorded, and the number of bytes that its records occupy.
#[derive(Clone, Copy, Debug, Default)]
struct Area {
    sequence: u64,
    bytes: u64,
}

#[derive(Clone, Copy, Debug, Default, FromBytes, Immutable, IntoBytes, KnownLayout)]
#[repr(C)]
struct Front {
    layout: u32,
    is_frozen: u32,
}

/// The version of the file layout. Increment it on any change to the format of records.
const LAYOUT: u32 = 2;

#[derive(Clone, Copy, Debug, FromBytes, Immutable, IntoBytes, KnownLayout)]
#[repr(C)]
struct Head {
    /// Nonzero once the record's data writes have reached the device. Set later, so the checksum excludes it.
    is_written: u32,
    /// CRC-32 of the rest of the header and of the steps.
    sum: u32,
    sequence: u64,
    request: u64,
    /// The `ThreadSlot` of the thread that ran the operation.
    place: u64,
    statfs: StatfsChange,
    steps_bytes: u64,
}

const UNSUMMED_BYTES: usize = 8;

/// The header of one step of a record. `len` bytes of data follow, except for `REVOKE` and `ZEROES`.
#[derive(Clone, Copy, Debug, FromBytes, Immutable, IntoBytes, KnownLayout)]
#[repr(C)]
struct Step {
    what: u32,
    /// Byte offset of the change within the block.
    at: u32,
    /// A block address or, for `WRITE` and `ZEROES`, a byte offset on the device.
    addr: u64,
    len: u64,
}

const FORGET: u32 = 0;
const METADATA: u32 = 1;
const DATA: u32 = 2;
/// Flag for `METADATA` or `DATA`: the block is new, and starts out as zeroes.
const NEW: u32 = 4;
const WRITE: u32 = 8;
const ZEROES: u32 = 9;

/// One parsed step of a redo record, for the next daemon to reapply.
#[derive(Debug, Eq, PartialEq)]
pub(crate) enum Again {
    Forget(u64),
    Change { addr: u64, state: State, is_new: bool, at: usize, bytes: Vec<u8> },
    Write { offset: u64, bytes: Vec<u8> },
    Zeroes { offset: u64, len: u64 },
}

/// The parsed redo record of one operation.
#[derive(Debug)]
pub(crate) struct Record {
    /// The sequence number of the log header that commits the operation's transaction.
    pub sequence: u64,
    request: u64,
    place: usize,
    pub statfs: StatfsChange,
    pub steps: Vec<Again>,
}

impl Redo {
    /// Creates an empty redo log in a new memfd.
    ///
    /// # Errors
    /// If the memfd cannot be created or written.
    pub fn new() -> io::Result<Self> {
        let redo = Self::of(File::from(rustix::fs::memfd_create("gfs2-redo", MemfdFlags::CLOEXEC)?));
        redo.set_frozen(false)?;
        redo.memory.set_len(AREAS_OFFSET)?;
        Ok(redo)
    }

    /// Opens the redo log that a previous daemon left in `memory`.
    ///
    /// # Errors
    /// `InvalidData` if its layout version differs; otherwise any error from reading it.
    pub fn left(memory: OwnedFd) -> io::Result<Self> {
        let redo = Self::of(File::from(memory));
        let layout = redo.front()?.layout;
        if layout != LAYOUT {
            let why = format!("the redo log has layout version {layout}, but this program needs {LAYOUT}");
            return Err(io::Error::new(io::ErrorKind::InvalidData, why));
        }
        Ok(redo)
    }

    fn of(memory: File) -> Self {
        Self { memory: Arc::new(memory), area: Area::default(), record: Vec::new() }
    }

    fn front(&self) -> io::Result<Front> {
        let mut front = Front::default();
        self.memory.read_exact_at(front.as_mut_bytes(), 0)?;
        Ok(front)
    }

    pub(crate) fn is_frozen(&self) -> io::Result<bool> {
        Ok(self.front()?.is_frozen != 0)
    }

    pub(crate) fn set_frozen(&self, is_frozen: bool) -> io::Result<()> {
        let front = Front { layout: LAYOUT, is_frozen: u32::from(is_frozen) };
        self.memory.write_all_at(front.as_bytes(), 0)
    }

    pub(crate) fn written(&self) -> Written {
        Written(Arc::clone(&self.memory))
    }

    /// Returns whether the current area is more than half full, in which case the transaction should be
    /// committed.
    pub(crate) fn is_half_full(&self) -> bool {
        self.area.bytes > AREA_BYTES / 2
    }

    fn push(&mut self, what: u32, at: usize, addr: u64, len: u64, bytes: &[u8]) {
        self.record.extend_from_slice(Step { what, at: at as u32, addr, len }.as_bytes());
        self.record.extend_from_slice(bytes);
    }

    /// Starts a new record, discarding any unfinished one.
    pub(crate) fn begin(&mut self) {
        self.record.clear();
        self.record.resize(size_of::<Head>(), 0);
    }

    pub(crate) fn forget(&mut self, addr: u64) {
        self.push(FORGET, 0, addr, 0, &[]);
    }

    /// Adds the differences between `before` and `after` to the current record. `before` is `None` for a new
    /// block.
    pub(crate) fn change(&mut self, addr: u64, state: State, before: Option<&[u8]>, after: &[u8]) {
        let state = if state == State::Data { DATA } else { METADATA };
        let mut new = if before.is_none() { NEW } else { 0 };
        let mut at = 0;
        while let Some(range) = next_difference(before, after, at) {
            at = range.end;
            self.push(state | new, range.start, addr, range.len() as u64, &after[range]);
            new = 0;
        }
        if new != 0 {
            self.push(state | new, 0, addr, 0, &[]);
        }
    }

    /// Appends the current record to the log. Returns `None` if it does not fit or cannot be written.
    /// Otherwise returns the record's offset for `WriteMarker` if it contains data writes.
    pub(crate) fn end(
        &mut self,
        sequence: u64,
        statfs: StatfsChange,
        writes: &[DataWrite],
    ) -> Option<Option<u64>> {
        let mut has_writes = false;
        for DataWrite { offset, source } in writes {
            match source {
                Source::Bytes(bytes) => self.push(WRITE, 0, *offset, bytes.len() as u64, bytes),
                Source::Zeroes(len) => self.push(ZEROES, 0, *offset, *len, &[]),
                // The kernel resends the payload of an unanswered write.
                Source::Payload(_) => continue,
            }
            has_writes = true;
        }
        if self.area.sequence != sequence {
            self.area = Area { sequence, bytes: 0 };
        }
        let steps_bytes = (self.record.len() - size_of::<Head>()) as u64;
        let (request, place) = (REQUEST.get(), THREAD_SLOT.with(|place| place.0 as u64));
        let head = Head { is_written: 0, sum: 0, sequence, request, place, statfs, steps_bytes };
        self.record[..size_of::<Head>()].copy_from_slice(head.as_bytes());
        let sum = crc32fast::hash(&self.record[UNSUMMED_BYTES..]);
        self.record[4..UNSUMMED_BYTES].copy_from_slice(&sum.to_ne_bytes());
        let at = area_offset(sequence) + self.area.bytes;
        if self.area.bytes + self.record.len() as u64 > AREA_BYTES {
            return None;
        }
        self.memory.write_all_at(&self.record, at).ok()?;
        if request != 0 {
            let offset = PLACES_OFFSET + place * size_of::<u64>() as u64;
            self.memory.write_all_at(&request.to_ne_bytes(), offset).ok()?;
        }
        self.area.bytes += (self.record.len() as u64).next_multiple_of(8);
        Some(has_writes.then_some(at))
    }

    /// Returns the ID of the last request of each thread of previous daemons; some of them may be unanswered.
    /// Also stores the IDs, so that they outlive `records`.
    pub(crate) fn take_over(&mut self, records: &[Record]) -> io::Result<FxHashSet<u64>> {
        let [mut places, mut earlier] = [[0_u64; PLACES]; 2];
        self.memory.read_exact_at(places.as_mut_bytes(), PLACES_OFFSET)?;
        self.memory.read_exact_at(earlier.as_mut_bytes(), EARLIER_OFFSET)?;
        // A daemon may have died after writing a record and before storing its request ID.
        for record in records.iter().filter(|record| record.request != 0) {
            places[record.place] = record.request;
        }
        let known: BTreeSet<u64> =
            places.into_iter().chain(earlier).filter(|request| *request != 0).collect();
        // The kernel's request IDs increase, so if there are too many, the lowest were answered long ago.
        let mut latest = known.iter().rev();
        earlier.fill_with(|| latest.next().copied().unwrap_or_default());
        self.memory.write_all_at(earlier.as_bytes(), EARLIER_OFFSET)?;
        Ok(known.into_iter().collect())
    }

    /// Reads the records of the transactions after the log header with sequence number `after`, oldest first.
    pub(crate) fn records(&self, after: u64) -> io::Result<Vec<Record>> {
        let mut records = Vec::new();
        // At most two transactions are uncommitted.
        for sequence in [after + 1, after + 2] {
            let mut at = area_offset(sequence);
            while let Some((record, bytes)) = self.record(at, sequence)? {
                at += bytes;
                records.push(record);
            }
        }
        Ok(records)
    }

    fn record(&self, at: u64, sequence: u64) -> io::Result<Option<(Record, u64)>> {
        let room = area_offset(sequence) + AREA_BYTES - at;
        let mut head = [0; size_of::<Head>()];
        if room < head.len() as u64 || self.memory.read_exact_at(&mut head, at).is_err() {
            return Ok(None);
        }
        let Ok(known) = Head::read_from_bytes(&head) else { return Ok(None) };
        if known.sequence != sequence || known.steps_bytes > room - head.len() as u64 {
            return Ok(None);
        }
        let mut steps = vec![0; known.steps_bytes as usize];
        if self.memory.read_exact_at(&mut steps, at + head.len() as u64).is_err() {
            return Ok(None);
        }
        let mut sum = crc32fast::Hasher::new();
        sum.update(&head[UNSUMMED_BYTES..]);
        sum.update(&steps);
        if sum.finalize() != known.sum {
            // The process died while writing the record, so the operation was never acknowledged.
            return Ok(None);
        }
        let steps = steps_of(&steps, known.is_written != 0).ok_or(io::ErrorKind::InvalidData)?;
        let Head { request, place, statfs, steps_bytes, .. } = known;
        let place = place as usize % PLACES;
        let bytes = (head.len() as u64 + steps_bytes).next_multiple_of(8);
        Ok(Some((Record { sequence, request, place, statfs, steps }, bytes)))
    }

    /// Discards all records, keeping the stored request IDs.
    pub(crate) fn clear(&mut self) -> io::Result<()> {
        self.area = Area::default();
        self.memory.set_len(AREAS_OFFSET)
    }
}

impl AsFd for Redo {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.memory.as_fd()
    }
}

/// Marks a record's data writes as completed, so that they are not redone. Usable without the `core` mutex.
#[derive(Debug)]
pub(crate) struct Written(Arc<File>);

impl Written {
    pub fn note(&self, record: u64) -> io::Result<()> {
        self.0.write_all_at(&1_u32.to_ne_bytes(), record)
    }
}

fn area_offset(sequence: u64) -> u64 {
    AREAS_OFFSET + sequence % 2 * AREA_BYTES
}

/// Returns the next byte range at or after `from` in which the blocks differ, merging across short gaps.
/// `None` for `before` means zeroes.
fn next_difference(before: Option<&[u8]>, after: &[u8], from: usize) -> Option<std::ops::Range<usize>> {
    const WORD: usize = 8;
    let differs = |at: usize| match before {
        Some(before) => before[at..at + WORD] != after[at..at + WORD],
        None => after[at..at + WORD] != [0; WORD],
    };
    let start = (from..after.len()).step_by(WORD).find(|at| differs(*at))?;
    let mut end = start + WORD;
    for at in (end..after.len()).step_by(WORD) {
        if differs(at) {
            end = at + WORD;
        } else if at - end >= GAP_BYTES {
            break;
        }
    }
    Some(start..end)
}

/// Parses a record's steps, omitting data writes if `is_written` is set. Returns `None` if they are
/// malformed.
fn steps_of(mut bytes: &[u8], is_written: bool) -> Option<Vec<Again>> {
    let mut steps = Vec::new();
    while !bytes.is_empty() {
        let (step, rest) = Step::read_from_prefix(bytes).ok()?;
        let Step { what, at, addr, len } = step;
        let own = if matches!(what, FORGET | ZEROES) { 0 } else { len as usize };
        let (own, rest) = rest.split_at_checked(own)?;
        bytes = rest;
        steps.push(match what {
            FORGET => Again::Forget(addr),
            WRITE | ZEROES if is_written => continue,
            WRITE => Again::Write { offset: addr, bytes: own.to_vec() },
            ZEROES => Again::Zeroes { offset: addr, len },
            change => {
                let state = match change & !NEW {
                    METADATA => State::Metadata,
                    DATA => State::Data,
                    _ => return None,
                };
                let is_new = change & NEW != 0;
                Again::Change { addr, state, is_new, at: at as usize, bytes: own.to_vec() }
            }
        });
    }
    Some(steps)
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::FileExt;
    use std::sync::Arc;

    use gfs2_format::quota::StatfsChange;

    use super::{Again, Redo, for_request};
    use crate::cache::State;
    use crate::transaction::{DataWrite, Source};

    fn append(redo: &mut Redo, sequence: u64, byte: u8, writes: &[DataWrite]) -> Option<u64> {
        let (before, mut after) = ([0; 512], [0; 512]);
        after[40] = byte;
        redo.begin();
        redo.change(7, State::Metadata, Some(&before), &after);
        redo.end(sequence, StatfsChange::default(), writes).unwrap()
    }

    #[test]
    fn a_successor_reads_what_was_not_committed() {
        let mut redo = Redo::new().unwrap();
        for sequence in 5..8 {
            for_request(sequence * 10, || append(&mut redo, sequence, sequence as u8, &[]));
            append(&mut redo, sequence, 1, &[]);
        }
        let left = Redo::left(redo.memory.try_clone().unwrap().into()).unwrap();
        let requests = |after| {
            let records = left.records(after).unwrap();
            records.iter().map(|record| record.request).collect::<Vec<_>>()
        };
        assert_eq!(requests(5), [60, 0, 70, 0]);
        assert_eq!(requests(6), [70, 0]);
        assert!(requests(7).is_empty());
        let mut bytes = vec![0; 8];
        bytes[0] = 6;
        let change = Again::Change { addr: 7, state: State::Metadata, is_new: false, at: 40, bytes };
        assert_eq!(left.records(5).unwrap()[0].steps, [change]);
    }

    #[test]
    fn what_is_done_is_known_in_all_lives() {
        let mut redo = Redo::new().unwrap();
        let memory = Arc::clone(&redo.memory);
        let live = |request| {
            let mut next = Redo::left(memory.try_clone().unwrap().into()).unwrap();
            for_request(request, || append(&mut next, request, 1, &[]));
        };
        let known = |redo: &mut Redo, after| {
            let records = redo.records(after).unwrap();
            let mut known = Vec::from_iter(redo.take_over(&records).unwrap());
            known.sort_unstable();
            known
        };
        live(1);
        // Simulate a crash before the request ID was stored.
        redo.memory.write_all_at(&[0; super::PAGE_BYTES as usize], super::PLACES_OFFSET).unwrap();
        assert_eq!(known(&mut redo, 0), [1]);
        redo.clear().unwrap();
        for request in 2..2000 {
            live(request);
            // Treat the transaction as committed, so that its record no longer counts.
            let lives = known(&mut redo, request);
            assert_eq!(*lives.last().unwrap(), request);
            assert!(lives.contains(&request.saturating_sub(500).max(1)), "{lives:?}");
        }
    }

    #[test]
    fn writes_that_are_done_are_not_done_again() {
        let mut redo = Redo::new().unwrap();
        let write = |offset| DataWrite { offset, source: Source::Bytes(vec![1, 2, 3]) };
        let done = append(&mut redo, 1, 1, &[write(4096)]).unwrap();
        append(&mut redo, 1, 2, &[write(8192)]).unwrap();
        redo.written().note(done).unwrap();
        let records = redo.records(0).unwrap();
        assert_eq!((records[0].steps.len(), records[1].steps.len()), (1, 2));
        assert_eq!(records[1].steps[1], Again::Write { offset: 8192, bytes: vec![1, 2, 3] });
    }

    #[test]
    fn a_record_that_was_not_finished_does_not_count() {
        let mut redo = Redo::new().unwrap();
        append(&mut redo, 1, 1, &[]);
        append(&mut redo, 1, 2, &[]);
        let end = super::area_offset(1) + redo.area.bytes - 1;
        redo.memory.write_all_at(&[9], end).unwrap();
        assert_eq!(redo.records(0).unwrap().len(), 1);
        redo.clear().unwrap();
        assert!(redo.records(0).unwrap().is_empty());
    }
}
