//! The applications: workers that make random system calls on a few names, so that nodes collide often.

use std::ops::Range;
use std::rc::Rc;
use std::time::Duration;

use gfs2_fs::{FileType, RenameMode};
use rustix::io::Errno;

use super::cells::CELLS;
use super::mount::file_locks::FileLock;
use super::mount::kernel::Inode;
use super::mount::session::{Outcome, Session};
use super::template::{QUOTA_BASE, USERS};
use crate::rng::Rng;

/// How many files a worker keeps open. They may be unlinked meanwhile.
const OPEN_FILES_MAX: usize = 2;

/// The depth to which workers descend into directories.
const DEPTH_MAX: u32 = 3;

/// A cell that needs a taller block map than those which the oracle follows.
const DISTANT_CELL: u32 = 5000;

/// The kinds of things that a worker does.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Kind {
    Stat,
    Read,
    ReadPage,
    List,
    GetXattr,
    Close,
    Shrink,
    Create,
    Mkdir,
    Link,
    Unlink,
    Rename,
    Write,
    Append,
    Store,
    Truncate,
    PunchHole,
    Preallocate,
    SetAttributes,
    SetJournaling,
    SetXattr,
    Lock,
    Sync,
    SyncCounters,
    SetQuotaLimit,
    Freeze,
    Grow,
    AddJournal,
}

/// Each kind, the percentage of runs that have it, and its largest weight in those.
const KINDS: [(Kind, u64, u64); 28] = [
    (Kind::Stat, 80, 8),
    (Kind::Read, 100, 8),
    (Kind::ReadPage, 70, 10),
    (Kind::List, 60, 4),
    (Kind::GetXattr, 30, 4),
    (Kind::Close, 90, 6),
    (Kind::Shrink, 60, 4),
    (Kind::Create, 70, 12),
    (Kind::Mkdir, 50, 6),
    (Kind::Link, 40, 4),
    (Kind::Unlink, 90, 14),
    (Kind::Rename, 60, 10),
    (Kind::Write, 90, 12),
    (Kind::Append, 60, 8),
    (Kind::Store, 25, 6),
    (Kind::Truncate, 60, 6),
    (Kind::PunchHole, 25, 3),
    (Kind::Preallocate, 20, 3),
    (Kind::SetAttributes, 40, 4),
    (Kind::SetJournaling, 20, 3),
    (Kind::SetXattr, 30, 4),
    (Kind::Lock, 25, 12),
    (Kind::Sync, 80, 8),
    (Kind::SyncCounters, 40, 4),
    (Kind::SetQuotaLimit, 15, 2),
    (Kind::Freeze, 25, 2),
    (Kind::Grow, 10, 2),
    (Kind::AddJournal, 2, 1),
];

/// What a worker does on a read-only mount.
const READING_KINDS: [Kind; 6] =
    [Kind::Stat, Kind::Read, Kind::ReadPage, Kind::List, Kind::Close, Kind::Shrink];

/// Chooses the kinds of calls for a run, and repeats each by its weight.
pub fn choose_kinds(rng: &mut Rng) -> Vec<Kind> {
    let mut kinds: Vec<Kind> = Vec::new();
    for (kind, percent, weight_max) in KINDS {
        if rng.chance(percent) {
            kinds.extend((0..=rng.below(weight_max)).map(|_| kind));
        }
    }
    kinds
}

pub struct Worker {
    session: Rc<Session>,
    is_read_only: bool,
    open_files: Vec<Inode>,
    rng: Rng,
}

impl Worker {
    pub fn new(session: Rc<Session>, is_read_only: bool, rng: Rng) -> Self {
        Self { session, is_read_only, open_files: Vec::new(), rng }
    }

    /// Makes calls in each round. Returns after the last round, when the mount has a command, or on EIO.
    pub fn run(mut self) {
        let session = Rc::clone(&self.session);
        let mut last_round: Option<u64> = None;
        loop {
            session.link.changed.wait_until(|| {
                let is_new = last_round != Some(session.site.progress().round);
                is_new || session.link.has_command() || session.link.is_disconnected()
            });
            let progress = session.site.progress();
            last_round = Some(progress.round);
            for _ in 0..session.site.plan.calls_per_round {
                let kind =
                    self.rng.pick(if self.is_read_only { &READING_KINDS } else { &session.site.plan.kinds });
                if session.link.has_command() || self.perform(&session, kind) == Err(Errno::IO) {
                    return;
                }
            }
            if progress.is_finishing || session.link.is_disconnected() {
                return;
            }
        }
    }

