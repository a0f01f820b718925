//! The GlusterFS benchmarks.
//!
//! - `bench gluster` compares a local disk, an in-memory FUSE file system, upstream GlusterFS and Lockstep.
//! - `bench gluster-servers` compares both servers under the upstream client.
//! - `bench gluster-memory` measures Lockstep's mount with a million files.
//! - `bench gluster-scale` measures Lockstep with more servers, clients and files.
//! - `bench gluster-threads` measures the processor time of Lockstep's threads.
//!
//! Each deployment is fresh, and by default has the tutorial's shape: four servers, replica 2. Deployments of the same
//! implementation differ by 50 % or more, so every round has one of each. Disks are in memory and links are
//! unlimited unless `--limit-mbit` is given, so the results reflect CPU cost.

mod delay;
mod deployment;
mod layout;
mod moosefs;
mod safeguards;
mod scale;
mod steps;
mod threads;
mod two_clients;

use std::path::{Path, PathBuf};

use anyhow::Context;
use fixtures::container_pool::Implementation;
use interop::suites::gluster_servers::version;
use interop::uml::Segment;

use crate::Effort;
use crate::comparison::Comparison;
use crate::figure::{Figure, Goal};
use crate::report::Report;
use delay::Delay;
use deployment::{Contender, Deployment, seconds};
use layout::Layout;
use steps::{Goals, Measure, STEPS};

/// The memory use in MiB that an idle brick process should not exceed in the benchmark.
const BRICK_MIB: f64 = 40.0;
const MOUNT_MIB: f64 = 256.0;

/// The servers' disks have too few inodes for large runs.
const BRICKS_IN_MEMORY: &str = "mount -t tmpfs -o nr_inodes=0 bricks /srv";

const ORIGINAL: Contender =
    Contender::Volume { servers: Implementation::GlusterFs, client: Implementation::GlusterFs };
const OURS: Contender =
    Contender::Volume { servers: Implementation::Lockstep, client: Implementation::Lockstep };

/// What the GlusterFS benchmarks compare.
#[derive(clap::Args)]
pub struct Selection {
    /// The kinds of volume, all of which are measured in each round
    #[arg(long, value_name = "KINDS", value_delimiter = ',', default_value = "replicated")]
    volumes: Vec<Layout>,
    /// Compare with the GlusterFS packages that are unpacked here
    #[arg(long, value_name = "DIR")]
    gluster: Option<PathBuf>,
}

/// Benchmarks GlusterFS's servers against Lockstep's, using GlusterFS's own client for both.
pub fn servers(effort: Effort, selection: &Selection) -> anyhow::Result<Report> {
    run(
        effort,
        selection,
        vec![
            ORIGINAL,
            Contender::Volume { servers: Implementation::Lockstep, client: Implementation::GlusterFs },
        ],
        false,
    )
}

/// Benchmarks GlusterFS's client and servers against Lockstep's client and servers, with a local disk and
/// FUSE's own overhead as baselines.
pub fn whole(effort: Effort, selection: &Selection) -> anyhow::Result<Report> {
    run(effort, selection, vec![Contender::Disk, Contender::Floor, ORIGINAL, OURS], true)
}

/// Benchmarks everyday programs on two clients. The servers' disks are files in the temporary directory.
pub fn with_two_clients(
    effort: Effort,
    selection: &Selection,
    delay_us: Option<u32>,
) -> anyhow::Result<Report> {
    let segment = Segment::enter()?;
    selection.gluster.iter().try_for_each(|packages| version::replace(&segment, packages))?;
    two_clients::run(effort, delay_us.map(Delay::new).transpose()?.as_ref())
}

pub fn with_safeguards(effort: Effort) -> anyhow::Result<Report> {
    let _segment = Segment::enter()?;
    safeguards::run(effort)
}

pub fn at_scale(effort: Effort) -> anyhow::Result<Report> {
    let _segment = enter()?;
    scale::run(effort)
}

pub fn by_thread(effort: Effort) -> anyhow::Result<Report> {
    let _segment = enter()?;
    threads::run(effort)
}

