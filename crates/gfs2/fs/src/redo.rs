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
//! are dropped on commit, so each request in progress also has a slot for its ID, and each new daemon
//! preserves the IDs of its predecessors.

pub(crate) mod request;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;
use std::fs::File;
use std::io;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::os::unix::fs::FileExt;
use std::sync::Arc;

use gfs2_format::quota::StatfsChange;
use rustc_hash::FxHashSet;
use rustix::fs::MemfdFlags;
use zerocopy::{FromBytes, FromZeros, Immutable, IntoBytes, KnownLayout};

use crate::redo::request::{REQUEST_SLOTS, RedoTag};
use crate::transaction::cache::BufferState;
use crate::transaction::data_write::{DataWrite, WriteSource};
use crate::transaction::dirty_data::BufferedWrites;
use crate::transaction::overwrites::WriteFailures;

/// The size of each of the redo log's two areas for records. A journal transaction is committed once its redo
/// records fill half of an area.
const AREA_BYTES: u64 = 16 << 20;

/// The page size of the redo log's file. A write within one page is atomic even if the process is killed. The
/// file has one page for the `FileHeader` and the `WriteFailures`, one for the slots of request IDs and one for inherited request
/// IDs, followed by two areas for records.
const PAGE_BYTES: u64 = 4096;
const WRITE_FAILURES_OFFSET: u64 = size_of::<FileHeader>() as u64;
const REQUEST_SLOTS_OFFSET: u64 = PAGE_BYTES;
const INHERITED_IDS_OFFSET: u64 = 2 * PAGE_BYTES;
const AREAS_OFFSET: u64 = 3 * PAGE_BYTES;
const _: () = assert!(REQUEST_SLOTS * size_of::<u64>() == PAGE_BYTES as usize);
const _: () = assert!(WRITE_FAILURES_OFFSET as usize + size_of::<WriteFailures>() <= PAGE_BYTES as usize);

/// Changed byte ranges of a block that are separated by fewer unchanged bytes than this are merged in a redo
/// record, since the header of a separate change would take more space.
const GAP_BYTES: usize = size_of::<StepHeader>();

/// A log of uncommitted operations in a memfd. The supervisor keeps a copy of the descriptor and passes it to
/// the next daemon.
#[derive(Debug)]
pub struct RedoLog {
    memory: Arc<File>,
    area: Area,
    record: Vec<u8>,
}

/// The part of the redo log that is being filled: the sequence number of its journal transaction, and the
/// number of bytes that its records occupy.
#[derive(Clone, Copy, Debug, Default)]
struct Area {
    sequence: u64,
    bytes: u64,
}

#[derive(Clone, Copy, Debug, Default, FromBytes, Immutable, IntoBytes, KnownLayout)]
#[repr(C)]
struct FileHeader {
    layout: u32,
    is_frozen: u32,
}

/// The version of the file layout. Increment it if records change, other than by a new kind of step, which an
/// older reader refuses.
const LAYOUT: u32 = 2;

#[derive(Clone, Copy, Debug, FromBytes, Immutable, IntoBytes, KnownLayout)]
#[repr(C)]
struct RecordHeader {
    /// Nonzero once the record's data writes have reached the device. Set later, so the checksum excludes it.
    is_written: u32,
    /// CRC-32 of the rest of the redo record's header and of the changes that follow it.
    checksum: u32,
    sequence: u64,
    request: u64,
    /// The index of the request's ID in the table of slots.
    slot: u64,
    statfs: StatfsChange,
    steps_bytes: u64,
}

const UNSUMMED_BYTES: usize = 8;

/// The header of one change within a redo record (the saved effects of one uncommitted operation). `len`
/// bytes of data follow, except for the kinds `REVOKE` and `ZEROES`.
#[derive(Clone, Copy, Debug, FromBytes, Immutable, IntoBytes, KnownLayout)]
#[repr(C)]
struct StepHeader {
    kind: u32,
    /// Byte offset of the change within the block.
    at: u32,
    /// Where the change applies: a block address or, for the change kinds that write data, a byte offset
    /// on the device.
    addr: u64,
    len: u64,
}

