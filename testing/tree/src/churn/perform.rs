//! Executes the workload's operations on a real file system.

use std::os::fd::{AsFd, OwnedFd};
use std::path::{Path, PathBuf};

use rustix::fs::{
    AtFlags, CWD, FallocateFlags, FileType, Gid, IFlags, Mode, OFlags, RenameFlags, Timespec, Timestamps,
    Uid, XattrFlags, makedev,
};
use rustix::io::Errno;

use super::operation::{NewKind, Operation, RenameMode, Target, WriteMode};
use crate::pattern;

/// The major and minor number of the device nodes that the workload creates.
const DEVICE: (u32, u32) = (1, 3);

/// Executes the random test workload's operations on a real directory tree, and owns the files that the
/// workload keeps open.
pub struct Performer {
    top: PathBuf,
    held: Vec<OwnedFd>,
}

impl Performer {
    /// Prepares to execute test operations in the directory tree at `top`. Clears the process's umask.
    pub fn new(top: &Path) -> Self {
        rustix::process::umask(Mode::empty());
        Self { top: top.to_owned(), held: Vec::new() }
    }

    /// Closes all files that the test workload has kept open.
    pub fn release(&mut self) {
        self.held.clear();
    }

    fn path(&self, path: &str) -> PathBuf {
        self.top.join(path)
    }

    fn open(&self, path: &str, flags: OFlags) -> Result<OwnedFd, Errno> {
        let flags = flags | OFlags::CLOEXEC | OFlags::NOFOLLOW | OFlags::NOATIME;
        rustix::fs::open(self.path(path), flags, Mode::empty())
    }

    /// Calls `act` with a descriptor of `file`. Opens the file with `flags`, unless the test workload already
    /// keeps it open.
    fn with<T>(
        &self,
        file: &Target,
        flags: OFlags,
        act: impl FnOnce(&OwnedFd) -> Result<T, Errno>,
    ) -> Result<T, Errno> {
        match file {
            Target::Path(path) => act(&self.open(path, flags)?),
            Target::Held(index) => act(&self.held[*index as usize]),
        }
    }

    /// Executes one operation of the random test workload, such as a link or an unlink, on the real file
    /// system, and returns the system call's result.
    pub fn perform(&mut self, operation: &Operation) -> Result<(), Errno> {
        match operation {
            Operation::Make { path, new, mode } => self.make(path, new, Mode::from_raw_mode(*mode)),
            Operation::Link { from, to } => {
                rustix::fs::linkat(CWD, self.path(from), CWD, self.path(to), AtFlags::empty())
            }
            Operation::Unlink { path } => rustix::fs::unlink(self.path(path)),
            Operation::RemoveDirectory { path } => rustix::fs::rmdir(self.path(path)),
            Operation::Rename { from, to, how } => {
                let flags = match how {
                    RenameMode::Replace => RenameFlags::empty(),
                    RenameMode::NoReplace => RenameFlags::NOREPLACE,
                    RenameMode::Exchange => RenameFlags::EXCHANGE,
                };
                rustix::fs::renameat_with(CWD, self.path(from), CWD, self.path(to), flags)
            }
            Operation::Hold { path } => {
                let file = self.open(path, OFlags::RDWR)?;
                self.held.push(file);
                Ok(())
            }
            Operation::Write { file, offset, bytes, stamp, way } => {
                self.write(file, *offset, *bytes, *stamp, *way)
            }
            // Only open the file here; the caller compares the data through `read`.
            Operation::Read { file, .. } => self.with(file, OFlags::RDONLY, |_| Ok(())),
            Operation::Resize { file, size } => {
                self.with(file, OFlags::RDWR, |file| rustix::fs::ftruncate(file, *size))
            }
            Operation::Allocate { file, offset, bytes, keeps_size } => {
                let how = if *keeps_size { FallocateFlags::KEEP_SIZE } else { FallocateFlags::empty() };
                self.with(file, OFlags::RDWR, |file| rustix::fs::fallocate(file, how, *offset, *bytes))
            }
            Operation::Punch { file, offset, bytes } => {
                let how = FallocateFlags::PUNCH_HOLE | FallocateFlags::KEEP_SIZE;
                self.with(file, OFlags::RDWR, |file| rustix::fs::fallocate(file, how, *offset, *bytes))
            }
            Operation::Sync => rustix::fs::syncfs(self.open("", OFlags::DIRECTORY)?),
            _ => self.set(operation),
        }
    }

