//! A worker: threads that run random operations on files shared with other workers, and log each one.

use std::fs::{File, OpenOptions};
use std::io::{self, ErrorKind, Write};
use std::os::fd::AsRawFd;
use std::os::unix::fs::{FileExt, MetadataExt, chown, symlink};
use std::path::{Path, PathBuf};
use std::ptr::NonNull;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::SeqCst;
use std::time::{Duration, Instant};

use clap::{Args, ValueEnum};
use rustix::fs::{CWD, FlockOperation, RenameFlags, flock, renameat_with};
use rustix::io::Errno;
use rustix::mm::{MapFlags, MsyncFlags, ProtFlags, mmap, msync};
use rustix::time::{ClockId, clock_gettime};

use crate::counter;
use crate::event::{Event, EventKind, FileOperation, LOG_RECORD_BYTES, LockKind, Outcome};

/// A workload of the linearizability test: one family of operations on files or names that all workers share.
#[derive(Clone, Copy, Debug, Eq, PartialEq, ValueEnum)]
pub enum Kind {
    /// Overwrite and read shared files of one page each
    Data,
    /// Store and load values in files mapped with `MAP_SHARED`
    Mapped,
    /// Append to a file that all test workers share, and read it
    Log,
    /// Create, remove, rename and look up entries of a shared directory
    Names,
    /// Create, remove, replace and look up entries of a shared directory, without `RENAME_NOREPLACE`
    Replace,
    /// Change and read the owners of shared files, which needs root
    Owner,
    /// List a directory while entries are added and removed
    Listing,
    /// Increment a counter in a shared file under flock(2) and fcntl(2) locks
    Locks,
}

/// The settings of one worker of the linearizability test, whose threads run random operations on shared
/// files.
#[derive(Args, Clone, Debug)]
pub struct Work {
    /// The directory that all test workers share, with their files already created
    pub top: PathBuf,
    /// This test process's number, unique among all that share the directory
    #[arg(long)]
    pub worker: u32,
    /// How long to run
    #[arg(long, value_name = "MS")]
    pub ms: u64,
    /// Stop earlier, as soon as this file exists
    #[arg(long, value_name = "FILE")]
    pub until: Option<PathBuf>,
    /// Number of concurrent threads
    #[arg(long, default_value_t = 2)]
    pub threads: u32,
    /// The longest pause between two operations of a thread
    #[arg(long, value_name = "US", default_value_t = 2000)]
    pub pause_us: u64,
    /// The workloads to run
    #[arg(long, value_delimiter = ',', required = true)]
    pub kinds: Vec<Kind>,
    /// Sync each change before logging its return, so that it survives a power cut
    #[arg(long)]
    pub stable: bool,
    /// Repeat a rename that fails with ESTALE, which has changed nothing
    #[arg(long)]
    pub repeat_stale_renames: bool,
    /// Use the CPU's time stamp counter, at this frequency, as the clock
    #[arg(long, value_name = "KHZ")]
    pub counter_khz: Option<u64>,
}

const FILES: u32 = 2;
const NAMES: u32 = 3;

/// The size of each file that the linearizability test overwrites and reads as a whole: one page, so that
/// both are atomic.
const FILE_BYTES: usize = 4096;

struct Thread<'a> {
    work: &'a Work,
    log: &'a (dyn Fn(&Event) + Sync),
    number: u32,
    values: u64,
    /// The numbers after which this test thread has named the files that it created for the directory listing
    /// workload.
    entered: Vec<u64>,
    readers: Vec<File>,
    mapped: Vec<Mapped>,
}

/// The 64-bit value at the start of a test file, accessed through a `MAP_SHARED` mapping.
struct Mapped(NonNull<AtomicU64>);

impl Mapped {
    fn open(path: &Path) -> io::Result<Self> {
        let file = OpenOptions::new().read(true).write(true).open(path)?;
        let access = ProtFlags::READ | ProtFlags::WRITE;
        let shared = MapFlags::SHARED;
        // SAFETY: the kernel chooses the address, and the mapping is never unmapped.
        let address = unsafe { mmap(std::ptr::null_mut(), FILE_BYTES, access, shared, &file, 0)? };
        Ok(Self(NonNull::new(address.cast()).expect("mmap returns a non-null address")))
    }

