//! Numbered records, from 1. In a file, a record is a line with its number. On a device, it is a block.

use std::fs::{self, File, OpenOptions};
use std::io::{self, BufRead, BufReader, Write};
use std::os::unix::fs::FileTypeExt;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use checked_writer::contents;

use crate::device::Device;
use crate::termination::Termination;
use crate::{report, sync_directory, write_synced};

/// The files of records share directories, so that writers meet in them, and so that new directories are made.
const FILES_PER_DIRECTORY: u64 = 16;

/// The longest rest of a writer that yields to a slow machine.
const YIELD_MAX: Duration = Duration::from_secs(3);

/// Where the records are.
#[derive(clap::Args)]
pub struct Place {
    /// A block device, or a file that stays open
    path: PathBuf,
    /// On a device, the block of the first record
    #[arg(long, default_value_t = 0)]
    first_block: u64,
    /// Each record is also a file, which is written and renamed into `records` beside the path
    #[arg(long)]
    files: bool,
    /// Stop at this record. A reader that is slower than the writer would never reach the end
    #[arg(long, default_value_t = u64::MAX)]
    last: u64,
}

#[derive(clap::Args)]
pub struct Options {
    #[command(flatten)]
    place: Place,
    /// Rest after each record
    #[arg(long, default_value_t = 0)]
    pause_ms: u64,
    /// Rest longer after a slow write, so that an emulator keeps time for other guests
    #[arg(long)]
    yields: bool,
    /// Sync only after this many records
    #[arg(long, default_value_t = 1, conflicts_with = "files")]
    sync_every: u64,
    /// After SIGTERM, write this many records without a sync, as a database does that is shutting down
    #[arg(long, default_value_t = 0, conflicts_with = "files")]
    linger: u64,
}

impl Place {
    fn is_device(&self) -> bool {
        fs::metadata(&self.path).is_ok_and(|metadata| metadata.file_type().is_block_device())
    }

    fn directory(&self) -> &Path {
        self.path.parent().unwrap_or(Path::new("."))
    }

    fn block_of(&self, number: u64) -> u64 {
        self.first_block + number - 1
    }

    fn file_of(&self, number: u64) -> PathBuf {
        let name = self.path.file_name().unwrap_or_default().display();
        self.directory().join(format!("records/{}/{name}-{number}", number / FILES_PER_DIRECTORY))
    }

    fn has_file_of(&self, number: u64) -> io::Result<bool> {
        match fs::read(self.file_of(number)) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(false),
            found => Ok(found? == line(number)),
        }
    }

    fn write_file_of(&self, number: u64) -> io::Result<()> {
        let file = self.file_of(number);
        let parents: Vec<&Path> = file.ancestors().skip(1).take(3).collect();
        let temporary = self.path.with_added_extension("new");
        fs::create_dir_all(parents[0])?;
        write_synced(&temporary, &line(number))?;
        fs::rename(&temporary, &file)?;
        parents.into_iter().try_for_each(sync_directory)
    }
}

fn line(number: u64) -> Vec<u8> {
    format!("{number}\n").into_bytes()
}

/// Returns the number of whole records before the first one that is missing or damaged.
pub fn count(place: &Place) -> io::Result<u64> {
    if place.is_device() {
        let device = Device::open(&place.path, false)?;
        return count_while(place.last, |number| {
            let block = place.block_of(number);
            Ok(contents::version_of_block(&device.read(block, 1)?, block) == Some(number))
        });
    }
    let mut log = BufReader::new(File::open(&place.path)?);
    count_while(place.last, |number| {
        let mut found = Vec::new();
        log.read_until(b'\n', &mut found)?;
        Ok(found == line(number) && (!place.files || place.has_file_of(number)?))
    })
}

fn count_while(last: u64, mut is_whole: impl FnMut(u64) -> io::Result<bool>) -> io::Result<u64> {
    let mut count = 0;
    while count < last && is_whole(count + 1)? {
        count += 1;
    }
    Ok(count)
}

/// The open destination of the records.
enum Log {
    Device(Device),
    File(File),
}

impl Log {
    /// Opens the destination, and returns it with the number of its whole records.
    fn open(place: &Place) -> io::Result<(Self, u64)> {
        if place.is_device() {
            return Ok((Self::Device(Device::open(&place.path, true)?), count(place)?));
        }
        let file = OpenOptions::new().create(true).append(true).open(&place.path)?;
        sync_directory(place.directory())?;
        let whole = count(place)?;
        // A power cut can leave a part of the next record behind.
        let whole_bytes = (1..=whole).map(|number| line(number).len() as u64).sum();
        if file.metadata()?.len() > whole_bytes {
            file.set_len(whole_bytes)?;
        }
        Ok((Self::File(file), whole))
    }

    fn append(&mut self, place: &Place, number: u64) -> io::Result<()> {
        match self {
            Self::Device(device) => {
                let block = place.block_of(number);
                device.write(block, &contents::block(block, number))
            }
            Self::File(file) => {
                if place.files {
                    place.write_file_of(number)?;
                }
                file.write_all(&line(number))
            }
        }
    }

    fn sync(&self) -> io::Result<()> {
        match self {
            Self::Device(device) => device.flush(),
            Self::File(file) => file.sync_all(),
        }
    }
}

/// Writes records until SIGTERM. Prints `synced PATH NUMBER` or `written PATH NUMBER` for each, and
/// `error PATH REASON` if it fails.
pub fn write(options: &Options) -> anyhow::Result<()> {
    let outcome = write_until_terminated(options);
    if let Err(error) = &outcome {
        report(&format!("error {} {error}", options.place.path.display()))?;
    }
    outcome
}

fn write_until_terminated(options: &Options) -> anyhow::Result<()> {
    let Options { place, pause_ms, yields, sync_every, linger } = options;
    let termination = Termination::defer();
    let (mut log, whole) = Log::open(place)?;
    let mut lingered = 0;
    for number in whole + 1..=place.last {
        let is_ending = termination.is_requested();
        if is_ending && lingered == *linger {
            break;
        }
        lingered += u64::from(is_ending);
        let began = Instant::now();
        log.append(place, number)?;
        let is_synced = !is_ending && number.is_multiple_of(*sync_every);
        if is_synced {
            log.sync()?;
        }
        let outcome = if is_synced { "synced" } else { "written" };
        report(&format!("{outcome} {} {number}", place.path.display()))?;
        let yielded = if *yields { (4 * began.elapsed()).min(YIELD_MAX) } else { Duration::ZERO };
        std::thread::sleep(Duration::from_millis(*pause_ms) + yielded);
    }
    Ok(())
}
