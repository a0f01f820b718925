//! `bench gluster`: a bare disk, the floor of FUSE, the original's client and servers, and ours, in turns. `bench gluster-servers`: servers
//! of both makes below the real client. `bench gluster-memory`: our mount over a million files.
//!
//! Each deployment is a new one, in the tutorial's shape: four servers, every file on two of them. Deployments of one make differ by half
//! and more, which is why a round has one of each. The disks are in memory and no link has a rate limit unless `--limit-mbit` gives
//! one: what is measured is the work of programs.

mod deployment;
mod steps;

use std::path::Path;

use anyhow::Context;
use interop::suites::gluster_servers::Maker;
use interop::uml::Segment;

use crate::Effort;
use crate::beside::Beside;
use crate::figure::{Figure, Goal};
use crate::report::Report;
use deployment::{Contender, Deployment};
use steps::{Goals, Measure, STEPS};

/// What a brick may have in memory before anybody has used it, and a mount at any time.
const BRICK_MIB: f64 = 40.0;
const MOUNT_MIB: f64 = 256.0;

const ORIGINAL: Contender = Contender::Volume { servers: Maker::Original, client: Maker::Original };
const OURS: Contender = Contender::Volume { servers: Maker::Ours, client: Maker::Ours };

/// Measures servers of both makes.
///
/// # Errors
/// Of servers that do not do what they are told.
pub fn servers(effort: Effort) -> anyhow::Result<Report> {
    run(effort, vec![ORIGINAL, Contender::Volume { servers: Maker::Ours, client: Maker::Original }], false)
}

/// Measures clients of both makes, each on servers of its own, and what limits both.
///
/// # Errors
/// Of servers and clients that do not do what they are told.
pub fn whole(effort: Effort) -> anyhow::Result<Report> {
    run(effort, vec![Contender::Disk, Contender::Floor, ORIGINAL, OURS], true)
}

/// Measures the memory of our mount while it makes a million empty files, and lists them.
///
/// # Errors
/// Of servers and clients that do not do what they are told.
pub fn memory(effort: Effort) -> anyhow::Result<Report> {
    const PARTS: usize = 10;
    let _segment = enter()?;
    let deployment = Deployment::start(OURS, "mount -t tmpfs -o nr_inodes=0 bricks /srv")?;
    let thousands = if effort.rounds > 1 { 100 } else { 1 };
    let resident =
        |what| anyhow::Ok(Figure::once(what, deployment.client_mib()?, "MiB", Some(Goal::AtMost(MOUNT_MIB))));
    let mut figures = Vec::new();
    for part in 1..=PARTS {
        let fill = format!("mkdir -p {part}/$d; for f in $(seq 1000); do : > {part}/$d/$f; done");
        deployment.seconds(&format!("set -e; for d in $(seq {thousands}); do {fill}; done"))?;
        figures.push(resident(format!("the mount after {},000 files", part * thousands))?);
    }
    deployment
        .seconds(&format!("[ $(find . -type f -size 0 | wc -l) = {}000 ] || exit", PARTS * thousands))?;
    figures.push(resident("the mount after a stat of each".to_owned())?);
    figures.push(Figure::once("a brick then", deployment.resident_mib()?, "MiB", None));
    Ok(Report { figures, ..Report::new(effort.seconds) })
}

fn enter() -> anyhow::Result<Segment> {
    let segment = Segment::enter()?;
    tempfile::env::override_temp_dir(Path::new("/dev/shm")).ok().context("a place in memory")?;
    Ok(segment)
}

fn run(effort: Effort, mut contenders: Vec<Contender>, with_client: bool) -> anyhow::Result<Report> {
    let _segment = enter()?;
    let mut beside = rows(|goals| if with_client { goals.client } else { goals.servers });
    let mut resident = Figure {
        what: "an idle brick of ours in memory".into(),
        unit: "MiB",
        goal: Some(Goal::AtMost(BRICK_MIB)),
        values: Vec::new(),
    };
    for round in 1..=effort.rounds {
        for contender in &contenders {
            let deployment = Deployment::start(*contender, "")?;
            if matches!(contender, Contender::Volume { servers: Maker::Ours, .. }) {
                resident.values.push(deployment.resident_mib()?);
            }
            for (row, value) in beside.iter_mut().zip(deployment.measure(effort, with_client)?) {
                eprintln!("round {round} {contender:?}: {} {value:.3} {}", row.what.trim(), row.unit);
                let column = match contender {
                    Contender::Disk => &mut row.disk,
                    Contender::Floor => &mut row.floor,
                    Contender::Volume { servers: Maker::Original, .. } => &mut row.original,
                    Contender::Volume { servers: Maker::Ours, .. } => &mut row.ours,
                };
                column.push(value);
            }
        }
        // The later ones find a machine that is warm.
        contenders.reverse();
    }
    Ok(Report { beside, figures: vec![resident], ..Report::new(effort.seconds) })
}

/// The table, still without values.
fn rows(goal: impl Fn(&Goals) -> f64) -> Vec<Beside> {
    let row = |what, unit, is_rate, goals: &Goals| Beside {
        what,
        unit,
        is_rate,
        goal: goal(goals),
        ..Beside::default()
    };
    let of_client = STEPS.iter().map(|step| match step.measure {
        Measure::Seconds | Measure::Processor => row(step.what, "s", false, &step.goals),
        Measure::Rate(_, unit) => row(step.what, unit, true, &step.goals),
        Measure::Fio(..) => row(step.what, "/s", true, &step.goals),
        Measure::Siege => row(step.what, "MB/s", true, &step.goals),
    });
    let heal = row("heal a brick's half of 1000 files", "s", false, &Goals { servers: 1.0, client: 20.0 });
    let info = row("heal info, nothing to heal", "s", false, &Goals { servers: 1.0, client: 1.0 });
    of_client.chain([heal, info]).collect()
}
