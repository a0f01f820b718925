//! Reads the journal of a Lockstep brick.

use std::fs::{self, File};
use std::io::{self, Read, Seek, SeekFrom};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use gluster_format::journal::{HEADER, Record, SEGMENT_BYTES, segment_name, segment_number};

/// How much one server reads at once, over all its bricks. Its reply is about five times as long, and must fit an RPC record.
const SERVER_BYTES: u64 = 1 << 20;

const PAGE_BYTES_MIN: u64 = 32 << 10;
const PAGE_BYTES_MAX: u64 = 256 << 10;

const NAME_BYTES_MAX: usize = 255;

/// A segment's number, and an offset in it.
pub type Position = (u64, u64);

/// How much is read at once from each of a server's `bricks`. A round flushes the secondary several times and handles each
/// name once, so large pages shorten a backlog.
pub fn page_bytes(bricks: usize) -> u64 {
    (SERVER_BYTES / bricks.max(1) as u64).clamp(PAGE_BYTES_MIN, PAGE_BYTES_MAX)
}

/// The files of a journal.
pub trait Segments {
    /// The numbers in order, each with its segment's length.
    ///
    /// # Errors
    /// If the disk fails.
    fn list(&self) -> io::Result<Vec<Position>>;

    /// Reads up to `size` bytes.
    ///
    /// # Errors
    /// If the disk fails, or the segment is gone.
    fn read(&self, from: Position, size: u64) -> io::Result<Vec<u8>>;
}

/// The journal's directory.
impl Segments for PathBuf {
    fn list(&self) -> io::Result<Vec<Position>> {
        list_segments(self)
    }

    fn read(&self, (number, offset): Position, size: u64) -> io::Result<Vec<u8>> {
        read_part(&self.join(segment_name(number)), offset, size)
    }
}

fn list_segments(directory: &Path) -> io::Result<Vec<Position>> {
    let entries = match fs::read_dir(directory) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
        entries => entries?.collect::<io::Result<Vec<_>>>()?,
    };
    let describe = |entry: &fs::DirEntry| {
        Some((segment_number(entry.file_name().as_encoded_bytes())?, entry.metadata().ok()?.len()))
    };
    let mut all: Vec<Position> = entries.iter().filter_map(describe).collect();
    all.sort_unstable();
    Ok(all)
}

/// When the brick has last written all its records, if it has a journal.
pub fn flushed_s(directory: &Path) -> io::Result<Option<u64>> {
    let Some((newest, _)) = list_segments(directory)?.pop() else { return Ok(None) };
    Ok(Some(fs::metadata(directory.join(segment_name(newest)))?.mtime().try_into().unwrap_or(0)))
}

/// Whether one run of the brick has written all of the `segments` from the number `first` on.
pub fn is_of_one_run(segments: &[Position], first: u64) -> bool {
    let later = &segments[segments.partition_point(|(number, _)| *number < first)..];
    later.first().is_some_and(|(number, _)| *number == first)
        && later.iter().rev().skip(1).all(|(_, length)| *length >= SEGMENT_BYTES)
}

pub fn read_part(path: &Path, offset: u64, size: u64) -> io::Result<Vec<u8>> {
    let mut file = File::open(path)?;
    let mut bytes = Vec::new();
    file.seek(SeekFrom::Start(offset))?;
    file.take(size).read_to_end(&mut bytes).map(|_| bytes)
}

/// Turns a record that describes no possible change into a gap. It could never be applied, and may be what is left
/// of a real change.
pub fn gap_if_impossible(record: Record) -> Record {
    let is_possible = match &record {
        Record::Entry(_, name) => {
            let is_reserved = matches!(&name[..], b"" | b"." | b"..");
            !is_reserved && name.len() <= NAME_BYTES_MAX && !name.contains(&b'/') && !name.contains(&0)
        }
        Record::Data(_, start, end) => start <= end,
        Record::Gap | Record::Attributes(_) => true,
    };
    if is_possible { record } else { Record::Gap }
}

/// Adds some records from `from` on. Returns where they end, and how many bytes follow. Whatever is missing or damaged
/// becomes a gap.
pub fn read(
    segments: &dyn Segments,
    from: Position,
    page_bytes: u64,
    records: &mut Vec<Record>,
) -> io::Result<(Position, u64)> {
    let all = segments.list()?;
    let Some(&end) = all.last() else { return Ok((from, 0)) };
    let Some(&(number, length)) = all.iter().find(|(number, length)| *number == from.0 && *length >= from.1)
    else {
        // The comparison of the volumes covers all earlier records.
        records.push(Record::Gap);
        return Ok(((end.0, 0), end.1));
    };
    let bytes = segments.read(from, page_bytes)?;
    let mut rest = if from.1 == 0 { bytes.strip_prefix(HEADER).unwrap_or(&[0]) } else { &bytes[..] };
    let is_damaged = loop {
        match Record::read(&mut rest) {
            Ok(Some(record)) => records.push(gap_if_impossible(record)),
            Ok(None) => break false,
            Err(_) => break true,
        }
    };
    records.extend(is_damaged.then_some(Record::Gap));
    let has_ended = is_damaged || from.1 + bytes.len() as u64 >= length;
    let next = match (has_ended && number < end.0, is_damaged) {
        // A record that was cut short is followed by a gap in the next segment.
        (true, _) => (number + 1, 0),
        (false, true) => (number, length),
        (false, false) => (number, from.1 + (bytes.len() - rest.len()) as u64),
    };
    let unread = all.iter().filter(|(number, _)| *number >= next.0);
    let left = unread.map(|(_, length)| *length).fold(0, u64::saturating_add);
    Ok((next, if has_ended && number == end.0 { 0 } else { left.saturating_sub(next.1).max(1) }))
}