    fn number(&self) -> &AtomicU64 {
        // SAFETY: the address is mapped and aligned, and is accessed only as an `AtomicU64`.
        unsafe { self.0.as_ref() }
    }

    fn sync(&self) -> io::Result<()> {
        // SAFETY: the whole range is mapped.
        unsafe { msync(self.0.as_ptr().cast(), FILE_BYTES, MsyncFlags::SYNC) }.map_err(Into::into)
    }
}

impl Work {
    fn path(&self, name: &str, number: u32) -> PathBuf {
        self.top.join(format!("{name}-{number}"))
    }

    /// Creates the files in `top` that the workers of the linearizability test share. Call it once, before
    /// any worker starts.
    ///
    /// # Errors
    /// If a file cannot be created or synced.
    pub fn prepare(top: &Path) -> io::Result<()> {
        for directory in ["", "names", "list"] {
            std::fs::create_dir_all(top.join(directory))?;
        }
        for number in 0..FILES {
            for name in ["data", "mapped"] {
                std::fs::write(top.join(format!("{name}-{number}")), [0; FILE_BYTES])?;
            }
        }
        std::fs::write(top.join("log"), b"")?;
        for number in 0..2 {
            std::fs::write(top.join(format!("count-{number}")), 0_u64.to_le_bytes())?;
        }
        // Not sync(2), which would block on any file system that another test has frozen.
        Ok(rustix::fs::syncfs(File::open(top)?)?)
    }

    /// Runs the worker's threads for the configured time, passing each event to `log`.
    ///
    /// # Errors
    /// If the files made by `prepare` cannot be opened.
    pub fn run(&self, log: impl Fn(&Event) + Sync) -> io::Result<()> {
        let log: &(dyn Fn(&Event) + Sync) = &log;
        let end = Instant::now() + Duration::from_millis(self.ms);
        std::thread::scope(|scope| {
            let threads: Vec<_> = (0..self.threads)
                .map(|number| scope.spawn(move || Thread::new(self, number, log)?.work_until(end)))
                .collect();
            threads.into_iter().try_for_each(|thread| thread.join().expect("worker threads do not panic"))
        })
    }
}

impl<'a> Thread<'a> {
    fn new(work: &'a Work, number: u32, log: &'a (dyn Fn(&Event) + Sync)) -> io::Result<Self> {
        let readers = (0..FILES).map(|file| File::open(work.path("data", file)));
        let has_mapped = work.kinds.contains(&Kind::Mapped);
        let mapped = (0..FILES).filter(|_| has_mapped).map(|file| Mapped::open(&work.path("mapped", file)));
        Ok(Self {
            work,
            log,
            number,
            values: 0,
            entered: Vec::new(),
            readers: readers.collect::<io::Result<_>>()?,
            mapped: mapped.collect::<io::Result<_>>()?,
        })
    }

    fn record(&self, kind: EventKind) {
        let at_ns = self.work.counter_khz.map_or_else(
            || {
                let now = clock_gettime(ClockId::Monotonic);
                now.tv_sec as u64 * 1_000_000_000 + now.tv_nsec as u64
            },
            counter::ns,
        );
        (self.log)(&Event { thread: (self.work.worker, self.number), at_ns, kind });
    }

    fn work_until(mut self, end: Instant) -> io::Result<()> {
        while Instant::now() < end && !self.work.until.as_deref().is_some_and(Path::exists) {
            let operation = self.choose();
            self.record(EventKind::Call(operation));
            let done = self.execute(operation);
            match done {
                Ok(outcome) => self.record(EventKind::Return(outcome)),
                Err(why) => {
                    self.record(EventKind::Broken(format!("{operation:?}: {why}")));
                    break;
                }
            }
            std::thread::sleep(Duration::from_micros(fastrand::u64(0..=self.work.pause_us)));
        }
        Ok(())
    }

    fn new_value(&mut self) -> u64 {
        self.values += 1;
        u64::from(self.work.worker) << 40 | u64::from(self.number) << 32 | self.values
    }

