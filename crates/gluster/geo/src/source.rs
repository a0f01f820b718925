//! One session's cursor in the records of one brick. It is stored on the brick, so any server can continue.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use gluster_format::journal::{CLOSED, DIRECTORY, Record, segment_name};
use os::atomic_file::{self, Durability};
use rustix::fs::{CWD, RenameFlags, XattrFlags};
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::{Segments, changelog, journal};

const VERSION: u32 = 1;

/// Far more than a cursor's JSON takes.
const CURSOR_BYTES_MAX: u64 = 64 << 10;

/// How old a change can be when a brick writes its record.
const FLUSH_DELAY_S: u64 = 1;

#[derive(Clone, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
pub struct Cursor {
    version: u32,
    journal: journal::Position,
    changelog: changelog::Position,
    /// The records before this cursor do not cover all differences.
    pub needs_crawl: bool,
    /// Changes after this time may lack their records, if there is a gap.
    pub synced_s: Option<u64>,
    /// A comparison of the volumes has been completed with this brick, so all that is on the secondary has come from the primary.
    pub has_compared: bool,
    /// The brick has had a stored cursor of the session.
    #[serde(default)]
    was_stored: bool,
    /// The primary may have lost files, and no comparison has been completed since.
    #[serde(default)]
    pub(crate) has_lost_files: bool,
    /// The number of the primary's subvolumes.
    #[serde(default)]
    pub(crate) sets: Option<usize>,
    /// The serial number of a stamp that all subvolumes of the secondary have stored.
    #[serde(default)]
    pub(crate) serial: Option<u64>,
    /// Like `serial`, but it advances while the brick `was_down` too, so that only a restore or a lost server holds it back.
    #[serde(default)]
    pub(crate) stored_serial: Option<u64>,
    /// The brick did not run in the last round, or has not been healed since, so `serial` is that of the last changes that it has.
    #[serde(default)]
    pub(crate) was_down: bool,
    /// The other bricks of the set have been seen to have nothing that this one lacks, and it has run ever since.
    #[serde(default)]
    pub(crate) is_current: bool,
}

#[derive(Clone, Debug, Deserialize, Serialize)]
pub struct Page {
    pub records: Vec<Record>,
    /// The cursor after the records.
    pub next: Cursor,
    pub backlog_bytes: u64,
    /// The time up to which all changes have been read, if there is no backlog.
    pub read_until_s: u64,
    /// Unless it is GlusterFS's, a running brick without a journal would lose changes.
    pub has_journal: bool,
    /// For a brick without a cursor: the time up to which an earlier session between these volumes had copied its changes.
    #[serde(default)]
    pub(crate) earlier_synced_s: Option<u64>,
}

impl Cursor {
    fn new(now_s: u64) -> Self {
        Self { version: VERSION, changelog: (now_s, 0), ..Self::default() }
    }

    /// Whether the cursor may be one of a brick's present disk, and not of one that this has replaced.
    pub const fn fits(&self, has_stored_cursor: bool) -> bool {
        !self.was_stored || has_stored_cursor
    }

    pub const fn note_stored(&mut self, has_stored_cursor: bool) {
        self.was_stored |= has_stored_cursor;
    }
}

impl Page {
    /// Whether the brick had no cursor.
    pub(crate) const fn is_first(&self) -> bool {
        self.next.synced_s.is_none()
    }

    /// Reads the records of Lockstep's brick after `from`. Without a cursor, they begin with a gap.
    ///
    /// # Errors
    /// If the brick's disk fails.
    pub fn of_journal(
        segments: &dyn Segments,
        from: Option<Cursor>,
        page_bytes: u64,
        now_s: u64,
    ) -> io::Result<Self> {
        let all = segments.list()?;
        let newest = all.last().map(|(number, _)| *number);
        let mut records = Vec::from_iter(from.is_none().then_some(Record::Gap));
        let mut next =
            from.unwrap_or_else(|| Cursor { journal: (newest.unwrap_or(0), 0), ..Cursor::new(now_s) });
        next.is_current &= journal::is_of_one_run(&all, next.journal.0);
        let backlog_bytes;
        (next.journal, backlog_bytes) = journal::read(segments, next.journal, page_bytes, &mut records)?;
        let read_until_s = now_s.saturating_sub(FLUSH_DELAY_S);
        Ok(Self {
            records,
            next,
            backlog_bytes,
            read_until_s,
            has_journal: newest.is_some(),
            earlier_synced_s: None,
        })
    }
}

pub struct Source<'a> {
    pub brick: &'a Path,
    pub session: Uuid,
    /// The ids of the primary and the secondary volume.
    pub volumes: [Uuid; 2],
    /// GlusterFS has run the session, so its mark on the brick counts.
    pub is_taken_over: bool,
    pub runs_glusterfs: bool,
    /// From [`page_bytes`](crate::page_bytes).
    pub page_bytes: u64,
}

