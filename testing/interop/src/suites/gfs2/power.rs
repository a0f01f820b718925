//! Cuts the power during a workload. Both implementations must recover the same file system from the disk.

use std::fs;
use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use tree::churn::check_survival;
use tree::manifest::{Comparison, Manifest};

use super::images::IGNORED;
use super::stage::{Implementation, Stage};

/// How long the random workload may take to reach the operation after which the test cuts the power.
const WORK_TIME_MAX: Duration = Duration::from_secs(120);

/// Runs random operations with `maker`, cuts the power once operation number `step` is durable, and checks
/// what survived.
pub fn cut_short(
    stage: &mut Stage,
    maker: Implementation,
    seed: u64,
    step: u64,
    options: &str,
) -> anyhow::Result<()> {
    stage.make(256, "-J 8")?;
    let stable = stage.shelf().join("stable");
    let _ = fs::remove_file(&stable);
    stage.run(
        maker,
        &format!(
            "{{ attach {options} && tree churn $top --seed {seed} --turns 1000 --stable $shelf/stable; }} \
             >$shelf/churn 2>&1 </dev/null &"
        ),
    )?;
    await_step(&stable, step)?;
    // Vary the delay, so that the cut does not always follow a sync.
    std::thread::sleep(Duration::from_millis(seed % 10 * 20));
    stage.cut_power(maker)?;
    let stable = self::step(&stable)?;
    let found = replayed(stage, maker)?;
    check_survival(&found, seed, stable)
}

/// Reads the number of the random workload's last durable operation from the file that `tree churn --stable`
/// writes.
pub fn step(stable: &Path) -> anyhow::Result<u64> {
    fs::read_to_string(stable)?.parse().context("the number of a step")
}

/// Waits until the file `stable` shows that the random workload has made its operation `number` durable.
/// Fails on a timeout, or if the workload writes an error to the file `churn` in the same directory.
pub fn await_step(stable: &Path, number: u64) -> anyhow::Result<()> {
    let begun = Instant::now();
    while step(stable).map_or(true, |reached| reached < number) {
        let output = fs::read_to_string(stable.with_file_name("churn")).unwrap_or_default();
        ensure!(
            output.is_empty() && begun.elapsed() < WORK_TIME_MAX,
            "the workload did not reach step {number}: {output}"
        );
        std::thread::sleep(Duration::from_millis(2));
    }
    Ok(())
}

/// Has the kernel's GFS2 and Lockstep each replay the journals on a copy of the disk that `user` left after a
/// power cut. Checks both results with fsck.gfs2, and returns the manifest (tree listing), which must be the
/// same for both.
pub fn replayed(stage: &mut Stage, user: Implementation) -> anyhow::Result<Manifest> {
    let disk = stage.disk();
    let cut = stage.shelf().join("cut.img");
    fs::rename(&disk, &cut)?;
    let mut found = Vec::new();
    for maker in Implementation::ALL {
        fs::copy(&cut, &disk)?;
        stage.mounted(maker, "lockproto=lock_nolock", "sync").context("with journals to be replayed")?;
        stage.check_after_cut(user).with_context(|| format!("{} has replayed", maker.name()))?;
        found.push(stage.manifest(maker)?);
    }
    let [kernel, ours] = &found[..] else { unreachable!("one for each") };
    Comparison { names: ["the kernel", "ours"], ignored: IGNORED }.check(kernel, ours)?;
    Ok(found.swap_remove(0))
}
