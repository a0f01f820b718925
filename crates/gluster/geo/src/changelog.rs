//! Reads the changelogs that GlusterFS's bricks write, in their default text encoding.

use std::fs;
use std::io;
use std::ops::Range;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use gluster_format::Gfid;
use gluster_format::journal::Record;
use jiff::Timestamp;
use uuid::Uuid;

use crate::journal::{gap_if_impossible, read_part};

const DIRECTORY: &str = ".glusterfs/changelogs";

/// The file that a brick writes to. When its period ends, it gets the time as a suffix.
const ACTIVE: &str = "CHANGELOG";

const HEADER_END: &[u8] = b"encoding : 2\n";
const HEADER_BYTES_MAX: u64 = 64;
const PAGE_BYTES: u64 = 64 << 10;

/// The time up to which all files have been read, and an offset in the next one.
pub type Position = (u64, u64);

pub struct Progress {
    pub next: Position,
    pub backlog_bytes: u64,
    /// When the active file was begun, if it has records that cannot be read yet.
    pub unread_since_s: Option<u64>,
}

/// Collects the closed files after `after_s`. They lie in the top directory, or below YYYY/MM/DD.
fn collect(
    directory: &Path,
    first_day: &str,
    after_s: u64,
    found: &mut Vec<(u64, PathBuf)>,
) -> io::Result<()> {
    let (first, rest) = first_day.split_once('/').unwrap_or((first_day, ""));
    for entry in fs::read_dir(directory)? {
        let entry = entry?;
        let name = entry.file_name().to_string_lossy().into_owned();
        if let Some(time) = name.strip_prefix("CHANGELOG.").and_then(|time| time.parse().ok()) {
            found.extend((time > after_s).then(|| (time, entry.path())));
        } else if name.bytes().all(|byte| byte.is_ascii_digit())
            && *name >= *first
            && entry.file_type()?.is_dir()
        {
            collect(&entry.path(), if name == first { rest } else { "" }, after_s, found)?;
        }
    }
    Ok(())
}

/// The marks from which GlusterFS can continue with its changelogs. From any other it crawls, and misses renames and deletions.
pub fn history(brick: &Path) -> Option<Range<u64>> {
    let text = |path: &Path, name: &str| {
        let mut value = [0; 64];
        let length = rustix::fs::getxattr(path, name, &mut value).ok()?;
        Some(str::from_utf8(&value[..length]).ok()?.trim_end_matches('\0').to_owned())
    };
    let directory = brick.join(DIRECTORY).join("htime");
    let first: u64 =
        text(&directory, "trusted.glusterfs.current_htime")?.strip_prefix("HTIME.")?.parse().ok()?;
    let last = text(&directory.join(format!("HTIME.{first}")), "trusted.glusterfs.htime")?;
    Some(first..last.split_once(':')?.0.parse().ok()?)
}

fn gfid(text: &[u8]) -> Option<Gfid> {
    Uuid::try_parse_ascii(text.get(..36)?).ok().map(Uuid::into_bytes)
}

/// Fields end with a NUL. Only the first of a record and those with a name matter.
fn parse(field: &[u8]) -> Option<Record> {
    match field {
        [b'D', text @ ..] if text.len() == 36 => Some(Record::Data(gfid(text)?, 0, u64::MAX)),
        [b'M', text @ ..] if text.len() == 36 => gfid(text).map(Record::Attributes),
        _ => Some(Record::Entry(gfid(field)?, field.get(36..)?.strip_prefix(b"/")?.to_vec())),
    }
}