fn cursor_path(brick: &Path, session: Uuid) -> PathBuf {
    brick.join(DIRECTORY).join(format!("{session}.cursor"))
}

fn read_cursor(path: &Path) -> io::Result<Cursor> {
    let cursor: Cursor = serde_json::from_slice(&journal::read_part(path, 0, CURSOR_BYTES_MAX)?)?;
    if cursor.version != VERSION {
        let why = format!("it has version {}, not {VERSION}", cursor.version);
        return Err(io::Error::new(io::ErrorKind::InvalidData, why));
    }
    Ok(cursor)
}

impl Source<'_> {
    /// The xattr of the brick's root in which GlusterFS keeps its cursor: seconds and nanoseconds, both big-endian.
    fn mark_name(&self, kind: &str) -> String {
        format!("trusted.glusterfs.{}.{}.{kind}", self.volumes[0], self.volumes[1])
    }

    fn mark(&self, kind: &str) -> Option<u64> {
        let mut value = [0; 8];
        let length = rustix::fs::getxattr(self.brick, self.mark_name(kind), &mut value).ok()?;
        let seconds = i32::from_be_bytes(*value.first_chunk()?);
        u64::try_from(seconds).ok().filter(|seconds| length == value.len() && *seconds > 0)
    }

    fn stored_cursor(&self) -> Option<Cursor> {
        let stored = read_cursor(&cursor_path(self.brick, self.session));
        let mark = self.mark("stime").filter(|_| self.is_taken_over);
        match (stored, mark) {
            // GlusterFS has come further, after a hand-back.
            (Ok(cursor), Some(mark))
                if mark > cursor.changelog.0 && cursor.synced_s.is_none_or(|own| mark > own) =>
            {
                Some(Cursor { changelog: (mark, 0), ..cursor })
            }
            (Err(error), Some(mark)) if error.kind() == io::ErrorKind::NotFound => {
                Some(Cursor { synced_s: Some(mark), ..Cursor::new(mark) })
            }
            (Ok(cursor), _) => Some(cursor),
            (Err(error), _) => {
                if error.kind() != io::ErrorKind::NotFound {
                    tracing::warn!(
                        "cannot read the cursor of geo-replication in {}: {error}. The session compares the volumes",
                        cursor_path(self.brick, self.session).display()
                    );
                }
                None
            }
        }
    }

    fn has_stored_cursor(&self) -> io::Result<bool> {
        cursor_path(self.brick, self.session).try_exists()
    }

    /// Whether a cursor may be one of this disk, and not of one that it has replaced.
    pub fn may_have(&self, cursor: &Cursor) -> bool {
        cursor.fits(self.has_stored_cursor().unwrap_or(true))
    }

    /// Reads the records after `from`, or else after the stored cursor.
    ///
    /// # Errors
    /// If the brick's disk fails.
    pub fn read(&self, from: Option<Cursor>, now_s: u64) -> io::Result<Page> {
        let directory = self.brick.join(DIRECTORY);
        // A brick whose disk is full or slow has records that it has not written.
        let flushed_s =
            journal::flushed_s(&directory)?.filter(|_| !self.runs_glusterfs).unwrap_or(now_s).min(now_s);
        let mut page =
            Page::of_journal(&directory, from.or_else(|| self.stored_cursor()), self.page_bytes, now_s)?;
        let progress =
            changelog::read(self.brick, page.next.changelog, self.runs_glusterfs, &mut page.records)?;
        page.next.changelog = progress.next;
        // Only the journal shows a restart.
        page.next.is_current &= !self.runs_glusterfs;
        if page.is_first() {
            page.earlier_synced_s = self.mark("entry_stime");
        }
        page.next.note_stored(self.has_stored_cursor()?);
        page.backlog_bytes = page.backlog_bytes.saturating_add(progress.backlog_bytes);
        page.read_until_s =
            progress.unread_since_s.unwrap_or(now_s).min(flushed_s).saturating_sub(FLUSH_DELAY_S);
        Ok(page)
    }

    /// Stores a cursor whose records have been applied, and removes the segments that all `sessions` have passed.
    ///
    /// # Errors
    /// If the brick's disk fails or is full.
    pub fn confirm(&self, cursor: &Cursor, sessions: &[Uuid]) -> io::Result<()> {
        let directory = self.brick.join(DIRECTORY);
        let cursors =
            sessions.iter().map(|id| read_cursor(&cursor_path(self.brick, *id)).map_or(0, |it| it.journal.0));
        let oldest = cursors.min().unwrap_or(0);
        let segments = directory.list()?;
        for (number, _) in segments.iter().rev().skip(1).filter(|(number, _)| *number < oldest) {
            // The brick may have removed it.
            let _ = fs::remove_file(directory.join(segment_name(*number)));
        }
        if !directory.exists() {
            self.create_journal(&directory)?;
        }
        atomic_file::replace(
            &cursor_path(self.brick, self.session),
            &serde_json::to_vec(cursor)?,
            0o600,
            Durability::Synced,
        )?;
        // GlusterFS continues here after a hand-back.
        let Some(synced_s) = cursor.synced_s.filter(|_| !cursor.needs_crawl) else { return Ok(()) };
        let set = |kind: &str, seconds: u64| {
            let value = [(seconds as u32).to_be_bytes(), [0; 4]].concat();
            rustix::fs::setxattr(self.brick, self.mark_name(kind), &value, XattrFlags::empty())
        };
        // It may copy contents again, but must not repeat changes of names.
        set("entry_stime", synced_s)?;
        Ok(set(
            "stime",
            changelog::history(self.brick).map_or(synced_s, |it| synced_s.min(it.end.saturating_sub(1))),
        )?)
    }

    /// While GlusterFS's brick runs, its changelogs have all changes, so Lockstep's brick need not begin with a gap.
    fn create_journal(&self, directory: &Path) -> io::Result<()> {
        if !self.runs_glusterfs {
            return fs::create_dir(directory);
        }
        let prepared = directory.with_extension("new");
        fs::create_dir_all(&prepared)?;
        fs::write(prepared.join(CLOSED), "")?;
        Ok(rustix::fs::renameat_with(CWD, &prepared, CWD, directory, RenameFlags::NOREPLACE)?)
    }

    /// Whether GlusterFS would miss nothing if it continued the session.
    pub fn is_ready_for_glusterfs(&self) -> bool {
        // After a new id, the mark may lie before changes that no changelog has.
        let Some(cursor) = self.stored_cursor() else { return self.mark("stime").is_none() };
        let mut records = Vec::new();
        let rest = journal::read(&self.brick.join(DIRECTORY), cursor.journal, self.page_bytes, &mut records);
        let can_continue = changelog::history(self.brick)
            .is_none_or(|it| self.mark("stime").is_some_and(|mark| it.contains(&mark)));
        can_continue
            && !cursor.needs_crawl
            && records.is_empty()
            && rest.is_ok_and(|(_, backlog)| backlog == 0)
    }
}

