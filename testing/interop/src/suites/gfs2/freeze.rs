//! A copy of a frozen file system must be consistent, and writers must continue after the thaw.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context, ensure};
use tree::churn::check_survival;
use tree::manifest::Comparison;

use super::images::IGNORED;
use super::power::{await_step, step};
use super::stage::{Implementation, Stage};

const SEED: u64 = 41;

/// Number of random workload operations to wait for before the frozen disk is copied, and again after the
/// thaw.
const STEPS: u64 = 300;

/// Freezes and copies the disk during random operations, and checks the copy with both implementations.
pub fn copied(stage: &mut Stage) -> anyhow::Result<()> {
    stage.make(256, "-J 8")?;
    let stable = stage.shelf().join("stable");
    let _ = fs::remove_file(&stable);
    let churn = format!("tree churn $top --seed {SEED} --turns 1000 --stable $shelf/stable");
    stage.run(
        Implementation::Ours,
        &format!("{{ attach && {churn}; }} >$shelf/churn 2>&1 </dev/null & echo $! >$shelf/pid"),
    )?;
    await_step(&stable, STEPS)?;
    let frozen = copy_frozen(stage, &stable);
    stage.run(
        Implementation::Ours,
        "pid=$(cat $shelf/pid); pkill -P $pid; while kill -0 $pid; do sleep 0.05; done; detach",
    )?;
    let (copy, before) = frozen?;
    stage.check().context("the disk itself")?;

    fs::rename(copy, stage.disk())?;
    stage.check_allowing_unlinked()?;
    let [kernel, ours] = [stage.manifest(Implementation::Kernel)?, stage.manifest(Implementation::Ours)?];
    Comparison { names: ["the kernel", "ours"], ignored: IGNORED }.check(&kernel, &ours)?;
    check_survival(&kernel, SEED, before)
}

/// Freezes the file system, copies its disk image, and thaws it. Returns the path of the copy, and the number
/// of the last workload operation that was durable before the copy.
fn copy_frozen(stage: &mut Stage, stable: &Path) -> anyhow::Result<(PathBuf, u64)> {
    // Allow time for the workload to report a sync that finished just before the freeze.
    stage.run(Implementation::Ours, "$lockstep gfs2 freeze $top && sleep 0.3")?;
    let before = step(stable)?;
    stage.run(Implementation::Ours, "cp --sparse=always $disk $shelf/copy.img")?;
    let after = step(stable)?;
    stage.run(Implementation::Ours, "$lockstep gfs2 thaw $top")?;
    ensure!(after == before, "frozen, and steps {before} to {after} became stable");
    await_step(stable, after + STEPS)?;
    Ok((stage.shelf().join("copy.img"), before))
}