    fn choose(&mut self) -> FileOperation {
        let file = fastrand::u32(0..FILES);
        let name = fastrand::u32(0..NAMES);
        let kind = self.work.kinds[fastrand::usize(0..self.work.kinds.len())];
        match kind {
            Kind::Data if fastrand::bool() => FileOperation::Write(file, self.new_value()),
            Kind::Data => FileOperation::Read(file),
            Kind::Mapped if fastrand::bool() => FileOperation::Store(file, self.new_value()),
            Kind::Mapped => FileOperation::Load(file),
            Kind::Log if fastrand::u8(0..4) > 0 => FileOperation::Append(self.new_value()),
            Kind::Log => FileOperation::ReadLog,
            Kind::Owner if fastrand::bool() => FileOperation::Chown(file, self.new_value()),
            Kind::Owner => FileOperation::Stat(file),
            Kind::Names | Kind::Replace => match fastrand::u8(0..8) {
                0..3 => FileOperation::Look(name),
                3..5 => FileOperation::Make(name, self.new_value()),
                5 => FileOperation::Remove(name),
                _ if kind == Kind::Replace => FileOperation::Replace(name, self.new_value()),
                _ => FileOperation::Rename(name, (name + 1) % NAMES),
            },
            Kind::Listing => match fastrand::u8(0..4) {
                0 => FileOperation::List,
                1 if !self.entered.is_empty() => {
                    FileOperation::Leave(self.entered.swap_remove(fastrand::usize(0..self.entered.len())))
                }
                _ => {
                    let name = self.new_value();
                    self.entered.push(name);
                    FileOperation::Enter(name)
                }
            },
            Kind::Locks if fastrand::bool() => FileOperation::Count(LockKind::Whole),
            Kind::Locks => FileOperation::Count(LockKind::Bytes),
        }
    }

    fn sync(&self, file: &File) -> io::Result<()> {
        if self.work.stable { file.sync_all() } else { Ok(()) }
    }

    fn sync_directory(&self, name: &str) -> io::Result<()> {
        if self.work.stable { File::open(self.work.top.join(name))?.sync_all() } else { Ok(()) }
    }

