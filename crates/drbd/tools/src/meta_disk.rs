//! Offline access to the meta-data of a detached device: the implementation of drbdmeta's commands.

mod apply_al;
mod check_resize;
mod conversion;
mod create;
mod dump;
mod existing_data;
mod extension_text;
pub mod generations;
pub mod last_known;
mod locate;
mod restore;

use std::fs::{File, OpenOptions};
use std::io::{self, BufRead, IsTerminal, Seek, SeekFrom};
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

use block::Claim;
use drbd_format::Malformed;
use drbd_format::meta::{
    DiskSizes, LastKnown, Layout, MetaFlags, Placement, SUPER_BLOCK_BYTES, SuperBlock, TooSmall,
};

pub use apply_al::apply_al;
pub use check_resize::check_resize;
pub use create::{NewMetaData, create_md};
pub use dump::{dstate, dump_md};
pub(crate) use existing_data::file_system_on;
pub use restore::{Dump, DumpError, restore_md, verify_dump};

/// drbdmeta's exit status if the device cannot be opened or is in use.
pub const EXIT_DEVICE: u8 = 20;

/// A failed meta-data operation. The reason has already been printed.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Failed {
    /// The exit status that drbdmeta uses for this failure.
    pub status: u8,
}

/// Why no valid meta-data can be read from a disk.
#[derive(Debug, thiserror::Error)]
enum ReadError {
    #[error(transparent)]
    TooSmall(#[from] TooSmall),
    #[error("{}", system_text(.0))]
    Io(#[from] io::Error),
    #[error(transparent)]
    Malformed(#[from] Malformed),
}

/// An open device that holds, or is to hold, DRBD meta-data. It is opened exclusively unless it has indexed
/// slots, or is only read.
#[derive(Debug)]
pub struct MetaDisk {
    file: File,
    path: PathBuf,
    bytes: u64,
    placement: Placement,
    /// The DRBD minor that the meta-data belongs to, if known.
    minor: Option<u32>,
    /// Size of the data device. It differs from the size of the meta-data device only with external
    /// meta-data.
    data_bytes: u64,
}

impl MetaDisk {
    /// Opens the meta-data device. `data` is the data device if the meta-data is external.
    ///
    /// # Errors
    /// If a device cannot be opened or is in use (status 20), or is too small (status 10).
    pub fn open(path: &Path, placement: Placement, data: Option<&Path>) -> Result<Self, Failed> {
        // Several resources share a device with indexed slots, so none may claim it exclusively.
        let (exclusive, claim) = match placement {
            Placement::Indexed(_) => (0, Claim::Shared),
            _ => (libc::O_EXCL, Claim::Exclusive),
        };
        let opened = OpenOptions::new().read(true).write(true).custom_flags(exclusive).open(path);
        let claimed = opened.and_then(|file| block::claim_file(&file, claim).map(|()| file));
        Self::of(claimed, path, placement, data)
    }

    /// Like [`Self::open`], but without claiming the device: a monitor's query must not make an attach fail.
    pub fn open_to_read(path: &Path, placement: Placement, data: Option<&Path>) -> Result<Self, Failed> {
        Self::of(File::open(path), path, placement, data)
    }

    fn of(
        opened: io::Result<File>,
        path: &Path,
        placement: Placement,
        data: Option<&Path>,
    ) -> Result<Self, Failed> {
        let failed = |step: &str, path: &Path, error: io::Error| {
            eprintln!("{step}({}) failed: {}", path.display(), system_text(&error));
            Failed { status: EXIT_DEVICE }
        };
        let mut file = opened.map_err(|error| failed("open", path, error))?;
        let bytes = file.seek(SeekFrom::End(0)).map_err(|error| failed("lseek", path, error))?;
        check_size(path, placement, bytes)?;
        let data_bytes = match data {
            None => bytes,
            Some(data) => File::open(data)
                .and_then(|mut file| file.seek(SeekFrom::End(0)))
                .map_err(|error| failed("open", data, error))?,
        };
        Ok(Self { file, path: path.into(), bytes, placement, minor: None, data_bytes })
    }

    /// Associates the disk with a minor, so that the position of its meta-data is recorded in [`LastKnown`].
    pub fn with_minor(self, minor: Option<u32>) -> Self {
        Self { minor, ..self }
    }

    /// The superblock and layout, or `None` if the disk has no valid meta-data.
    fn existing(&self) -> Option<(SuperBlock, Layout)> {
        self.read_at_sizes(DiskSizes { data_bytes: self.data_bytes, meta_bytes: self.bytes }).ok()
    }

    /// Reads the superblock and layout from the position that they would have on disks of the given sizes.
    fn read_at_sizes(&self, sizes: DiskSizes) -> Result<(SuperBlock, Layout), ReadError> {
        let offset = self.placement.super_block_offset_bytes(sizes.meta_bytes)?;
        let mut bytes = [0; SUPER_BLOCK_BYTES];
        self.file.read_exact_at(&mut bytes, offset)?;
        let block = SuperBlock::decode(&bytes)?;
        let layout = Layout::recorded(&block, self.placement, sizes.meta_bytes, sizes.data_bytes)?;
        Ok((block, layout))
    }

    /// The superblock and layout. If there is no valid meta-data, prints the reason and fails.
    fn require_valid(&self) -> Result<(SuperBlock, Layout), Failed> {
        let sizes = DiskSizes { data_bytes: self.data_bytes, meta_bytes: self.bytes };
        self.read_at_sizes(sizes).map_err(|why| {
            eprintln!("No valid meta data found");
            eprintln!("{}: {why}", self.path.display());
            Failed { status: 1 }
        })
    }

    /// Writes the superblock and syncs. This commits everything written before.
    fn write_super_block(&self, block: &SuperBlock, layout: &Layout) -> Result<(), Failed> {
        self.write_durably(&block.encode(), layout.md_offset_bytes)?;
        self.record_last_known(block);
        Ok(())
    }

    fn erase_super_block(&self, layout: &Layout) -> Result<(), Failed> {
        self.write_durably(&[0; SUPER_BLOCK_BYTES], layout.md_offset_bytes)
    }

    fn write_durably(&self, bytes: &[u8], offset: u64) -> Result<(), Failed> {
        self.write_at(bytes, offset)?;
        self.sync()
    }

    /// Records the position of internal meta-data in the minor's last-known file, if it has changed.
    fn record_last_known(&self, block: &SuperBlock) {
        let Some(minor) = self.minor else { return };
        if self.placement != Placement::Internal {
            return last_known::remove(minor);
        }
        let bytes = self.bytes;
        let device_uuid = block.device_uuid;
        let now = LastKnown { bytes, path: Some(self.path.display().to_string()), device_uuid };
        if last_known::load(minor).is_none_or(|known| known != now) {
            last_known::save(minor, &now);
        }
    }

    fn write_at(&self, bytes: &[u8], offset: u64) -> Result<(), Failed> {
        self.file.write_all_at(bytes, offset).map_err(|error| self.failed("pwrite", &error))
    }

    fn read_at(&self, bytes: &mut [u8], offset: u64) -> Result<(), Failed> {
        self.file.read_exact_at(bytes, offset).map_err(|error| self.failed("pread", &error))
    }

    /// Makes everything written so far durable.
    fn sync(&self) -> Result<(), Failed> {
        self.file.sync_all().map_err(|error| self.failed("fsync", &error))
    }

    fn failed(&self, step: &str, error: &io::Error) -> Failed {
        eprintln!("{step}({}) failed: {}", self.path.display(), system_text(error));
        Failed { status: 10 }
    }
}

/// Opens an attached disk for reading. The daemon's writes bypass the page cache, so that is dropped first.
fn open_attached(path: &Path) -> io::Result<File> {
    let file = File::open(path)?;
    rustix::fs::fadvise(&file, 0, None, rustix::fs::Advice::DontNeed)?;
    Ok(file)
}

/// Tells the user if meta-data that is about to be discarded records changes that the peer lacks.
fn name_unreplicated_changes(disk: &MetaDisk, block: &SuperBlock) {
    if block.flags.has(MetaFlags::CONSISTENT) && block.uuids[1] != 0 {
        eprintln!(
            "{} has data that its peer lacks. Without this meta-data, the next resync overwrites that data.",
            disk.path.display()
        );
    }
    if block.flags.has(MetaFlags::CONSISTENT) && block.extension.has_differences {
        eprintln!(
            "A verify has found that {} differs from its peer. Without this meta-data, the next resync overwrites \
             those blocks, even if they are the sound ones.",
            disk.path.display()
        );
    }
}

/// Checks that the device is large enough to hold a superblock at its position.
fn check_size(path: &Path, placement: Placement, bytes: u64) -> Result<(), Failed> {
    /// The smallest device that is accepted. This much is read from its start to detect existing data.
    const BYTES_MIN: u64 = 68 << 10;
    const SLOT_BYTES: u64 = 128 << 20;
    let path = path.display();
    if bytes < BYTES_MIN {
        eprintln!("{path} is only {bytes} bytes. That's not enough: at least {BYTES_MIN} are needed.");
        return Err(Failed { status: 10 });
    }
    if let Placement::Indexed(index) = placement
        && u64::from(index) * SLOT_BYTES + SUPER_BLOCK_BYTES as u64 > bytes
    {
        let offset = u64::from(index) * SLOT_BYTES;
        eprintln!("Device too small: expecting meta data block at");
        eprintln!("byte offset {offset}, but {path} is only {bytes} bytes.");
        return Err(Failed { status: 10 });
    }
    Ok(())
}

/// The size of the bitmap for a device of `sectors`, rounded up to 4 KiB as drbdmeta does.
fn bitmap_bytes(sectors: u64) -> u64 {
    sectors.div_ceil(8).div_ceil(64).saturating_mul(8).next_multiple_of(4096)
}

/// The text of an OS error without Rust's "(os error N)" suffix.
fn system_text(error: &io::Error) -> String {
    let text = error.to_string();
    text.split(" (os error").next().unwrap_or(&text).to_owned()
}

/// Formats a size given in KiB as drbdmeta does.
fn size_text(mut size: u64) -> String {
    let units = ['K', 'M', 'G', 'T', 'P', 'E'];
    let mut unit = 0;
    while size >= 10_000 && unit + 1 < units.len() {
        size = (size >> 10) + (size >> 9 & 1);
        unit += 1;
    }
    format!("{size} {}B", units[unit])
}

/// Asks the user to type `yes`. `force` confirms without asking; without a terminal the answer is no.
fn is_confirmed(question: &str, force: bool) -> bool {
    eprintln!("\n{question}");
    if force {
        eprintln!("*** confirmation forced via --force option ***");
        return true;
    }
    let stdin = io::stdin();
    if !stdin.is_terminal() {
        eprintln!("stdin not a TTY, not waiting for confirmation");
        return false;
    }
    eprint!("[need to type 'yes' to confirm] ");
    let mut answer = String::new();
    let is_read = stdin.lock().read_line(&mut answer).is_ok();
    eprintln!();
    is_read && answer.trim_end_matches('\n') == "yes"
}
