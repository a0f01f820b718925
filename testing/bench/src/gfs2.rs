//! `bench gfs2`: Lockstep's GFS2 compared with other file systems, each on its own loop device with direct
//! I/O.
//!
//! The contenders take turns at each step. "FUSE's floor" is an in-memory file system on the same FUSE
//! session code, so it shows the cost of the kernel, the session and the wake-ups between them.

mod contender;
mod files;
mod requests;
mod uml;

use std::path::Path;

use anyhow::Context;
use interop::uml::{Emulator, Segment};

use crate::Effort;
use crate::figure::{Figure, Goal};
use crate::race::Race;
use crate::report::Report;
use contender::{Contender, Kind};
use files::{STEPS, Step};

pub use contender::serve_floor;
pub use files::{PER_FILE, Scale};
pub use uml::{IMPLEMENTATIONS, measure, prepare_guest, run_mounted};

/// The benchmark's target for the GFS2 daemon's peak memory: the default of the `memory` option plus the
/// program itself.
const RESIDENT_MIB: f64 = 300.0;

/// The benchmark's workloads are made this many times smaller in a guest, which is about that much slower.
const UML_PART: usize = 10;

/// Runs the GFS2 benchmark: measures all workloads on each compared file system, counts FUSE requests, and
/// compares Lockstep with the kernel's GFS2.
pub fn run(effort: Effort) -> anyhow::Result<Report> {
    interop::qemu::install()?;
    // A private namespace, so that all mounts disappear when this process exits.
    let segment = Segment::enter()?;
    let directory = tempfile::Builder::new().prefix("lockstep-bench").tempdir_in("/var/tmp")?;
    let amount = Scale::of(effort, directory.path())?;
    let mut contenders = Vec::new();
    for kind in Kind::ALL {
        contenders.push(Contender::new(kind, directory.path())?);
    }
    let mut races: Vec<Race> = STEPS.iter().map(|step| race(step, &contenders)).collect();
    for round in 0..effort.rounds {
        for (step, race) in STEPS.iter().zip(&mut races) {
            // Rotate the order, because later contenders benefit from a warm machine.
            let count = contenders.len();
            for turn in (0..count).map(|turn| (turn + round) % count) {
                let contender = &mut contenders[turn];
                let Some((name, values)) =
                    race.entrants.iter_mut().find(|(name, _)| *name == contender.kind.name())
                else {
                    continue;
                };
                let value = files::measure(step, contender, &amount)
                    .with_context(|| format!("{}, {name}", step.what))?;
                eprintln!("round {}: {}, {name} {value:.3} {}", round + 1, step.what, step.unit);
                values.push(value);
            }
        }
    }
    let ours = &contenders[0];
    let mut figures = vec![Figure::once(
        "our daemon in memory at most",
        ours.resident_mib()?,
        "MiB",
        Some(Goal::AtMost(RESIDENT_MIB)),
    )];
    let mut absent = Vec::new();
    match requests::count(ours.directory(), &amount) {
        Ok(counted) => figures.extend(counted),
        Err(why) => absent.push(format!("requests: {why:#}")),
    }
    drop(contenders);
    for emulator in [Emulator::UserModeLinux, Emulator::Qemu] {
        match uml::race(emulator, &segment, effort.rounds, directory.path(), &amount.part(UML_PART)) {
            Ok(beside_the_kernel) => races.extend(beside_the_kernel),
            Err(why) => absent.push(format!("beside the kernel's GFS2 in {emulator:?}: {why:#}")),
        }
    }
    Ok(Report { races, figures, absent, ..Report::new(effort.seconds) })
}

fn race(step: &Step, contenders: &[Contender]) -> Race {
    let takes_part = |contender: &&Contender| !step.without.contains(&contender.kind);
    Race {
        what: step.what.to_owned(),
        unit: step.unit,
        is_rate: step.is_rate(),
        entrants: contenders.iter().filter(takes_part).map(|one| (one.kind.name(), Vec::new())).collect(),
        goals: step.goals,
    }
}

/// Creates empty result tables for the benchmark workloads that need no cold cache. `place` is a prefix for
/// their labels, and `entrants` names the compared implementations.
pub fn warm_races(place: &str, entrants: &[&'static str]) -> Vec<Race> {
    let steps = STEPS.iter().filter(|step| !step.is_cold);
    let race = |step: &Step| Race {
        what: format!("{place}{}", step.what),
        unit: step.unit,
        is_rate: step.is_rate(),
        entrants: entrants.iter().map(|name| (*name, Vec::new())).collect(),
        goals: &[],
    };
    steps.map(race).collect()
}

/// Parses a benchmark run's output, one number per workload and line, and appends the numbers to the results
/// of the implementation with index `entrant`.
pub fn take_values(races: &mut [Race], entrant: usize, printed: &str) -> anyhow::Result<()> {
    let values = printed.lines().map(str::parse).collect::<Result<Vec<f64>, _>>();
    let values = values.with_context(|| printed.to_owned())?;
    anyhow::ensure!(values.len() == races.len(), "{} values: {printed}", values.len());
    for (race, value) in races.iter_mut().zip(values) {
        let (name, taken) = &mut race.entrants[entrant];
        eprintln!("round {}: {}, {name} {value:.3} {}", taken.len() + 1, race.what, race.unit);
        taken.push(value);
    }
    Ok(())
}

/// Syncs a file system and drops the kernel's caches.
fn drop_caches(directory: &Path) -> anyhow::Result<()> {
    const SWITCH: &str = "/proc/sys/vm/drop_caches";
    rustix::fs::syncfs(std::fs::File::open(directory)?)?;
    std::fs::write(SWITCH, "3").context(SWITCH)
}