const REVOKE: u32 = 0;
const METADATA: u32 = 1;
const DATA: u32 = 2;
/// A flag on a `METADATA` or `DATA` change in a redo record: the block is newly allocated, and starts out as
/// zeroes.
const NEW: u32 = 4;
const WRITE: u32 = 8;
const ZEROES: u32 = 9;
/// A new data block that is kept in memory until the commit, and a write to such a block. Only on a shared mount.
const BUFFER: u32 = 10;
const BUFFERED_WRITE: u32 = 11;

/// One parsed change from a redo record, for the next mount daemon to reapply.
#[derive(Debug, Eq, PartialEq)]
pub(crate) enum RedoOp {
    Revoke(u64),
    Buffer(u64),
    Change { addr: u64, state: BufferState, is_new: bool, at: usize, bytes: Vec<u8> },
    Write { offset: u64, bytes: Vec<u8> },
    Zeroes { offset: u64, len: u64 },
}

/// The parsed redo record of one operation.
#[derive(Debug)]
pub(crate) struct Record {
    /// The sequence number of the log header that commits the operation's transaction.
    pub sequence: u64,
    request: u64,
    slot: usize,
    pub statfs: StatfsChange,
    pub steps: Vec<RedoOp>,
}

impl RedoLog {
    /// Creates an empty redo log in a new memfd.
    ///
    /// # Errors
    /// If the memfd cannot be created or written.
    pub fn new() -> io::Result<Self> {
        let redo = Self::from_file(File::from(rustix::fs::memfd_create("gfs2-redo", MemfdFlags::CLOEXEC)?));
        redo.set_frozen(false)?;
        redo.memory.set_len(AREAS_OFFSET)?;
        Ok(redo)
    }

    /// Opens the redo log that a previous daemon left in `memory`.
    ///
    /// # Errors
    /// `InvalidData` if its layout version differs; otherwise any error from reading it.
    pub fn inherit(memory: OwnedFd) -> io::Result<Self> {
        let redo = Self::from_file(File::from(memory));
        let layout = redo.file_header()?.layout;
        if layout != LAYOUT {
            let why = format!("the redo log has layout version {layout}, but this program needs {LAYOUT}");
            return Err(io::Error::new(io::ErrorKind::InvalidData, why));
        }
        Ok(redo)
    }

    fn from_file(memory: File) -> Self {
        Self { memory: Arc::new(memory), area: Area::default(), record: Vec::new() }
    }

    fn file_header(&self) -> io::Result<FileHeader> {
        let mut header = FileHeader::default();
        self.memory.read_exact_at(header.as_mut_bytes(), 0)?;
        Ok(header)
    }

    pub(crate) fn is_frozen(&self) -> io::Result<bool> {
        Ok(self.file_header()?.is_frozen != 0)
    }

    pub(crate) fn set_frozen(&self, is_frozen: bool) -> io::Result<()> {
        let header = FileHeader { layout: LAYOUT, is_frozen: u32::from(is_frozen) };
        self.memory.write_all_at(header.as_bytes(), 0)
    }

    pub(crate) fn write_failures(&self) -> io::Result<WriteFailures> {
        let mut failures = WriteFailures::new_zeroed();
        self.memory.read_exact_at(failures.as_mut_bytes(), WRITE_FAILURES_OFFSET)?;
        Ok(failures)
    }

    pub(crate) fn set_write_failures(&self, failures: &WriteFailures) -> io::Result<()> {
        self.memory.write_all_at(failures.as_bytes(), WRITE_FAILURES_OFFSET)
    }

    pub(crate) fn write_marker(&self) -> WriteMarker {
        WriteMarker(Arc::clone(&self.memory))
    }

    /// Returns whether the running transaction's records fill more than half of their space in the redo log,
    /// in which case the transaction should be committed.
    pub(crate) fn is_half_full(&self) -> bool {
        self.area.bytes > AREA_BYTES / 2
    }

    fn push(&mut self, kind: u32, at: usize, addr: u64, len: u64, bytes: &[u8]) {
        self.record.extend_from_slice(StepHeader { kind, at: at as u32, addr, len }.as_bytes());
        self.record.extend_from_slice(bytes);
    }

