//! `bench drbd`: Lockstep's DRBD, with and without a peer, compared with the raw disk, qemu-storage-daemon
//! and nbdkit.

use std::process::Command;

use crate::Effort;
use crate::contender::Contender;
use crate::drbd_lab::DrbdLab;
use crate::figure::{Figure, Goal};
use crate::fio::{BIG_READ, BIG_WRITE, Target, WORKLOADS, WRITE_1, WRITE_32};
use crate::machine::Machine;
use crate::report::{Ratio, Report};
use crate::rounds::{Entrant, rounds};

const ALONE: &str = "ours, no peer";
const ALONE_NBD: &str = "ours NBD, no peer";
const MIRRORED: &str = "ours, mirrored";
const MIRRORED_NBD: &str = "ours NBD, mirrored";
const ENCRYPTED_NBD: &str = "ours NBD, TLS";
const SLOW_ALONE: &str = "slow disk, no peer";
const SLOW_MIRRORED: &str = "slow disk, mirrored";

/// The report label, the access method and the DRBD minor number of each benchmarked Lockstep configuration.
const OURS: &[(&str, Frontend, u32)] = &[
    (ALONE, Frontend::Device, 1),
    (ALONE_NBD, Frontend::Nbd, 1),
    (MIRRORED, Frontend::Device, 0),
    (MIRRORED_NBD, Frontend::Nbd, 0),
    (ENCRYPTED_NBD, Frontend::Nbd, 5),
    (SLOW_ALONE, Frontend::SlowNbd, 3),
    (SLOW_MIRRORED, Frontend::SlowNbd, 2),
];

#[derive(Clone, Copy, Eq, PartialEq)]
enum Frontend {
    Device,
    Nbd,
    /// Access through NBD to a DRBD device whose disk has added latency. Only two of the fio workloads are
    /// run on it.
    SlowNbd,
}

const RATIOS: &[Ratio] = &[
    Ratio {
        of: ALONE_NBD,
        to: "qemu NBD",
        goals: &[
            (WORKLOADS[0], 1.0),
            (WORKLOADS[1], 1.0),
            (WORKLOADS[2], 1.0),
            (WORKLOADS[3], 1.0),
            (WORKLOADS[4], 1.0),
            (WORKLOADS[5], 1.0),
        ],
    },
    Ratio { of: ALONE_NBD, to: "nbdkit, cached", goals: &[] },
    Ratio { of: ALONE, to: "qemu FUSE", goals: &[] },
    Ratio { of: MIRRORED_NBD, to: ALONE_NBD, goals: &[(WRITE_32, 0.7), (BIG_WRITE, 0.85), (BIG_READ, 0.85)] },
    Ratio { of: MIRRORED, to: ALONE, goals: &[(WRITE_32, 0.7), (BIG_WRITE, 0.6)] },
    Ratio { of: ENCRYPTED_NBD, to: MIRRORED_NBD, goals: &[] },
    Ratio { of: SLOW_MIRRORED, to: SLOW_ALONE, goals: &[(WRITE_32, 0.7)] },
];

/// The target for the latency that replication adds to a write at depth 1, beyond one round trip.
const ADDED_US_MAX: f64 = 60.0;
/// The target for the resync rate, as a fraction of the rate of a plain copy.
const SYNC_MIN: f64 = 0.9;
const IDLE_PERCENT_MAX: f64 = 1.0;
const RESIDENT_MIB_MAX: f64 = 64.0;

