//! Overwrites random extents of a device as fast as it can. `Ledger` describes the output.

use std::path::PathBuf;
use std::sync::atomic::{AtomicU64, Ordering};

use checked_writer::contents;
use fastrand::Rng;

use crate::device::Device;
use crate::report;
use crate::termination::Termination;

/// The number of writer threads. Each slot belongs to one of them.
const THREADS: u64 = 4;

/// The size of the slots into which the device is divided, and of the largest write.
const SLOT_BLOCKS: u64 = 16;

/// On average, one write in this many is followed by a flush.
const WRITES_PER_FLUSH: u64 = 8;

#[derive(clap::Args)]
pub struct Options {
    device: PathBuf,
    #[arg(long)]
    seed: u64,
    /// The version of the first write, which must exceed those of earlier runs
    #[arg(long)]
    first_version: u64,
    /// Write only to this many blocks at the start of the device
    #[arg(long, default_value_t = u64::MAX)]
    blocks: u64,
}

/// What the threads share.
struct Run {
    device: Device,
    slots_per_thread: u64,
    /// The next version of a write, or number of a flush.
    next: AtomicU64,
    termination: Termination,
}

pub fn write(options: &Options) -> anyhow::Result<()> {
    let termination = Termination::defer();
    let device = Device::open(&options.device, true)?;
    let slots_per_thread = device.blocks()?.min(options.blocks) / SLOT_BLOCKS / THREADS;
    let run = &Run { device, slots_per_thread, next: AtomicU64::new(options.first_version), termination };
    std::thread::scope(|scope| {
        let writers: Vec<_> = (0..THREADS)
            .map(|thread| scope.spawn(move || run.write(thread, Rng::with_seed(options.seed ^ thread << 56))))
            .collect();
        writers.into_iter().try_for_each(|writer| writer.join().expect("a writer does not panic"))
    })
}

impl Run {
    fn write(&self, thread: u64, mut random: Rng) -> anyhow::Result<()> {
        while !self.termination.is_requested() {
            let first = (random.u64(..self.slots_per_thread) * THREADS + thread) * SLOT_BLOCKS;
            let count = 1 + random.u64(..SLOT_BLOCKS);
            let version = self.next.fetch_add(1, Ordering::Relaxed);
            let blocks: Vec<_> =
                (first..first + count).map(|block| contents::block(block, version)).collect();
            self.device.write(first, &blocks.concat())?;
            report(&format!("w {first} {count} {version}"))?;
            if random.u64(..WRITES_PER_FLUSH) == 0 {
                let number = self.next.fetch_add(1, Ordering::Relaxed);
                report(&format!("s {number}"))?;
                self.device.flush()?;
                report(&format!("f {number}"))?;
            }
        }
        Ok(())
    }
}