/// Measures the memory of Lockstep's mount while it creates and then lists a million empty files, and then fills
/// its write buffers.
pub fn memory(effort: Effort) -> anyhow::Result<Report> {
    const PARTS: usize = 10;
    const FILL_BUFFERS: &str =
        "seq 96 | xargs -P 96 -I @ dd if=/dev/zero of=large@ bs=64K count=128 status=none || exit";
    let _segment = enter()?;
    let deployment = Deployment::start(OURS, Layout::Replicated, BRICKS_IN_MEMORY)?;
    let thousands = if effort.is_quick() { 1 } else { 100 };
    let resident =
        |what| anyhow::Ok(Figure::once(what, deployment.client_mib()?, "MiB", Some(Goal::AtMost(MOUNT_MIB))));
    let mut figures = Vec::new();
    for part in 1..=PARTS {
        let fill = format!("mkdir -p {part}/$d; for f in $(seq 1000); do : > {part}/$d/$f; done");
        seconds(deployment.pool(), &format!("set -e; for d in $(seq {thousands}); do {fill}; done"))?;
        figures.push(resident(format!("the mount after {},000 files", part * thousands))?);
    }
    seconds(
        deployment.pool(),
        &format!("[ $(find . -type f -size 0 | wc -l) = {}000 ] || exit", PARTS * thousands),
    )?;
    figures.push(resident("the mount after a stat of each".to_owned())?);
    seconds(deployment.pool(), FILL_BUFFERS)?;
    figures.push(resident("the mount after 96 writers at once".to_owned())?);
    figures.push(Figure::once("a brick then", deployment.resident_mib()?, "MiB", None));
    Ok(Report { figures, ..Report::new(effort.seconds) })
}

fn enter() -> anyhow::Result<Segment> {
    let segment = Segment::enter()?;
    tempfile::env::override_temp_dir(Path::new("/dev/shm")).ok().context("a place in memory")?;
    Ok(segment)
}

fn run(
    effort: Effort,
    selection: &Selection,
    contenders: Vec<Contender>,
    with_client: bool,
) -> anyhow::Result<Report> {
    let segment = enter()?;
    selection.gluster.iter().try_for_each(|packages| version::replace(&segment, packages))?;
    let mut tables: Vec<Vec<Comparison>> =
        selection.volumes.iter().map(|it| rows(*it, with_client)).collect();
    // The baselines do not depend on the kind of volume.
    let is_measured = |(table, contender): &(usize, Contender)| {
        *table == 0 || matches!(contender, Contender::Volume { .. })
    };
    let all = (0..tables.len()).flat_map(|table| contenders.iter().map(move |contender| (table, *contender)));
    let mut deployments: Vec<(usize, Contender)> = all.filter(is_measured).collect();
    let mut resident = Figure {
        what: "an idle brick of ours in memory".into(),
        unit: "MiB",
        goal: Some(Goal::AtMost(BRICK_MIB)),
        values: Vec::new(),
    };
    for round in 1..=effort.rounds {
        for (table, contender) in &deployments {
            let deployment = Deployment::start(*contender, selection.volumes[*table], "")?;
            if matches!(contender, Contender::Volume { servers: Implementation::Lockstep, .. }) {
                resident.values.push(deployment.resident_mib()?);
            }
            for (row, value) in tables[*table].iter_mut().zip(deployment.measure(effort, with_client)?) {
                eprintln!(
                    "round {round} {contender:?}, {}: {} {value:.3} {}",
                    row.volume,
                    row.what.trim(),
                    row.unit
                );
                let column = match contender {
                    Contender::Disk => &mut row.disk,
                    Contender::Floor => &mut row.floor,
                    Contender::Volume { servers: Implementation::GlusterFs, .. } => &mut row.original,
                    Contender::Volume { servers: Implementation::Lockstep, .. } => &mut row.ours,
                };
                column.push(value);
            }
        }
        // Alternate the order, because later contenders benefit from a warm machine.
        deployments.reverse();
    }
    Ok(Report { beside: tables.concat(), figures: vec![resident], ..Report::new(effort.seconds) })
}

/// Creates the rows of the comparison table for one kind of volume, without results.
fn rows(layout: Layout, with_client: bool) -> Vec<Comparison> {
    let goal = |what: &str, goals: &Goals| match layout {
        Layout::Replicated if with_client => goals.client,
        Layout::Replicated => goals.servers,
        Layout::Dispersed
            if with_client && ["sequential write, 1 MiB", "sequential read, cold"].contains(&what) =>
        {
            1.5
        }
        _ => 1.0,
    };
    let row = |what, unit, is_rate, goals: &Goals| Comparison {
        what,
        unit,
        is_rate,
        volume: format!("{layout:?}").to_lowercase(),
        goal: goal(what, goals),
        ..Comparison::default()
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
