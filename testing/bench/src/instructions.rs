//! `bench instructions`: what a write to DRBD and a small file on GFS2 cost, beside the kernel's.
//!
//! The guests' clocks advance by a nanosecond per instruction. The run time of all their tasks is thus a count that
//! needs no performance counters, and hardly depends on the host's load.

use std::path::Path;
use std::time::Duration;

use anyhow::Context;
use interop::drbd_node::DrbdNode;
use interop::uml::{Emulator, Node};

use crate::guest_pair::{Implementation, Pair};
use crate::race::Race;
use crate::report::Report;
use crate::{Effort, gfs2};

const SCHEDSTAT: &str = "/proc/schedstat";
const WRITES: u32 = 1000;

/// Background work gets this long to end. The sleep also makes the kernel account for the calling task.
const SETTLE_TIME: Duration = Duration::from_millis(50);

const MIRRORS: [(&str, Implementation); 3] = [
    ("ours", Implementation::Ours("loop")),
    ("ours with ublk", Implementation::Ours("ublk")),
    ("the kernel's", Implementation::Kernel),
];

pub fn run(effort: Effort) -> anyhow::Result<Report> {
    let mut pair = Pair::boot(Emulator::CountingQemu, &write_script(1))?;
    let mut races = mirror(&mut pair, effort.rounds)?;
    races.extend(files(pair.primary(), effort.rounds)?);
    Ok(Report { races, ..Report::new(effort.seconds) })
}

fn race(what: String, entrants: &[&'static str]) -> Race {
    let entrants: Vec<(&str, Vec<f64>)> = entrants.iter().map(|name| (*name, Vec::new())).collect();
    Race { what, unit: "thousand instructions", is_rate: false, entrants, goals: &[] }
}

fn write_script(count: u32) -> String {
    format!("dd if=/dev/zero of=/dev/drbd0 bs=4k count={count} oflag=direct")
}

fn mirror(pair: &mut Pair, rounds: usize) -> anyhow::Result<Vec<Race>> {
    let mut races = ["Primary", "Secondary"]
        .map(|role| race(format!("a write of 4 KiB, on the {role}"), &MIRRORS.map(|(name, _)| name)));
    for (index, (name, implementation)) in MIRRORS.into_iter().enumerate() {
        pair.up(implementation, 'C').context(name)?;
        // This activates the extent in the activity log.
        count_writes(pair, 1)?;
        for _ in 0..rounds {
            // The difference leaves out the cost of starting the scripts.
            let one: [f64; 2] = count_writes(pair, 1)?;
            let many: [f64; 2] = count_writes(pair, 1 + WRITES)?;
            for (node, race) in races.iter_mut().enumerate() {
                race.entrants[index].1.push((many[node] - one[node]) / f64::from(WRITES));
            }
        }
        pair.down(implementation)?;
    }
    Ok(races.into())
}

/// Returns the thousands of instructions on the Primary and on the Secondary.
fn count_writes(pair: &mut Pair, count: u32) -> anyhow::Result<[f64; 2]> {
    let read = |node: &mut Node| thousands(&node.run(&format!("cat {SCHEDSTAT}"))?);
    let before = [read(pair.primary())?, read(pair.secondary())?];
    pair.primary().run(&write_script(count))?;
    Ok([read(pair.primary())? - before[0], read(pair.secondary())? - before[1]])
}

fn files(node: &mut Node, rounds: usize) -> anyhow::Result<Vec<Race>> {
    gfs2::prepare_guest(node)?;
    let names = gfs2::IMPLEMENTATIONS.map(|(name, _)| name);
    let mut races: Vec<Race> =
        gfs2::PER_FILE.iter().map(|(what, _)| race(format!("{what}, per file"), &names)).collect();
    for _ in 0..rounds {
        for index in 0..names.len() {
            gfs2::take_values(
                &mut races,
                index,
                &gfs2::run_mounted(node, index, "bench file-instructions $top")?,
            )?;
        }
    }
    Ok(races)
}

/// Runs in the guest, and prints one line for each workload.
pub fn count_files(directory: &Path) -> anyhow::Result<()> {
    let scale = gfs2::Scale { directories: 5, ..gfs2::Scale::default() };
    let read = || {
        rustix::fs::syncfs(std::fs::File::open(directory)?)?;
        std::thread::sleep(SETTLE_TIME);
        thousands(&std::fs::read_to_string(SCHEDSTAT).context(SCHEDSTAT)?)
    };
    for (what, work) in gfs2::PER_FILE {
        let before = read()?;
        work(directory, &scale).context(what)?;
        println!("{}", (read()? - before) / scale.small_files() as f64);
    }
    Ok(())
}

/// Parses the run time of all tasks on the only processor, in microseconds.
fn thousands(schedstat: &str) -> anyhow::Result<f64> {
    let field = schedstat.lines().find_map(|line| line.strip_prefix("cpu0 ")?.split(' ').nth(6));
    Ok(field.with_context(|| format!("no run time in {SCHEDSTAT}: {schedstat}"))?.parse::<f64>()? / 1000.0)
}
