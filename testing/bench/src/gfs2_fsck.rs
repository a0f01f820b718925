//! Compares `fsck.gfs2` with that of gfs2-utils 3.6.1, on a consistent file system with many files.

use std::fs::File;
use std::path::Path;
use std::process::Command;
use std::time::Instant;

use anyhow::{Context, ensure};
use block::FileDevice;
use gfs2_images::{Recipe, fill_with_empty_files};
use interop::suites::gfs2_repair::Fsck;
use rustix::fs::{Advice, fadvise};

use crate::Effort;
use crate::figure::{Figure, Goal};
use crate::report::Report;

const BLOCK_BYTES: u64 = 4096;
const SPARE_BYTES: u64 = 1 << 30;

/// The seconds and the peak resident MiB of one check.
fn measure(fsck: &Fsck, options: &str, image: &Path) -> anyhow::Result<[f64; 2]> {
    let begun = Instant::now();
    let output =
        Command::new("time").args(["--format", "%M"]).args(fsck.words()).arg(options).arg(image).output()?;
    let seconds = begun.elapsed().as_secs_f64();
    let errors = String::from_utf8_lossy(&output.stderr);
    ensure!(
        output.status.success(),
        "{:?}: {}{errors}",
        fsck.words(),
        String::from_utf8_lossy(&output.stdout)
    );
    Ok([seconds, errors.lines().last().context("no output of time(1)")?.parse::<f64>()? / 1024.0])
}

pub fn run(effort: Effort, files: u64) -> anyhow::Result<Report> {
    let checkers = [Fsck::original()?, Fsck::of_lockstep(fixtures::program().as_ref())];
    let image = tempfile::NamedTempFile::new()?;
    image.as_file().set_len(files * BLOCK_BYTES * 2 + SPARE_BYTES)?;
    let device = FileDevice::open(image.path(), true)?;
    Recipe::PLAIN.format(&device, 256)?;
    fill_with_empty_files(Box::new(device), files)?;
    let mut report = Report::new(effort.seconds);
    for (cache, is_cold) in [("from the disk", true), ("again", false)] {
        let mut rounds: Vec<[[f64; 2]; 2]> = Vec::new();
        for _ in 0..effort.rounds {
            let run = |fsck: &Fsck| {
                if is_cold {
                    fadvise(File::open(image.path())?, 0, None, Advice::DontNeed)?;
                }
                measure(fsck, "-n", image.path())
            };
            rounds.push([run(&checkers[0])?, run(&checkers[1])?]);
        }
        let figure = |what: &str, unit, goal, value: fn(&[[f64; 2]; 2]) -> f64| Figure {
            what: format!("{files} files, {cache}: {what}"),
            unit,
            goal,
            values: rounds.iter().map(value).collect(),
        };
        report.figures.extend([
            figure("gfs2-utils", "s", None, |[[seconds, _], _]| *seconds),
            figure("Lockstep", "s", None, |[_, [seconds, _]]| *seconds),
            figure("Lockstep's speed", "times", Some(Goal::AtLeast(3.0)), |[theirs, ours]| {
                theirs[0] / ours[0]
            }),
            figure("peak memory of gfs2-utils", "MiB", None, |[[_, mib], _]| *mib),
            figure("peak memory of Lockstep", "MiB", None, |[_, [_, mib]]| *mib),
            figure("Lockstep's memory", "times", Some(Goal::AtMost(1.0)), |[theirs, ours]| {
                ours[1] / theirs[1]
            }),
        ]);
    }
    Ok(report)
}