/// Adds the records of one page, and returns the offset of the next.
fn read_page(path: &Path, offset: u64, records: &mut Vec<Record>) -> io::Result<Option<u64>> {
    if offset > path.metadata()?.len() {
        records.push(Record::Gap);
        return Ok(None);
    }
    let bytes = read_part(path, offset, PAGE_BYTES)?;
    let header =
        || bytes.windows(HEADER_END.len()).position(|it| it == HEADER_END).map(|at| at + HEADER_END.len());
    let start = if offset == 0 && !bytes.is_empty() { header() } else { Some(0) };
    let is_last = (bytes.len() as u64) < PAGE_BYTES;
    let end = bytes.iter().rposition(|byte| *byte == 0).map(|at| at + 1).or(is_last.then_some(bytes.len()));
    let Some((fields, end)) = start.zip(end).and_then(|(start, end)| Some((bytes.get(start..end)?, end)))
    else {
        records.push(Record::Gap);
        return Ok(None);
    };
    records.extend(fields.split(|byte| *byte == 0).filter_map(parse).map(gap_if_impossible));
    let is_whole = bytes.is_empty() || bytes.ends_with(&[0]) || bytes.ends_with(HEADER_END);
    if is_last && !is_whole {
        records.push(Record::Gap);
    }
    Ok((!is_last).then_some(offset + end as u64))
}

/// Adds some records from `from` on. `is_written` tells whether GlusterFS's brick is running.
pub fn read(
    brick: &Path,
    from: Position,
    is_written: bool,
    records: &mut Vec<Record>,
) -> io::Result<Progress> {
    let directory = brick.join(DIRECTORY);
    let mut progress = Progress { next: from, backlog_bytes: 0, unread_since_s: None };
    let Ok(active) = directory.join(ACTIVE).metadata() else {
        let missing = || {
            io::Error::other(format!(
                "GlusterFS's brick has no changelog in {DIRECTORY}: reset changelog.changelog-dir"
            ))
        };
        return if is_written { Err(missing()) } else { Ok(progress) };
    };
    let closed_s = active.mtime().max(0) as u64 + 1;
    if !is_written && closed_s <= from.0 {
        return Ok(progress);
    }
    // The brick may name the day in any time zone.
    let day = Timestamp::from_second((from.0 as i64).saturating_sub(86_400))
        .unwrap_or_default()
        .strftime("%Y/%m/%d")
        .to_string();
    let mut files = Vec::new();
    collect(&directory, &day, from.0, &mut files)?;
    files.sort();
    if !is_written {
        files.push((
            closed_s.max(files.last().map_or(0, |(time, _)| time.saturating_add(1))),
            directory.join(ACTIVE),
        ));
    } else if active.len() > HEADER_BYTES_MAX {
        // A file has one record in a period, however often it is written, so the period must end first.
        let begun = active.created().ok().and_then(|time| time.duration_since(SystemTime::UNIX_EPOCH).ok());
        progress.unread_since_s = Some(begun.map_or(from.0, |time| time.as_secs()));
    }
    if let Some((time, path)) = files.first() {
        progress.next = read_page(path, from.1, records)?.map_or((*time, 0), |offset| (from.0, offset));
    }
    let unread = files.iter().filter(|(time, _)| *time > progress.next.0);
    progress.backlog_bytes =
        unread.map(|(_, path)| path.metadata().map_or(0, |it| it.len()).max(1)).fold(0, u64::saturating_add);
    Ok(progress)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_a_damaged_changelog_may_have_lost_is_a_gap() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let id = Uuid::from_bytes([1; 16]);
        let records = |body: &str, offset: u64| {
            fs::write(file.path(), format!("GlusterFS Changelog | encoding : 2\n{body}")).unwrap();
            let mut records = Vec::new();
            assert_eq!(read_page(file.path(), offset, &mut records).unwrap(), None);
            records
        };
        assert_eq!(records("", 0), []);
        assert_eq!(records(&format!("M{id}\0D0101"), 0), [Record::Attributes([1; 16]), Record::Gap]);
        assert_eq!(records("D0101", 0), [Record::Gap]);
        assert_eq!(records(&format!("{id}/..\0"), 0), [Record::Gap]);
        assert_eq!(records(&format!("M{id}\0"), 1000), [Record::Gap]);
    }
}
