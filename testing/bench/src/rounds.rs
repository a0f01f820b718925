//! Runs fio workloads on several contenders in alternating rounds.

use std::process::Command;

use anyhow::Context;

use crate::Effort;
use crate::fio::{self, Target, WORKLOADS, WRITE_1, Workload};
use crate::report::Row;

/// A block device or NBD export that the benchmark measures with fio, alternating with the others in each
/// round.
pub struct Entrant<'a> {
    /// The device's label in the benchmark report.
    pub name: &'static str,
    /// The device or socket that fio uses.
    pub subject: Target,
    /// Builds the command that runs fio on the machine that has the benchmarked device or socket.
    pub start: Box<dyn Fn() -> Command + 'a>,
    /// The fio workloads to run on this device.
    pub works: &'static [Workload],
}

/// Fills each benchmarked device, and then runs its fio workloads on each device in turn, once per round.
pub fn rounds(entrants: &[Entrant], effort: Effort) -> anyhow::Result<Vec<Row>> {
    for entrant in entrants {
        fio::prepare(&entrant.start, &entrant.subject)?;
    }
    let mut rows = Vec::new();
    for round in 0..effort.rounds {
        for work in WORKLOADS {
            if *work == WRITE_1 {
                drop_page_cache()?;
            }
            for entrant in entrants.iter().filter(|entrant| entrant.works.contains(work)) {
                let measured = fio::measure(&entrant.start, &entrant.subject, *work, effort.seconds)?;
                eprintln!("round {} {}: {} {:.0} /s", round + 1, work.name, entrant.name, measured.iops);
                rows.push(Row { contender: entrant.name, work: work.name, round, measured });
            }
        }
    }
    Ok(rows)
}

/// Drops the host's page cache, which backs all benchmarked disks.
///
/// Large writes leave large folios, and ext4 walks all blocks of a folio for each small write to it. No real
/// disk has that cost, and a replicated device would pay it twice.
fn drop_page_cache() -> anyhow::Result<()> {
    const SWITCH: &str = "/proc/sys/vm/drop_caches";
    rustix::fs::sync();
    std::fs::write(SWITCH, "1").context(SWITCH)
}