    fn make(&self, path: &str, new: &NewKind, mode: Mode) -> Result<(), Errno> {
        let path = self.path(path);
        match new {
            NewKind::File => {
                let flags = OFlags::CREATE | OFlags::EXCL | OFlags::WRONLY | OFlags::CLOEXEC;
                rustix::fs::open(path, flags, mode).map(drop)
            }
            NewKind::Directory => rustix::fs::mkdir(path, mode),
            NewKind::Symlink(target) => rustix::fs::symlink(target.as_str(), path),
            NewKind::Fifo => rustix::fs::mknodat(CWD, path, FileType::Fifo, mode, 0),
            NewKind::Device => {
                rustix::fs::mknodat(CWD, path, FileType::CharacterDevice, mode, makedev(DEVICE.0, DEVICE.1))
            }
        }
    }

    /// Executes an operation of the random test workload that changes a file's attributes, such as chmod or
    /// chown.
    fn set(&self, operation: &Operation) -> Result<(), Errno> {
        match operation {
            Operation::SetMode { path, mode } => {
                rustix::fs::chmodat(CWD, self.path(path), Mode::from_raw_mode(*mode), AtFlags::empty())
            }
            Operation::SetOwner { path, user, group } => {
                let user = Some(Uid::from_raw(*user));
                let group = Some(Gid::from_raw(*group));
                rustix::fs::chownat(CWD, self.path(path), user, group, AtFlags::SYMLINK_NOFOLLOW)
            }
            Operation::SetTimes { path, s, ns } => {
                let times = Timestamps {
                    last_access: Timespec { tv_sec: 1, tv_nsec: 0 },
                    last_modification: Timespec { tv_sec: *s, tv_nsec: *ns },
                };
                rustix::fs::utimensat(CWD, self.path(path), &times, AtFlags::SYMLINK_NOFOLLOW)
            }
            Operation::SetAttribute { path, name, stamp, bytes } => {
                let value = pattern::bytes(*stamp, *bytes);
                rustix::fs::lsetxattr(self.path(path), name.as_str(), &value, XattrFlags::empty())
            }
            Operation::RemoveAttribute { path, name } => {
                rustix::fs::lremovexattr(self.path(path), name.as_str())
            }
            Operation::SetFlags { path, flags } => {
                let file = self.open(path, OFlags::RDONLY)?;
                rustix::fs::ioctl_setflags(file, IFlags::from_bits_retain(*flags))
            }
            _ => unreachable!("the others are done by `perform`"),
        }
    }

    fn write(&self, file: &Target, offset: u64, bytes: u64, stamp: u64, way: WriteMode) -> Result<(), Errno> {
        let appends = way == WriteMode::Append;
        let flags = if appends { OFlags::WRONLY | OFlags::APPEND } else { OFlags::WRONLY };
        self.with(file, flags, |file| {
            // The pattern depends on the offset, so find out where the append will land.
            let offset = if appends { rustix::fs::fstat(file)?.st_size.cast_unsigned() } else { offset };
            let mut content = vec![0; usize::try_from(bytes).unwrap_or_default()];
            pattern::fill(stamp, offset, &mut content);
            let mut done = 0;
            while done < content.len() {
                done += rustix::io::pwrite(file, &content[done..], offset + done as u64)?;
            }
            if way == WriteMode::Synced { rustix::fs::fsync(file) } else { Ok(()) }
        })
    }

    /// Reads up to `bytes` bytes at `offset` of the file.
    pub fn read(&self, file: &Target, offset: u64, bytes: u64) -> Result<Vec<u8>, Errno> {
        self.with(file, OFlags::RDONLY, |file| {
            let mut found = vec![0; usize::try_from(bytes).unwrap_or_default()];
            let mut done = 0;
            while done < found.len() {
                match rustix::io::pread(file.as_fd(), &mut found[done..], offset + done as u64)? {
                    0 => break,
                    count => done += count,
                }
            }
            found.truncate(done);
            Ok(found)
        })
    }
}