    /// Starts the redo record of a new operation, discarding any unfinished record.
    pub(crate) fn begin(&mut self) {
        self.record.clear();
        self.record.resize(size_of::<RecordHeader>(), 0);
    }

    pub(crate) fn revoke(&mut self, addr: u64) {
        self.push(REVOKE, 0, addr, 0, &[]);
    }

    pub(crate) fn buffer(&mut self, buffered: &BufferedWrites) {
        buffered.new_blocks.iter().for_each(|addr| self.push(BUFFER, 0, *addr, 0, &[]));
        for (offset, bytes) in &buffered.parts {
            self.push(BUFFERED_WRITE, 0, *offset, bytes.len() as u64, bytes);
        }
    }

    /// Adds the byte ranges in which block `addr` has changed from `before` to `after` to the redo record of
    /// the current operation. `before` is `None` for a newly allocated block.
    pub(crate) fn change(&mut self, addr: u64, state: BufferState, before: Option<&[u8]>, after: &[u8]) {
        let state = if state == BufferState::Data { DATA } else { METADATA };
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

    /// Appends the redo record of the current operation to the redo log. Returns `None` if it does not fit or
    /// cannot be written. Otherwise the inner value is the record's offset if it contains writes of file
    /// data, so that `WriteMarker` can later mark them as completed.
    pub(crate) fn end(
        &mut self,
        sequence: u64,
        tag: Option<&RedoTag<'_>>,
        statfs: StatfsChange,
        writes: &[DataWrite],
    ) -> Option<Option<u64>> {
        let mut has_writes = false;
        for DataWrite { offset, source } in writes {
            match source {
                WriteSource::Bytes(bytes) => self.push(WRITE, 0, *offset, bytes.len() as u64, bytes),
                WriteSource::Zeroes(len) => self.push(ZEROES, 0, *offset, *len, &[]),
                // The kernel resends the payload of an unanswered write, but only after the replay has been committed.
                WriteSource::Payload { range, is_first: true } => {
                    self.push(ZEROES, 0, *offset, range.len() as u64, &[])
                }
                WriteSource::Payload { is_first: false, .. } => continue,
            }
            has_writes = true;
        }
        if self.area.sequence != sequence {
            self.area = Area { sequence, bytes: 0 };
        }
        let steps_bytes = (self.record.len() - size_of::<RecordHeader>()) as u64;
        let (request, slot) = tag.map_or((0, 0), |tag| (tag.id(), tag.slot()));
        let head = RecordHeader { is_written: 0, checksum: 0, sequence, request, slot, statfs, steps_bytes };
        self.record[..size_of::<RecordHeader>()].copy_from_slice(head.as_bytes());
        let sum = crc32fast::hash(&self.record[UNSUMMED_BYTES..]);
        self.record[4..UNSUMMED_BYTES].copy_from_slice(&sum.to_ne_bytes());
        let at = area_offset(sequence) + self.area.bytes;
        if self.area.bytes + self.record.len() as u64 > AREA_BYTES {
            return None;
        }
        self.memory.write_all_at(&self.record, at).ok()?;
        if request != 0 {
            let offset = REQUEST_SLOTS_OFFSET + slot * size_of::<u64>() as u64;
            self.memory.write_all_at(&request.to_ne_bytes(), offset).ok()?;
        }
        self.area.bytes += (self.record.len() as u64).next_multiple_of(8);
        Some(has_writes.then_some(at))
    }

    /// Returns the IDs in the slots of previous daemons; some of them may be unanswered.
    /// Also stores the IDs, so that they outlive `records`.
    pub(crate) fn take_over(&mut self, records: &[Record]) -> io::Result<FxHashSet<u64>> {
        let [mut slots, mut inherited] = [[0_u64; REQUEST_SLOTS]; 2];
        self.memory.read_exact_at(slots.as_mut_bytes(), REQUEST_SLOTS_OFFSET)?;
        self.memory.read_exact_at(inherited.as_mut_bytes(), INHERITED_IDS_OFFSET)?;
        // A daemon may have died after writing a record and before storing its request ID.
        for record in records.iter().filter(|record| record.request != 0) {
            slots[record.slot] = record.request;
        }
        let known: BTreeSet<u64> =
            slots.into_iter().chain(inherited).filter(|request| *request != 0).collect();
        // The kernel's request IDs increase, so if there are too many, the lowest were answered long ago.
        let mut latest = known.iter().rev();
        inherited.fill_with(|| latest.next().copied().unwrap_or_default());
        self.memory.write_all_at(inherited.as_bytes(), INHERITED_IDS_OFFSET)?;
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
        let mut head = [0; size_of::<RecordHeader>()];
        if room < head.len() as u64 || self.memory.read_exact_at(&mut head, at).is_err() {
            return Ok(None);
        }
        let Ok(known) = RecordHeader::read_from_bytes(&head) else { return Ok(None) };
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
        if sum.finalize() != known.checksum {
            // The process died while writing the record, so the operation was never acknowledged.
            return Ok(None);
        }
        let steps = parse_steps(&steps, known.is_written != 0).ok_or(io::ErrorKind::InvalidData)?;
        let RecordHeader { request, slot, statfs, steps_bytes, .. } = known;
        let slot = slot as usize % REQUEST_SLOTS;
        let bytes = (head.len() as u64 + steps_bytes).next_multiple_of(8);
        Ok(Some((Record { sequence, request, slot, statfs, steps }, bytes)))
    }

    /// Discards all records in the redo log. The log's tables of recent FUSE request IDs are kept.
    pub(crate) fn clear(&mut self) -> io::Result<()> {
        self.area = Area::default();
        self.memory.set_len(AREAS_OFFSET)
    }
}

impl AsFd for RedoLog {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.memory.as_fd()
    }
}

