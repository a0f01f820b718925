//! Files and blocks that carry their name and version, so that their copies can be found on any disk.
//!
//! A writer prints `NAME VERSION` for what it has synced. It goes on after an error, because a failed write promises
//! nothing.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use checked_writer::contents::{BLOCK_BYTES, Stamp};
use walkdir::WalkDir;

use crate::device::Device;
use crate::termination::Termination;
use crate::{report, sync_directory, write_synced};

const PAUSE: Duration = Duration::from_millis(250);

/// The number of files that are replaced again and again.
const PAGES: u64 = 6;

const SMALL_BYTES: usize = 3000;
const PAGE_BYTES: usize = 150_000;
const LARGE_BYTES: usize = 6_000_000;

/// The number of blocks that one node overwrites in turn.
const SLOTS: u64 = 256;

/// The number of nodes that can write to one device.
const NODES: u64 = 2;

#[derive(clap::Args)]
pub struct Files {
    directory: PathBuf,
    /// The name of this server, which keeps the names of its files apart from others'
    #[arg(long)]
    host: String,
    /// Where to begin in the cycle of pages
    #[arg(long)]
    first_turn: u64,
}

impl Files {
    pub fn write(&self) -> anyhow::Result<()> {
        repeat(self.first_turn, |turn| {
            if turn.is_multiple_of(2) {
                create(&self.directory, &format!("file-{}-{}", self.host, now()), SMALL_BYTES)
            } else {
                replace(&self.directory, &format!("page-{}", turn / 2 % PAGES))
            }
        })
    }
}

#[derive(clap::Args)]
pub struct Blocks {
    devices: Vec<PathBuf>,
    /// Each node has its own blocks, so that no write hides the loss of another node's
    #[arg(long, value_parser = clap::value_parser!(u64).range(..NODES))]
    node: u64,
    /// Where to begin in the cycle of blocks
    #[arg(long)]
    first_turn: u64,
}

impl Blocks {
    pub fn write(&self) -> anyhow::Result<()> {
        repeat(self.first_turn, |turn| {
            let slot = self.node * SLOTS + turn % SLOTS;
            for (volume, path) in self.devices.iter().enumerate() {
                let stamp = Stamp { name: &format!("volume{volume}-{slot}"), version: now() };
                let device = Device::open(path, true)?;
                device.write(slot, &stamp.contents(BLOCK_BYTES))?;
                device.flush()?;
                acknowledge(stamp)?;
            }
            Ok(())
        })
    }
}

pub fn write_large(directory: &Path) -> anyhow::Result<()> {
    create(directory, &format!("large-{}", now()), LARGE_BYTES)
}

fn repeat(first_turn: u64, write: impl Fn(u64) -> anyhow::Result<()>) -> anyhow::Result<()> {
    let termination = Termination::defer();
    let mut turn = first_turn;
    while !termination.is_requested() {
        if let Err(error) = write(turn) {
            eprintln!("at {} ns: {error}", now());
        }
        turn += 1;
        std::thread::sleep(PAUSE);
    }
    Ok(())
}

/// The time in nanoseconds. As a version, it orders the writes of all servers, because they share the host's clock.
fn now() -> u64 {
    SystemTime::UNIX_EPOCH.elapsed().map_or(0, |age| age.as_nanos() as u64)
}

fn acknowledge(stamp: Stamp<'_>) -> anyhow::Result<()> {
    report(&format!("{} {}", stamp.name, stamp.version))
}

fn create(directory: &Path, name: &str, size: usize) -> anyhow::Result<()> {
    let stamp = Stamp { name, version: now() };
    write_synced(&directory.join(name), &stamp.contents(size))?;
    sync_directory(directory)?;
    acknowledge(stamp)
}

fn replace(directory: &Path, name: &str) -> anyhow::Result<()> {
    let stamp = Stamp { name, version: now() };
    let temporary = directory.join(format!("new-{}", stamp.version));
    write_synced(&temporary, &stamp.contents(PAGE_BYTES))?;
    fs::rename(temporary, directory.join(name))?;
    sync_directory(directory)?;
    acknowledge(stamp)
}

/// Prints `PATH NAME VERSION MODE FILE` for each whole copy in a disk image or below a directory. `FILE` is relative to
/// `PATH`, and `-` for a block. A path that does not exist has no copies, and neither has a file that cannot be read.
pub fn scan(path: &Path) -> anyhow::Result<()> {
    let found = |stamp: Stamp<'_>, mode: u32, file: &Path| {
        let permissions = mode & 0o777;
        report(&format!(
            "{} {} {} {permissions:o} {}",
            path.display(),
            stamp.name,
            stamp.version,
            file.display()
        ))
    };
    if path.is_file() {
        let mode = fs::metadata(path)?.permissions().mode();
        let blocks = Device::open(path, false)?.read(0, (NODES * SLOTS) as usize)?;
        let mut stamps = blocks.chunks(BLOCK_BYTES).filter_map(Stamp::of);
        return stamps.try_for_each(|stamp| found(stamp, mode, Path::new("-")));
    }
    // A brick's handles are not names: a file that has only a handle is lost.
    let entries = WalkDir::new(path).into_iter().filter_entry(|entry| entry.file_name() != ".glusterfs");
    for entry in entries.flatten().filter(|entry| entry.file_type().is_file()) {
        if let Ok(metadata) = fs::metadata(entry.path())
            && let Ok(bytes) = fs::read(entry.path())
            && let Some(stamp) = Stamp::of(&bytes)
        {
            found(stamp, metadata.permissions().mode(), entry.path().strip_prefix(path)?)?;
        }
    }
    Ok(())
}
