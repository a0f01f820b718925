//! Runs a write workload on a node, and tracks which writes were acknowledged.

use std::collections::HashSet;
use std::fs;
use std::path::PathBuf;

use anyhow::{Context, ensure};
use checked_writer::Ledger;
use checked_writer::contents::BLOCK_BYTES;

use crate::drbd_node::DrbdNode;

/// The writer's name in the directory that a node shares with the host.
const PROGRAM: &str = "checked-writer";

/// The number of 4 KiB blocks (16 MiB) at the start of the DRBD device that the writer writes
/// to. The limit keeps the resync after a crash smaller than a full sync.
const BLOCKS: u32 = 4096;

/// The size of the region that the workload writes to. Scenarios may use the rest of the device.
pub const REGION_BYTES: usize = BLOCKS as usize * BLOCK_BYTES;

/// The writes that a DRBD device has acknowledged to the writer, over all its runs on either
/// node. None of them may be lost.
#[derive(Default)]
pub struct Writes {
    /// The minor of the DRBD device that the workload writes to.
    minor: u32,
    ledger: Ledger,
    runs: u64,
    log: PathBuf,
}

impl Writes {
    /// Creates an empty record of the test workload's writes to the DRBD device with this minor.
    pub fn to(minor: u32) -> Self {
        Self { minor, ..Self::default() }
    }

    /// Starts the writer on the DRBD Primary `side`, and waits for its first acknowledged
    /// write.
    pub fn start(&mut self, side: &mut dyn DrbdNode) -> anyhow::Result<()> {
        let program = fixtures::writer::program();
        let copy = side.shared_dir().join(PROGRAM);
        if !copy.exists() {
            fs::copy(&program, copy).with_context(|| format!("cannot copy {}", program.display()))?;
        }
        self.runs += 1;
        let minor = self.minor;
        self.log = side.shared_dir().join(format!("load{minor}.log"));
        let shelf = side.shared_dir_inside();
        let seed = self.runs;
        let first = self.runs << 32;
        side.run(&format!(
            "cd {shelf}; rm -f load{minor}.*\n\
             setsid sh -c './{PROGRAM} scatter /dev/drbd{minor} --seed {seed} --first-version {first} --blocks {BLOCKS} \
             >load{minor}.log 2>load{minor}.err & echo $! >load{minor}.pid; wait $!; echo $? >load{minor}.status' </dev/null >/dev/null 2>&1 &\n\
             for i in $(seq 200); do [ -s load{minor}.log ] && exit 0; sleep 0.05; done; cat load{minor}.err; exit 1"
        ))?;
        Ok(())
    }

    /// Stops the workload and records its writes. Fails if it met an I/O error.
    pub fn stop(&mut self, side: &mut dyn DrbdNode) -> anyhow::Result<()> {
        let shelf = side.shared_dir_inside();
        let minor = self.minor;
        side.run(&format!(
            "cd {shelf}; kill $(cat load{minor}.pid)\n\
             for i in $(seq 600); do [ -s load{minor}.status ] && break; sleep 0.05; done\n\
             [ \"$(cat load{minor}.status)\" = 0 ] || {{ cat load{minor}.err; exit 1; }}"
        ))?;
        self.take()
    }

    /// Records the writes that were acknowledged to the writer before its DRBD node crashed.
    pub fn record_crash(&mut self) -> anyhow::Result<()> {
        self.take()
    }

    /// Like [`Self::record_crash`], after both nodes have lost power. Only flushed writes must survive that.
    pub fn record_outage(&mut self) -> anyhow::Result<()> {
        self.take().map(|()| self.ledger.forget_unflushed())
    }

    /// Returns the number of lines in the running workload's log, one for each acknowledged request.
    pub fn log_lines(&self) -> anyhow::Result<usize> {
        Ok(fs::read_to_string(&self.log).context("the writer's log")?.lines().count())
    }

    /// Returns how many KiB of distinct blocks the running test workload has written, counting from line
    /// `line` of its log.
    pub fn kib_since(&self, line: usize) -> anyhow::Result<u64> {
        let mut blocks = HashSet::new();
        for line in fs::read_to_string(&self.log).context("the writer's log")?.lines().skip(line) {
            if let ["w", first, count, _] = *line.split(' ').collect::<Vec<_>>() {
                let first: u64 = first.parse()?;
                let count: u64 = count.parse()?;
                blocks.extend(first..first + count);
            }
        }
        Ok(blocks.len() as u64 * BLOCK_BYTES as u64 / 1024)
    }

    fn take(&mut self) -> anyhow::Result<()> {
        let log_text = fs::read_to_string(&self.log).context("the writer's log")?;
        let before = self.ledger.counts.0;
        // An incomplete last line does not count as acknowledged.
        for line in log_text.split_inclusive('\n').filter_map(|line| line.strip_suffix('\n')) {
            self.ledger.record(line);
        }
        ensure!(self.ledger.counts.0 > before, "the writer wrote nothing");
        Ok(())
    }

    /// Checks that `disk`, the content of a DRBD node's disk, holds every write that was acknowledged to the
    /// writer.
    pub fn check(&self, disk: &[u8]) -> anyhow::Result<()> {
        let faults = self.ledger.faults(disk);
        ensure!(
            faults.is_empty(),
            "{} blocks of {} writes are lost, such as {}",
            faults.len(),
            self.ledger.counts.0,
            faults[0]
        );
        Ok(())
    }
}
