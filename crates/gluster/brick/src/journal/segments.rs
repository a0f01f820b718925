//! The files of a journal.

use gluster_format::journal::{
    CLOSED, DIRECTORY, HEADER, Record, SEGMENT_BYTES, segment_name, segment_number,
};
use rustix::fs::{AtFlags, Mode, OFlags, Timespec, Timestamps, UTIME_NOW, UTIME_OMIT};
use rustix::io::{Errno, Result};

use crate::disk::{Fd, SyncScope};

/// Older segments are removed even if they have not been read.
const SEGMENTS_MAX: u64 = 64;

const TOUCH: Timestamps = Timestamps {
    last_access: Timespec { tv_sec: 0, tv_nsec: UTIME_OMIT },
    last_modification: Timespec { tv_sec: 0, tv_nsec: UTIME_NOW },
};

#[derive(Debug)]
pub struct Segments {
    root: Fd,
    /// The segment that is being written, with its length.
    current: Option<(Fd, u64)>,
    has_gap: bool,
}

fn unless_missing<T>(outcome: Result<T>) -> Result<Option<T>> {
    match outcome {
        Err(Errno::NOENT) => Ok(None),
        outcome => outcome.map(Some),
    }
}

impl Segments {
    /// Needs no free space.
    pub fn open(root: &Fd) -> Result<Self> {
        let mut has_gap = false;
        if let Some(directory) = unless_missing(root.open_directory(DIRECTORY.as_bytes()))? {
            has_gap = unless_missing(directory.unlink(CLOSED.as_bytes(), AtFlags::empty()))?.is_none();
            directory.sync(SyncScope::Inode)?;
        }
        Ok(Self { root: root.clone(), current: None, has_gap })
    }

    pub fn remove(root: &Fd) -> Result<()> {
        let Some(directory) = unless_missing(root.open_directory(DIRECTORY.as_bytes()))? else {
            return Ok(());
        };
        directory
            .names(|_| true, usize::MAX)?
            .iter()
            .try_for_each(|name| directory.unlink(name, AtFlags::empty()))?;
        root.unlink(DIRECTORY.as_bytes(), AtFlags::REMOVEDIR)
    }

    /// Records that cannot be written become a gap.
    pub fn append(&mut self, records: &[Record]) {
        let mut bytes = Vec::new();
        self.has_gap
            .then_some(&Record::Gap)
            .into_iter()
            .chain(records)
            .for_each(|record| record.write(&mut bytes));
        self.has_gap = self.write(&bytes).is_err();
    }

    /// After a failure, the next call begins a new segment.
    fn write(&mut self, bytes: &[u8]) -> Result<()> {
        let (file, length) = match self.current.take() {
            Some((file, length)) if length < SEGMENT_BYTES => (file, length),
            // A later close must find all segments durable.
            full => {
                full.map_or(Ok(()), |(file, _)| file.sync(SyncScope::Data)).and_then(|()| self.begin())?
            }
        };
        if bytes.is_empty() {
            // Readers take the mtime for the time up to which no record is missing. An old one only delays checkpoints.
            let _ = file.set_times(&TOUCH);
        } else if file.write(length, bytes)? < bytes.len() {
            return Err(Errno::NOSPC);
        }
        self.current = Some((file, length + bytes.len() as u64));
        Ok(())
    }

    fn begin(&self) -> Result<(Fd, u64)> {
        match self.root.mkdir(DIRECTORY.as_bytes(), Mode::RWXU) {
            Ok(()) | Err(Errno::EXIST) => {}
            Err(errno) => return Err(errno),
        }
        let directory = self.root.open_directory(DIRECTORY.as_bytes())?;
        // `glusterd` may have created the directory since it was opened.
        unless_missing(directory.unlink(CLOSED.as_bytes(), AtFlags::empty()))?;
        let numbers: Vec<u64> =
            directory.names(|_| true, usize::MAX)?.iter().filter_map(|name| segment_number(name)).collect();
        let next = numbers.iter().max().map_or(0, |last| last.saturating_add(1));
        for old in numbers.iter().filter(|number| next - **number >= SEGMENTS_MAX) {
            unless_missing(directory.unlink(segment_name(*old).as_bytes(), AtFlags::empty()))?;
        }
        // The segment gets its name only with its header, or a full disk would fill the directory with empty ones.
        let file = directory.open(b".", OFlags::TMPFILE | OFlags::WRONLY, Mode::RUSR | Mode::WUSR)?;
        file.write(0, HEADER)?;
        file.link(b"", &*directory, segment_name(next).as_bytes())?;
        directory.sync(SyncScope::Inode)?;
        Ok((file, HEADER.len() as u64))
    }

    pub fn close(self) -> Result<()> {
        self.current.filter(|_| !self.has_gap).ok_or(Errno::NOSPC)?.0.sync(SyncScope::Data)?;
        let directory = self.root.open_directory(DIRECTORY.as_bytes())?;
        directory.open(CLOSED.as_bytes(), OFlags::CREATE | OFlags::WRONLY, Mode::RUSR)?;
        directory.sync(SyncScope::Inode)
    }
}