    fn execute(&self, operation: FileOperation) -> io::Result<Outcome> {
        let top = &self.work.top;
        let name = |number: u32| top.join(format!("names/{number}"));
        // EEXIST and ENOENT are valid outcomes.
        let named = |done: io::Result<()>| match done {
            Ok(()) => self.sync_directory("names").map(|()| Outcome::Done),
            Err(why) if matches!(why.kind(), ErrorKind::NotFound | ErrorKind::AlreadyExists) => {
                Ok(Outcome::Refused)
            }
            Err(why) => Err(why),
        };
        match operation {
            FileOperation::Write(file, value) => {
                let file = OpenOptions::new().write(true).open(self.work.path("data", file))?;
                file.write_all_at(&value.to_le_bytes().repeat(FILE_BYTES / 8), 0)?;
                self.sync(&file)?;
            }
            FileOperation::Read(file) => {
                let mut bytes = [0; FILE_BYTES];
                self.readers[file as usize].read_exact_at(&mut bytes, 0)?;
                let values = numbers(&bytes);
                if values.iter().any(|value| *value != values[0]) {
                    return Err(io::Error::other("a read returned parts of two writes"));
                }
                return Ok(Outcome::Value(values[0]));
            }
            FileOperation::Store(file, value) => {
                let mapped = &self.mapped[file as usize];
                mapped.number().store(value, SeqCst);
                if self.work.stable {
                    mapped.sync()?;
                }
            }
            FileOperation::Load(file) => {
                return Ok(Outcome::Value(self.mapped[file as usize].number().load(SeqCst)));
            }
            FileOperation::Chown(file, value) => {
                let path = self.work.path("data", file);
                chown(path, Some((value >> 32) as u32), Some(value as u32))?;
                self.sync(&self.readers[file as usize])?;
            }
            FileOperation::Stat(file) => {
                let found = self.work.path("data", file).metadata()?;
                return Ok(Outcome::Value(u64::from(found.uid()) << 32 | u64::from(found.gid())));
            }
            FileOperation::Append(value) => {
                let mut file = OpenOptions::new().append(true).open(top.join("log"))?;
                file.write_all(&value.to_le_bytes())?;
                self.sync(&file)?;
            }
            FileOperation::ReadLog => return Ok(Outcome::Values(numbers(&std::fs::read(top.join("log"))?))),
            FileOperation::Make(number, value) => return named(symlink(value.to_string(), name(number))),
            FileOperation::Replace(number, value) => {
                let draft = top.join(format!("names/draft-{value}"));
                symlink(value.to_string(), &draft)?;
                std::fs::rename(draft, name(number))?;
                self.sync_directory("names")?;
            }
            FileOperation::Remove(number) => return named(std::fs::remove_file(name(number))),
            FileOperation::Rename(from, to) => {
                // A replacing rename is not atomic in the kernel: it does nothing if its two lookups find the
                // same file.
                let done = renameat_with(CWD, name(from), CWD, name(to), RenameFlags::NOREPLACE);
                if done == Err(Errno::STALE) && self.work.repeat_stale_renames {
                    return self.execute(operation);
                }
                return named(done.map_err(Into::into));
            }
            FileOperation::Look(number) => {
                return match std::fs::read_link(name(number)) {
                    Ok(target) => parse(&target).map(Outcome::Value),
                    Err(why) if why.kind() == ErrorKind::NotFound => Ok(Outcome::Refused),
                    // The link was replaced between the kernel's lookup and readlink, twice. Retry, since
                    // that reveals nothing about the name.
                    Err(why) if why.kind() == ErrorKind::StaleNetworkFileHandle => self.execute(operation),
                    Err(why) => Err(why),
                };
            }
            FileOperation::Enter(name) => {
                File::create_new(top.join(format!("list/{name}")))?;
                self.sync_directory("list")?;
            }
            FileOperation::Leave(name) => {
                std::fs::remove_file(top.join(format!("list/{name}")))?;
                self.sync_directory("list")?;
            }
            FileOperation::List => {
                let names = std::fs::read_dir(top.join("list"))?;
                let names = names.map(|entry| parse(Path::new(&entry?.file_name())));
                return names.collect::<io::Result<_>>().map(Outcome::Values);
            }
            FileOperation::Count(lock_kind) => {
                let path = self.work.path("count", lock_kind as u32);
                let file = OpenOptions::new().read(true).write(true).open(path)?;
                lock(&file, lock_kind, true)?;
                let mut bytes = [0; 8];
                file.read_exact_at(&mut bytes, 0)?;
                let before = u64::from_le_bytes(bytes);
                file.write_all_at(&(before + 1).to_le_bytes(), 0)?;
                self.sync(&file)?;
                // Otherwise, closing the file releases the lock.
                if fastrand::bool() {
                    lock(&file, lock_kind, false)?;
                }
                return Ok(Outcome::Value(before));
            }
        }
        Ok(Outcome::Done)
    }
}

/// Takes a lock on `file` if `is_wanted` is set, waiting if necessary, and otherwise releases it. A
/// byte-range lock is an open file description lock, because plain fcntl(2) locks do not distinguish threads.
fn lock(file: &File, lock_kind: LockKind, is_wanted: bool) -> io::Result<()> {
    match lock_kind {
        LockKind::Whole if is_wanted => Ok(flock(file, FlockOperation::LockExclusive)?),
        LockKind::Whole => Ok(flock(file, FlockOperation::Unlock)?),
        LockKind::Bytes => {
            let l_type = if is_wanted { libc::F_WRLCK } else { libc::F_UNLCK } as i16;
            let l_whence = libc::SEEK_SET as i16;
            let wanted = libc::flock { l_type, l_whence, l_start: 2, l_len: 4, l_pid: 0 };
            // SAFETY: `wanted` is a valid `flock` structure, which the kernel only reads.
            let done = unsafe { libc::fcntl(file.as_raw_fd(), libc::F_OFD_SETLKW, &wanted) };
            if done == 0 { Ok(()) } else { Err(io::Error::last_os_error()) }
        }
    }
}

fn numbers(bytes: &[u8]) -> Vec<u64> {
    let numbers = bytes.as_chunks::<LOG_RECORD_BYTES>().0.iter();
    numbers.copied().map(u64::from_le_bytes).collect()
}

fn parse(name: &Path) -> io::Result<u64> {
    let number = name.to_str().and_then(|name| name.parse().ok());
    number.ok_or_else(|| io::Error::other(format!("{} was never written", name.display())))
}