    fn perform(&mut self, session: &Session, kind: Kind) -> Outcome {
        match kind {
            Kind::Stat => session.stat(&self.file()?).map(drop),
            Kind::Read => session.read_directly(&self.file()?, self.cells(CELLS)),
            Kind::ReadPage => session.read_page(&self.file()?, self.cell()).map(drop),
            Kind::List => session.list(&self.directory()?).map(drop),
            Kind::GetXattr => session.get_xattr(&self.file()?),
            Kind::Close => {
                self.close_file();
                Ok(())
            }
            Kind::Shrink => {
                session.kernel.shrink();
                Ok(())
            }
            Kind::Create => self.create(FileType::Regular),
            Kind::Mkdir => self.create(FileType::Directory),
            Kind::Link => session.link(&self.file()?, (&self.directory()?, self.name())).map(drop),
            Kind::Unlink => {
                let directory = self.directory()?;
                let name = self.name();
                session.unlink((&directory, name), &session.lookup((&directory, name))?.ok_or(Errno::NOENT)?)
            }
            Kind::Rename => self.rename(),
            Kind::Write if self.rng.chance(3) => session.write(&self.file()?, DISTANT_CELL..DISTANT_CELL + 1),
            Kind::Write => session.write(&self.file()?, self.cells(10)),
            Kind::Append => session.append(&self.file()?, self.rng.pick(&[1, 1, 3, 9])).map(drop),
            Kind::Store => session.store(&self.file()?, self.cell(), self.duration(&[1, 30])),
            Kind::Truncate => session.truncate(&self.file()?, self.cell()),
            Kind::PunchHole => session.punch_hole(&self.file()?, self.cells(CELLS)),
            Kind::Preallocate => session.preallocate(&self.file()?, self.cells(CELLS)),
            Kind::SetAttributes => {
                session.set_attributes(&self.file()?, self.rng.chance(40).then(|| self.user()))
            }
            Kind::SetJournaling => session.set_journaling(&self.file()?, self.rng.chance(70)),
            Kind::SetXattr => session.set_xattr(&self.file()?, self.rng.pick(&[0, 1, 1, 9])),
            Kind::Lock => session.lock_for(&self.file()?, &self.file_lock(), self.duration(&[0, 2, 20, 500])),
            Kind::Sync => session.sync(),
            Kind::SyncCounters => session.sync_counters(),
            Kind::SetQuotaLimit => session.set_quota_limit(self.user(), QUOTA_BASE + self.rng.below(60)),
            Kind::Freeze => session.freeze_for(self.duration(&[0, 5, 5, 100, 2000])),
            Kind::Grow => session.grow(),
            Kind::AddJournal => session.add_journal(),
        }
    }

    fn name(&mut self) -> u32 {
        self.rng.below(self.session.site.plan.names.into()) as u32
    }

    fn user(&mut self) -> u32 {
        self.rng.pick(&USERS)
    }

    fn duration(&mut self, choices_ms: &[u64]) -> Duration {
        Duration::from_millis(self.rng.pick(choices_ms))
    }

    fn file_lock(&mut self) -> FileLock {
        let start = self.rng.below(3);
        FileLock {
            bytes: self.rng.chance(50).then(|| start..start + 1 + self.rng.below(3)),
            is_exclusive: self.rng.chance(70),
            waits: self.rng.chance(80),
            interrupt_after: self.rng.chance(25).then(|| self.duration(&[0, 1, 10])),
        }
    }

    /// A cell, often near the start, where a small file is stuffed into its dinode.
    fn cell(&mut self) -> u32 {
        let bound = self.rng.pick(&[1, 6, CELLS]);
        self.rng.below(bound.into()) as u32
    }

    fn cells(&mut self, length_max: u32) -> Range<u32> {
        let first = self.cell();
        let length_max = self.rng.pick(&[1, length_max, length_max]);
        first..(first + 1 + self.rng.below(length_max.into()) as u32).min(CELLS)
    }

    fn directory(&mut self) -> Outcome<Inode> {
        let mut directory = self.session.kernel.root();
        for _ in 0..DEPTH_MAX {
            let name = self.name();
            if !self.session.site.plan.kinds.contains(&Kind::Mkdir) || self.rng.chance(30) {
                break;
            }
            let Some(found) = self.session.lookup((&directory, name))?.filter(|found| found.is_directory)
            else {
                break;
            };
            directory = found;
        }
        Ok(directory)
    }

    /// One of the open files, or a newly opened one, which is created if necessary.
    fn file(&mut self) -> Outcome<Inode> {
        if !self.open_files.is_empty() && self.rng.chance(60) {
            return Ok(self.open_files[self.rng.below(self.open_files.len() as u64) as usize].clone());
        }
        let directory = self.directory()?;
        let name = self.name();
        let user = self.user();
        let file = match self.session.lookup((&directory, name))? {
            Some(found) if found.is_directory => return Err(Errno::ISDIR),
            Some(found) => found,
            None if self.is_read_only => return Err(Errno::NOENT),
            None => self.session.create((&directory, name), FileType::Regular, user)?,
        };
        if self.rng.chance(30) {
            self.session.update_atime(&file)?;
        }
        if self.open_files.len() == OPEN_FILES_MAX {
            self.close_file();
        }
        self.open_files.push(file.clone());
        Ok(file)
    }

    fn close_file(&mut self) {
        if !self.open_files.is_empty() {
            self.session.release(&self.open_files.remove(0));
        }
    }

    fn create(&mut self, kind: FileType) -> Outcome {
        let directory = self.directory()?;
        let name = self.name();
        let user = self.user();
        self.session.create((&directory, name), kind, user).map(drop)
    }

    fn rename(&mut self) -> Outcome {
        let from = self.directory()?;
        let old_name = self.name();
        let to = self.directory()?;
        let new_name = self.name();
        let _moved = self.session.lookup((&from, old_name))?.ok_or(Errno::NOENT)?;
        let victim = self.session.lookup((&to, new_name))?;
        if (from.ino, old_name) == (to.ino, new_name) {
            return Ok(());
        }
        let how = self.rng.pick(&[
            RenameMode::Replace,
            RenameMode::Replace,
            RenameMode::NoReplace,
            RenameMode::Exchange,
        ]);
        self.session.rename((&from, old_name), (&to, new_name), victim.as_ref(), how)
    }
}