#[cfg(test)]
mod tests {
    use gluster_format::journal::{HEADER, SEGMENT_BYTES};

    use super::*;

    fn source(brick: &Path) -> Source<'_> {
        Source {
            brick,
            session: Uuid::nil(),
            volumes: [Uuid::nil(); 2],
            is_taken_over: false,
            runs_glusterfs: false,
            page_bytes: journal::page_bytes(1),
        }
    }

    fn write_segment(brick: &Path, number: u64, records: &[Record], tail: &[u8]) {
        let mut bytes = HEADER.to_vec();
        records.iter().for_each(|record| record.write(&mut bytes));
        fs::create_dir_all(brick.join(DIRECTORY)).unwrap();
        fs::write(brick.join(DIRECTORY).join(segment_name(number)), [&bytes, tail].concat()).unwrap();
    }

    fn drain(source: &Source<'_>) -> Vec<Record> {
        let mut all = Vec::new();
        loop {
            let page = source.read(None, 1000).unwrap();
            source.confirm(&page.next, &[source.session]).unwrap();
            all.extend(page.records);
            if page.backlog_bytes == 0 {
                return all;
            }
        }
    }

    #[test]
    fn records_come_once_and_whatever_is_lost_is_a_gap() {
        let brick = tempfile::tempdir().unwrap();
        let brick = brick.path();
        let many = Vec::from_iter((0..5000).map(|at| Record::Data([1; 16], at, at)));
        write_segment(brick, 0, &[], b"");
        assert_eq!(drain(&source(brick)), [Record::Gap]);
        write_segment(brick, 1, &many, b"D123");
        assert_eq!(drain(&source(brick)), many);
        assert_eq!(drain(&source(brick)), []);
        write_segment(brick, 2, &many[..1], b"\0\0");
        assert_eq!(drain(&source(brick)), [many[0].clone(), Record::Gap]);
        write_segment(brick, 9, &many[..1], b"");
        assert_eq!(drain(&source(brick)), [Record::Gap, many[0].clone()]);
        assert_eq!(drain(&source(brick)), []);
        assert_eq!(brick.join(DIRECTORY).list().unwrap().len(), 1);
    }

    #[test]
    fn a_brick_is_no_longer_known_to_be_current_after_a_restart() {
        let brick = tempfile::tempdir().unwrap();
        let brick = brick.path();
        write_segment(brick, 0, &[], b"");
        let cursor = Cursor { is_current: true, ..source(brick).read(None, 1000).unwrap().next };
        let is_current = || source(brick).read(Some(cursor.clone()), 1000).unwrap().next.is_current;
        assert!(is_current());
        write_segment(brick, 1, &[], b"");
        assert!(!is_current());
        write_segment(brick, 0, &[], &vec![b'G'; SEGMENT_BYTES as usize]);
        assert!(is_current(), "the first segment was full");
    }

    #[test]
    fn records_are_complete_only_up_to_the_last_flush() {
        let brick = tempfile::tempdir().unwrap();
        write_segment(brick.path(), 0, &[], b"");
        let segment = fs::File::open(brick.path().join(DIRECTORY).join(segment_name(0))).unwrap();
        segment.set_modified(std::time::UNIX_EPOCH + std::time::Duration::from_secs(700)).unwrap();
        assert_eq!(source(brick.path()).read(None, 1000).unwrap().read_until_s, 700 - FLUSH_DELAY_S);
    }

    #[test]
    fn damaged_files_are_read_to_their_end() {
        let id = Uuid::from_bytes([1; 16]);
        for seed in 0..150 {
            let brick = tempfile::tempdir().unwrap();
            let rng = &mut fastrand::Rng::with_seed(seed);
            let (brick, changelog) = (brick.path(), brick.path().join(".glusterfs/changelogs/CHANGELOG"));
            write_segment(brick, 0, &[], b"");
            drain(&source(brick));
            write_segment(
                brick,
                0,
                &[Record::Entry([1; 16], b"name".to_vec()), Record::Data([2; 16], 3, 4)],
                b"",
            );
            fs::create_dir_all(changelog.parent().unwrap()).unwrap();
            fs::write(
                &changelog,
                format!("GlusterFS Changelog | encoding : 2\nE{id}\x008\0{id}/old\0D{id}\0"),
            )
            .unwrap();
            let files =
                [changelog, brick.join(DIRECTORY).join(segment_name(0)), cursor_path(brick, Uuid::nil())];
            let file = &files[rng.usize(..files.len())];
            let mut bytes = fs::read(file).unwrap();
            let at = rng.usize(..bytes.len());
            match rng.u8(..3) {
                0 => bytes.truncate(at),
                1 => bytes[at..].fill(0),
                _ => bytes[at] = rng.u8(..),
            }
            fs::write(file, bytes).unwrap();
            drain(&source(brick));
            assert!(drain(&source(brick)).iter().all(|record| *record == Record::Gap), "seed {seed}");
        }
    }

    #[test]
    fn the_changelog_that_glusterfs_is_writing_waits() {
        let brick = tempfile::tempdir().unwrap();
        let brick = brick.path();
        let id = Uuid::from_bytes([1; 16]);
        let running = Source { runs_glusterfs: true, ..source(brick) };
        assert!(running.read(None, 1000).is_err(), "changes would be missed without a changelog");
        let header = "GlusterFS Changelog | version: v1.2 | encoding : 2\n";
        let day = brick.join(".glusterfs/changelogs/1970/01/01");
        fs::create_dir_all(&day).unwrap();
        fs::write(day.join("CHANGELOG.999"), format!("{header}M{id}\x0038\0")).unwrap();
        fs::write(day.join("CHANGELOG.1001"), format!("{header}E{id}\x008\0{id}/old\0{id}/new\0")).unwrap();
        fs::write(brick.join(".glusterfs/changelogs/CHANGELOG"), format!("{header}D{id}\0")).unwrap();
        let entry = |name: &str| Record::Entry([1; 16], name.into());
        assert_eq!(drain(&running), [Record::Gap, entry("old"), entry("new")]);
        assert!(brick.join(DIRECTORY).join(CLOSED).exists(), "a takeover of the brick needs no comparison");
        let stopped = source(brick);
        assert_eq!(drain(&stopped), [Record::Data([1; 16], 0, u64::MAX)]);
        assert_eq!(drain(&stopped), []);
    }

    #[test]
    fn a_new_session_learns_how_far_an_earlier_one_had_come() {
        let brick = tempfile::tempdir().unwrap();
        let earlier = source(brick.path());
        write_segment(brick.path(), 0, &[], b"");
        let first = earlier.read(None, 1000).unwrap();
        assert_eq!(first.earlier_synced_s, None);
        if let Err(error) = earlier.confirm(&Cursor { synced_s: Some(900), ..first.next }, &[]) {
            println!("skip marks: cannot set a trusted xattr: {error}");
            return;
        }
        let later = Source { session: Uuid::max(), ..source(brick.path()) };
        assert_eq!(later.read(None, 1000).unwrap().earlier_synced_s, Some(900));
    }
}
