//! `bench gluster --two-clients`: everyday programs on two mounts, with bricks on disk, beside GlusterFS and MooseFS.
//!
//! Each workload starts as soon as the previous one has ended, so it meets that one's caches and leases.

use anyhow::{Context, bail};
use fixtures::container_pool::Pool;

use super::delay::Delay;
use super::deployment::{Contender, Deployment, seconds};
use super::layout::Layout;
use super::{ORIGINAL, OURS, moosefs};
use crate::Effort;
use crate::figure::{Figure, Goal};
use crate::fio::{self, READ_16, Target, WRITE_16, Workload};
use crate::race::Race;
use crate::report::Report;

const FIRST: &str = "/mnt/webData";
pub const SECOND: &str = "/mnt/second";

#[derive(Clone, Copy)]
enum System {
    Volume(Contender),
    MooseFs,
}

const SYSTEMS: [(&str, System); 3] = [
    ("Lockstep", System::Volume(OURS)),
    ("GlusterFS", System::Volume(ORIGINAL)),
    ("MooseFS", System::MooseFs),
];
const ROW_GOALS: &[(&str, f64)] = &[("GlusterFS", 1.0), ("MooseFS", 1.0)];
const MEAN_GOALS: [(&str, &str, f64); 2] = [("Lockstep", "GlusterFS", 4.0), ("Lockstep", "MooseFS", 1.5)];

/// Creates 1,200 text files of up to 29 KiB in 132 directories, as archives and as a repository.
const PREPARE: &str = "mkdir /run/tree; cd /run/tree
for a in $(seq 12); do for b in $(seq 10); do mkdir -p $a/$b; for f in $(seq 10); do
    seq $a$b$f 99999999 | head -c $((a * b * f * 24)) > $a/$b/$f
done; done; done
tar -cf /run/tree.tar .; tar -cf /run/part.tar 5 6 7
git init -q; git add .; git -c user.name=bench -c user.email=bench@localhost commit -qm tree; git gc -q";

enum Work {
    /// A script that starts in the first mount. `$second` is the other.
    Script(&'static str),
    Fio(Workload),
}

const WORKLOADS: [(&str, Work); 11] = [
    ("untar 1,200 files", Work::Script("mkdir tree; tar -xf /run/tree.tar -C tree")),
    (
        "read that tree from the other client",
        Work::Script("[ $(tar -cf - -C $second/tree . | wc -c) = $(wc -c < /run/tree.tar) ]"),
    ),
    ("rm -rf after the other client has read", Work::Script("rm -rf tree")),
    (
        "four untars of 300 files at once",
        Work::Script("mkdir 1 2 3 4; seq 4 | xargs -n 1 -P 4 tar -xf /run/part.tar -C"),
    ),
    ("git clone", Work::Script("git clone -q /run/tree clone")),
    (
        "git status from the other client",
        Work::Script("changes=$(git -C $second/clone status --porcelain); [ -z \"$changes\" ]"),
    ),
    (
        "20,000 writes of 512 bytes, then fsync",
        Work::Script("dd if=/dev/zero of=log bs=512 count=20000 conv=fsync"),
    ),
    ("write 256 MiB with fsync", Work::Script("dd if=/dev/zero of=big bs=1M count=256 conv=fsync")),
    (
        "read it from the other client",
        Work::Script("dd if=$second/big of=/dev/null bs=1M 2>&1 | grep '^268435456 bytes'"),
    ),
    ("4 KiB direct random write, depth 16", Work::Fio(WRITE_16)),
    ("4 KiB direct random read, depth 16", Work::Fio(READ_16)),
];

/// A race without results for each workload.
pub fn races(names: &[&'static str], goals: &'static [(&'static str, f64)]) -> Vec<Race> {
    let row = |(what, work): &(&str, Work)| {
        let is_rate = matches!(work, Work::Fio(_));
        let entrants: Vec<(&str, Vec<f64>)> = names.iter().map(|name| (*name, Vec::new())).collect();
        Race { what: (*what).to_owned(), unit: if is_rate { "/s" } else { "ms" }, is_rate, entrants, goals }
    };
    WORKLOADS.iter().map(row).collect()
}

pub fn mean(races: &[Race], ours: &str, peer: &str, goal: Option<Goal>) -> Figure {
    let logarithm = races.iter().map(|race| race.ratio_of(ours, peer).ln()).sum::<f64>() / races.len() as f64;
    Figure::once(format!("geometric mean of {ours} against {peer}"), logarithm.exp(), "times", goal)
}

pub fn run(effort: Effort, delay: Option<&Delay>) -> anyhow::Result<Report> {
    let mut races = races(&SYSTEMS.map(|(name, _)| name), ROW_GOALS);
    for round in 0..effort.rounds {
        // Each round starts with another system.
        for system in (round..round + SYSTEMS.len()).map(|turn| turn % SYSTEMS.len()) {
            let (name, kind) = SYSTEMS[system];
            let values = deploy_and_measure(kind, effort, delay).context(name)?;
            eprintln!("round {} {name}: {values:.0?}", round + 1);
            races.iter_mut().zip(values).for_each(|(race, value)| race.entrants[system].1.push(value));
        }
    }
    let figures = MEAN_GOALS.map(|(ours, peer, goal)| mean(&races, ours, peer, Some(Goal::AtLeast(goal))));
    Ok(Report { figures: figures.into(), races, ..Report::new(effort.seconds) })
}

fn deploy_and_measure(system: System, effort: Effort, delay: Option<&Delay>) -> anyhow::Result<Vec<f64>> {
    let contender = match system {
        System::Volume(contender) => contender,
        System::MooseFs => {
            return measure(&moosefs::deploy(Layout::Replicated.servers(), &[FIRST, SECOND])?, effort, delay);
        }
    };
    let Contender::Volume { client, .. } = contender else { bail!("only a volume has two clients") };
    let deployment = Deployment::start(contender, Layout::Replicated, "")?;
    deployment.pool().mount_at("webData", SECOND, client)?;
    measure(deployment.pool(), effort, delay)
}

pub fn measure(pool: &Pool, effort: Effort, delay: Option<&Delay>) -> anyhow::Result<Vec<f64>> {
    effort.limit_mbit.map_or(Ok(()), |mbit| pool.limit_client(mbit))?;
    if let Some(delay) = delay {
        eprintln!("a round trip takes {} ms", delay.apply(pool)?);
    }
    pool.run_at_client(PREPARE)?;
    let one = |work: &Work| match work {
        Work::Script(script) => Ok(1000.0 * seconds(pool, &format!("second={SECOND}; {script}"))?),
        Work::Fio(workload) => {
            let words = fio::run_arguments(&Target::Path(format!("{FIRST}/big")), *workload, effort.seconds);
            let report = pool.run_at_client(&format!("fio {} --size=256m", words.join(" ")))?;
            anyhow::Ok(fio::parse_report(&report, *workload)?.iops)
        }
    };
    WORKLOADS.iter().map(|(what, work)| one(work).context(*what)).collect()
}
