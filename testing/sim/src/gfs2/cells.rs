//! The contents of the workload's files. A file consists of cells, each filled with the stamp of one write.

use std::ops::Range;

use super::history::{CallId, History, Object, Tag};

/// A cell lies within one block, so a power cut does not tear it.
pub const CELL_BYTES: u64 = 512;

/// The oracle follows this many cells at the start of each file.
pub const CELLS: u32 = 24;

/// The bits of a file's mode that the workload sets.
pub const PERMISSIONS: u32 = 0o777;

pub fn offset_of(cell: u32) -> u64 {
    u64::from(cell) * CELL_BYTES
}

pub fn bytes_of(cells: &Range<u32>) -> Range<u64> {
    offset_of(cells.start)..offset_of(cells.end)
}

/// The number of whole cells in this many bytes.
pub fn count(bytes: u64) -> u32 {
    (bytes / CELL_BYTES) as u32
}

pub fn fill(stamp: u32, cells: u32) -> Vec<u8> {
    stamp.to_le_bytes().repeat(offset_of(cells) as usize / size_of::<u32>())
}

/// The stamp that `bytes` repeats.
pub fn stamp_of(bytes: &[u8]) -> Result<u32, String> {
    let first = bytes.first_chunk().filter(|_| bytes[4..] == bytes[..bytes.len() - 4]);
    first
        .map(|first| u32::from_le_bytes(*first))
        .ok_or_else(|| format!("reads bytes that no call wrote: {bytes:x?}"))
}

/// Has the oracle check the bytes that a call read from a file, starting at the cell `first`.
pub fn read_data(
    history: &mut History,
    call: CallId,
    file: Tag,
    mut first: u32,
    bytes: &[u8],
) -> Result<(), String> {
    let stamps: Vec<u32> = bytes.chunks(CELL_BYTES as usize).map(stamp_of).collect::<Result<_, _>>()?;
    for run in stamps.chunk_by(u32::eq) {
        history.read(call, Object::Data(file), first..first + run.len() as u32, run[0])?;
        first += run.len() as u32;
    }
    Ok(())
}

/// Has the oracle check the size and mode of a file.
pub fn read_attributes(
    history: &mut History,
    call: CallId,
    file: Tag,
    size: u64,
    mode: u32,
) -> Result<(), String> {
    if !size.is_multiple_of(CELL_BYTES) {
        return Err(format!("sees the size {size} in #{file}, which no call set"));
    }
    let end = count(size).min(CELLS);
    history.read(call, Object::Extent(file), end.saturating_sub(1)..end, 1)?;
    history.read(call, Object::Extent(file), end..(end + 1).min(CELLS), 0)?;
    history.read(call, Object::Mode(file), 0..1, mode & PERMISSIONS)
}