/// A handle for marking the file data writes in a redo record as completed, so that a restarted mount daemon
/// does not repeat them. It works without holding the file system's `core` mutex.
#[derive(Debug)]
pub(crate) struct WriteMarker(Arc<File>);

impl WriteMarker {
    pub fn mark_written(&self, record: u64) -> io::Result<()> {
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
    // Most of a block is unchanged, and whole lines are compared with vector instructions.
    const LINE: usize = 128;
    // `==` would call memcmp for each line.
    let is_equal = |new: &[u8; LINE], old: &[u8; LINE]| {
        let words = new.as_chunks::<WORD>().0.iter().zip(old.as_chunks::<WORD>().0);
        words.fold(0, |bits: u64, (new, old)| bits | (u64::from_ne_bytes(*new) ^ u64::from_ne_bytes(*old)))
            == 0
    };
    let lines = after[from..].as_chunks::<LINE>().0.iter();
    let equal = match before {
        Some(before) => lines
            .zip(before[from..].as_chunks::<LINE>().0)
            .take_while(|(new, old)| is_equal(new, old))
            .count(),
        None => lines.take_while(|line| is_equal(line, &[0; LINE])).count(),
    };
    let start = (from + equal * LINE..after.len()).step_by(WORD).find(|at| differs(*at))?;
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

/// Parses the changes in a redo record, omitting data writes if `is_written` is set. Returns `None` if they
/// are malformed.
fn parse_steps(mut bytes: &[u8], is_written: bool) -> Option<Vec<RedoOp>> {
    let mut steps = Vec::new();
    while !bytes.is_empty() {
        let (step, rest) = StepHeader::read_from_prefix(bytes).ok()?;
        let StepHeader { kind, at, addr, len } = step;
        let own = if matches!(kind, REVOKE | ZEROES) { 0 } else { len as usize };
        let (own, rest) = rest.split_at_checked(own)?;
        bytes = rest;
        steps.push(match kind {
            REVOKE => RedoOp::Revoke(addr),
            WRITE | ZEROES if is_written => continue,
            BUFFER => RedoOp::Buffer(addr),
            WRITE | BUFFERED_WRITE => RedoOp::Write { offset: addr, bytes: own.to_vec() },
            ZEROES => RedoOp::Zeroes { offset: addr, len },
            change => {
                let state = match change & !NEW {
                    METADATA => BufferState::Metadata,
                    DATA => BufferState::Data,
                    _ => return None,
                };
                let is_new = change & NEW != 0;
                RedoOp::Change { addr, state, is_new, at: at as usize, bytes: own.to_vec() }
            }
        });
    }
    Some(steps)
}