/// Runs the DRBD benchmark. Block servers that should be compared but cannot start are listed in the report
/// as skipped.
pub fn run(effort: Effort) -> anyhow::Result<Report> {
    // Avoid /tmp, which may be a tmpfs.
    let directory = tempfile::Builder::new().prefix("lockstep-bench").tempdir_in("/var/tmp")?;
    let mut absent = Vec::new();
    let mut others = Vec::new();
    for contender in [
        Contender::raw(directory.path()),
        Contender::qemu_nbd(directory.path()),
        Contender::nbdkit(directory.path()),
        Contender::qemu_fuse(directory.path()),
    ] {
        match contender {
            Ok(contender) => others.push(contender),
            Err(error) => absent.push(format!("{error:#}")),
        }
    }
    let ours = DrbdLab::start().map_err(|error| absent.push(format!("ours: {error:#}"))).ok();
    let mut entrants: Vec<Entrant> = others
        .iter()
        .map(|contender| Entrant {
            name: contender.name,
            subject: contender.subject.clone(),
            start: Box::new(|| Command::new("fio")),
            works: WORKLOADS,
        })
        .collect();
    if let Some(lab) = &ours {
        entrants.extend(OURS.iter().map(|&(name, frontend, minor)| entrant(lab, name, frontend, minor)));
    }
    let rows = rounds(&entrants, effort)?;
    let mut report = Report {
        machine: Machine::this(),
        seconds: effort.seconds,
        ratios: RATIOS,
        rows,
        figures: Vec::new(),
        beside: Vec::new(),
        races: Vec::new(),
        absent,
    };
    if let Some(lab) = &ours {
        report.figures = figures(lab, &report, effort.rounds)?;
    }
    Ok(report)
}

fn entrant<'a>(lab: &'a DrbdLab, name: &'static str, frontend: Frontend, minor: u32) -> Entrant<'a> {
    let subject = match frontend {
        Frontend::Device => Target::Path(format!("/dev/drbd{minor}")),
        Frontend::Nbd | Frontend::SlowNbd => Target::Nbd {
            socket: format!("/run/lockstep/drbd/drbd{minor}.nbd"),
            export: format!("drbd{minor}"),
        },
    };
    let start = || {
        let mut command = lab.ssh("drbd0");
        command.arg("fio");
        command
    };
    let works = if frontend == Frontend::SlowNbd { &[WRITE_1, WRITE_32][..] } else { WORKLOADS };
    Entrant { name, subject, start: Box::new(start), works }
}

/// Measures latency overhead, resync rate, idle CPU use and memory use.
fn figures(lab: &DrbdLab, report: &Report, rounds: usize) -> anyhow::Result<Vec<Figure>> {
    let mut figures = Vec::new();
    let round_trip_us = lab.round_trip_us()?;
    figures.push(Figure::once("a round trip between the servers", round_trip_us, "us", None));
    let depth_1 = |contender| report.median(contender, WRITE_1.name);
    if let (Some(mirrored), Some(alone)) = (depth_1(MIRRORED_NBD), depth_1(ALONE_NBD)) {
        let added_us = mirrored.latency_us - alone.latency_us - round_trip_us;
        let what = "what the mirror adds to a write at depth 1, besides a round trip";
        figures.push(Figure::once(what, added_us, "us", Some(Goal::AtMost(ADDED_US_MAX))));
    }
    let [mut copies, mut syncs] = [Vec::new(), Vec::new()];
    // The first round only allocates the space that later rounds write to.
    for round in 0..=rounds {
        let copy = lab.copy_mib_per_s()?;
        let sync = lab.sync_mib_per_s()?;
        if round > 0 {
            copies.push(copy);
            syncs.push(sync);
        }
    }
    let shares = syncs.iter().zip(&copies).map(|(sync, copy)| sync / copy).collect();
    let figure = |what: &str, unit, goal, values| Figure { what: what.to_owned(), unit, goal, values };
    figures.push(figure("a plain copy through a socket", "MiB/s", None, copies));
    figures.push(figure("a full sync", "MiB/s", None, syncs));
    let goal = Some(Goal::AtLeast(SYNC_MIN));
    figures.push(figure("a full sync / a plain copy", "", goal, shares));
    let goal = Some(Goal::AtMost(IDLE_PERCENT_MAX));
    figures.push(Figure::once(
        "an idle pair, the busier daemon",
        lab.idle_percent()?,
        "% of a processor",
        goal,
    ));
    let goal = Some(Goal::AtMost(RESIDENT_MIB_MAX));
    figures.push(Figure::once("resident for a device of 100 GB", lab.resident_mib()?, "MiB", goal));
    Ok(figures)
}
