//! Runs ordinary programs under the same faults on the original and on Lockstep, and compares what the programs were
//! told with what is left afterwards.

mod gfs2;
mod host;
mod pool;
mod programs;
mod safeguards;
mod shared_limits;
mod table;
mod verdict;
mod volume;

use std::fmt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, anyhow};

use crate::scenario::{self, Listed, Need, Selection};
use crate::uml::{KERNEL, Segment};
use table::{Day, Plan};

const NEEDS: &[Need] = &[
    Need::Root,
    Need::Path("/dev/fuse"),
    Need::Path("/dev/loop-control"),
    Need::Path(programs::PYTHON),
    Need::Program("ip"),
    Need::Program("unshare"),
    Need::Program("nsenter"),
    Need::Program("git"),
    Need::Program("rsync"),
];
const VOLUME_NEEDS: &[Need] =
    &[Need::All(NEEDS), Need::Program("glusterd"), Need::Program("getfattr"), Need::Program("mkfs.ext4")];
const SAFEGUARD_NEEDS: &[Need] =
    &[Need::All(VOLUME_NEEDS), Need::Program("mkfs.xfs"), Need::Path("/usr/sbin/sshd")];
const GFS2_NEEDS: &[Need] =
    &[Need::All(NEEDS), Need::Path(KERNEL), Need::Path("/dev/net/tun"), Need::Program("mkfs.gfs2")];

/// Scenarios spend most of their time waiting for a fault to end.
const SCENARIOS_PER_CORE: usize = 2;

/// The parent of each scenario's directory. A failed scenario leaves its ledgers and logs there.
const EVIDENCE: &str = "/tmp/lockstep-bad-days";

/// The implementation that runs on all servers and clients of one half of a scenario.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
enum Side {
    /// GlusterFS, or the kernel's GFS2.
    Original,
    Lockstep,
}

impl fmt::Display for Side {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Original => "original",
            Self::Lockstep => "lockstep",
        })
    }
}

/// One half of a scenario.
struct Trial<'a> {
    side: Side,
    /// Decides the programs' data, the moment of the fault and the brick that it hits. Both halves have the same.
    seed: u64,
    segment: &'a Segment,
    /// An empty directory for disks, logs and ledgers.
    directory: PathBuf,
}

impl Trial<'_> {
    /// The time between the programs' warm-up and the fault.
    fn onset(&self) -> Duration {
        Duration::from_millis(fastrand::Rng::with_seed(self.seed).u64(..1500))
    }

    /// Which of `count` bricks, servers or sets the fault hits.
    fn victim(&self, count: usize) -> usize {
        fastrand::Rng::with_seed(!self.seed).usize(..count)
    }
}

/// Runs each selected scenario with the seeds of `--seeds` and `--from`, or with seed 0.
pub fn run(selection: &Selection) -> anyhow::Result<bool> {
    let seeds = selection.seeds.clone().unwrap_or(0..1);
    anyhow::ensure!(!seeds.is_empty(), "--seeds must be at least 1");
    let is_runnable = !selection.list && rustix::process::geteuid().is_root();
    let segment = is_runnable.then(Segment::enter).transpose()?;
    let jobs = std::thread::available_parallelism()?.get() * SCENARIOS_PER_CORE;
    Ok(scenario::run_concurrently(table::DAYS, selection, jobs, |day| {
        let segment = segment.as_ref().context("not root")?;
        let reports = seeds.clone().map(|seed| compare(day, seed, segment));
        Ok(reports.collect::<anyhow::Result<Vec<_>>>()?.join("\n"))
    }))
}

impl Listed for Day {
    fn name(&self) -> &str {
        self.name
    }

    fn is_quick(&self) -> bool {
        self.quick
    }

    fn needs(&self) -> &[Need] {
        match self.plan {
            Plan::Volume { shape, .. } if shape.safeguard.is_some() => SAFEGUARD_NEEDS,
            Plan::Volume { .. } | Plan::SharedLimit(_) => VOLUME_NEEDS,
            Plan::Gfs2 { .. } => GFS2_NEEDS,
        }
    }
}

/// Runs one scenario with one seed, and returns a summary of both sides.
fn compare(day: &Day, seed: u64, segment: &Segment) -> anyhow::Result<String> {
    std::fs::create_dir_all(EVIDENCE).context(EVIDENCE)?;
    let directory = tempfile::Builder::new().prefix(&format!("{}-", day.name)).tempdir_in(EVIDENCE)?;
    let sides = Sides { seed, segment, directory: directory.path() };
    let judged = match day.plan {
        Plan::Volume { programs, shape, fault } => sides
            .run(|trial| volume::run(trial, programs, shape, fault))
            .and_then(|[original, lockstep]| verdict::judge(fault.promise(), &original, &lockstep)),
        Plan::Gfs2 { programs, fault } => sides
            .run(|trial| gfs2::run(trial, programs, fault))
            .and_then(|[original, lockstep]| verdict::judge(fault.promise(), &original, &lockstep)),
        Plan::SharedLimit(provoke) => {
            sides.run(provoke).and_then(|[original, lockstep]| verdict::judge_limit(&original, &lockstep))
        }
    };
    match judged {
        Ok(summary) => Ok(format!("seed {seed}\n{summary}")),
        Err(error) => Err(anyhow!("seed {seed}; logs are in {}\n{error:#}", directory.keep().display())),
    }
}

/// What both halves of a scenario have in common.
struct Sides<'a> {
    seed: u64,
    segment: &'a Segment,
    directory: &'a Path,
}

impl Sides<'_> {
    /// Runs both halves at the same time, and returns the original's result and Lockstep's.
    fn run<T: Send>(&self, half: impl Fn(&Trial<'_>) -> anyhow::Result<T> + Sync) -> anyhow::Result<[T; 2]> {
        let run = |side: Side| {
            let directory = self.directory.join(side.to_string());
            std::fs::create_dir(&directory)?;
            half(&Trial { side, seed: self.seed, segment: self.segment, directory }).context(side)
        };
        std::thread::scope(|scope| {
            let original = scope.spawn(|| run(Side::Original));
            let lockstep = run(Side::Lockstep);
            match (original.join().map_err(|_| anyhow!("the original's thread panicked"))?, lockstep) {
                (Err(original), Err(lockstep)) => Err(anyhow!("{original:#}\n{lockstep:#}")),
                (original, lockstep) => Ok([original?, lockstep?]),
            }
        })
    }
}
