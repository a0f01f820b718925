//! The writer that runs inside a lab server. It prints a line for each acknowledged write before continuing.
//! It exits when stdin is closed, or with status 1 at the first error.

use std::fs::{File, OpenOptions};
use std::io::{self, Read, Seek, SeekFrom, Write};
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::Path;
use std::process::ExitCode;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use fastrand::Rng;
use mirror::stamp::{BLOCK_BYTES, fill};

const USAGE: &str = "\
Usage: mirror-load stamps DEVICE SEED FIRST-STAMP [BLOCKS]
       mirror-load append FILE
       mirror-load files DIRECTORY FIRST
       mirror-load without-io-uring PROGRAM [ARGUMENT]...

  stamps  writes stamped blocks of 4 to 64 KiB past the page cache, at random places of the first BLOCKS blocks
          or of all, some with a flush behind
  append  appends numbered records to a file, each with fsync
  files   makes numbered files, each written, renamed and entered into a log, all of it with fsync";

/// Number of writer threads of `mirror-load stamps`. Each thread writes only to its own regions of the
/// device.
const THREADS: u64 = 4;

/// Size in blocks of the regions into which the load generator divides the device. It is also the size of the
/// largest write.
const SLOT_BLOCKS: u64 = 16;

/// On average, the load generator follows one write in this many with a flush.
const WRITES_PER_FLUSH: u64 = 8;

/// `mirror-load files` starts a new subdirectory after this many files.
const FILES_PER_DIRECTORY: u64 = 16;

/// Set when stdin has been closed, which tells the load generator to stop writing.
static ENDING: AtomicBool = AtomicBool::new(false);

fn main() -> ExitCode {
    let words: Vec<String> = std::env::args().skip(1).collect();
    let words: Vec<&str> = words.iter().map(String::as_str).collect();
    std::thread::spawn(|| {
        let _ = io::stdin().read_to_end(&mut Vec::new());
        ENDING.store(true, Ordering::Relaxed);
    });
    let outcome = match words.as_slice() {
        ["stamps", device, seed, first, blocks @ ..] => {
            let blocks = blocks.iter().map(|blocks| blocks.parse()).collect::<Result<Vec<_>, _>>();
            match (seed.parse(), first.parse(), blocks.as_deref()) {
                (Ok(seed), Ok(first), Ok([])) => stamps(device, seed, first, u64::MAX),
                (Ok(seed), Ok(first), Ok(&[blocks])) => stamps(device, seed, first, blocks),
                _ => Err(io::Error::other(USAGE)),
            }
        }
        ["append", file] => append(file),
        ["without-io-uring", program, arguments @ ..] => {
            Err(mirror::without_io_uring::exec(program, arguments))
        }
        ["files", directory, first] => match first.parse() {
            Ok(first) => files(Path::new(directory), first),
            Err(_) => Err(io::Error::other(USAGE)),
        },
        _ => Err(io::Error::other(USAGE)),
    };
    match outcome {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("mirror-load: {error}");
            ExitCode::FAILURE
        }
    }
}

fn is_running() -> bool {
    !ENDING.load(Ordering::Relaxed)
}

fn report(text: &str) -> io::Result<()> {
    let mut stdout = io::stdout().lock();
    stdout.write_all(text.as_bytes())?;
    stdout.flush()
}

fn stamps(device: &str, seed: u64, first: u64, blocks_max: u64) -> io::Result<()> {
    let mut file = OpenOptions::new().read(true).write(true).custom_flags(libc::O_DIRECT).open(device)?;
    let blocks = (file.seek(SeekFrom::End(0))? / BLOCK_BYTES as u64).min(blocks_max);
    let next = AtomicU64::new(first);
    let file = &file;
    std::thread::scope(|scope| {
        let writers: Vec<_> = (0..THREADS)
            .map(|thread| {
                let next = &next;
                scope.spawn(move || {
                    stamp_slots(file, blocks, thread, Rng::with_seed(seed ^ thread << 56), next)
                })
            })
            .collect();
        writers.into_iter().try_for_each(|writer| writer.join().expect("the writer does not panic"))
    })
}

/// Runs one writer thread of the load generator: writes test blocks at random to the regions of the device
/// that belong to `thread`, until stdin is closed.
fn stamp_slots(file: &File, blocks: u64, thread: u64, mut random: Rng, next: &AtomicU64) -> io::Result<()> {
    // O_DIRECT requires block-aligned memory.
    let slot_bytes = SLOT_BLOCKS as usize * BLOCK_BYTES;
    let mut memory = vec![0_u8; slot_bytes + BLOCK_BYTES];
    let aligned = memory.as_ptr().align_offset(BLOCK_BYTES);
    let slots = blocks / SLOT_BLOCKS / THREADS;
    while is_running() {
        let first = (random.u64(..slots) * THREADS + thread) * SLOT_BLOCKS;
        let count = 1 + random.u64(..SLOT_BLOCKS);
        let stamp = next.fetch_add(1, Ordering::Relaxed);
        let bytes = &mut memory[aligned..aligned + count as usize * BLOCK_BYTES];
        for (block, bytes) in (first..).zip(bytes.as_chunks_mut::<BLOCK_BYTES>().0) {
            fill(bytes, block, stamp);
        }
        file.write_all_at(bytes, first * BLOCK_BYTES as u64)?;
        report(&format!("w {first} {count} {stamp}\n"))?;
        if random.u64(..WRITES_PER_FLUSH) == 0 {
            let number = next.fetch_add(1, Ordering::Relaxed);
            report(&format!("s {number}\n"))?;
            file.sync_data()?;
            report(&format!("f {number}\n"))?;
        }
    }
    Ok(())
}

fn append(path: &str) -> io::Result<()> {
    let mut file = OpenOptions::new().create(true).append(true).open(path)?;
    for number in 0_u64.. {
        if !is_running() {
            break;
        }
        writeln!(file, "{number}")?;
        file.sync_all()?;
        report(&format!("{number}\n"))?;
    }
    Ok(())
}

/// Generates test load in `directory` until told to stop: creates numbered files atomically (write, fsync,
/// rename, fsync), starting at `first`, and appends each number to the file `log`.
fn files(directory: &Path, first: u64) -> io::Result<()> {
    let mut log = OpenOptions::new().create(true).append(true).open(directory.join("log"))?;
    for number in first.. {
        if !is_running() {
            break;
        }
        let subdirectory = directory.join((number / FILES_PER_DIRECTORY).to_string());
        std::fs::create_dir_all(&subdirectory)?;
        let new = subdirectory.join("new");
        let mut file = File::create(&new)?;
        writeln!(file, "{number}")?;
        file.sync_all()?;
        std::fs::rename(&new, subdirectory.join(number.to_string()))?;
        for subdirectory in [&subdirectory, directory] {
            File::open(subdirectory)?.sync_all()?;
        }
        writeln!(log, "{number}")?;
        log.sync_all()?;
        report(&format!("{number}\n"))?;
    }
    Ok(())
}
