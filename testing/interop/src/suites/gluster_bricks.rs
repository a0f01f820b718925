//! Tests Lockstep's brick processes among GlusterFS's `glusterd`, `quotad`, client and bricks.
//!
//! Each case is a script in `gluster_bricks/` that uses the functions of `stage.sh`. It either compares the two
//! replicas of a volume, of which each implementation serves one, or does the same work on both in turn.

use std::time::Duration;

use anyhow::ensure;
use fixtures::container_pool::{Implementation, Pool};
use fixtures::subprocess::Finished;

use super::gluster_servers::cases::Volumes;
use super::gluster_servers::{GlusterContext, run_all, scenario};
use crate::scenario::{Scenario, Selection};

/// The time limit for one script, generous enough for a busy machine.
const SCRIPT_TIMEOUT: Duration = Duration::from_secs(600);

macro_rules! stories {
    ($(($name:literal, $is_quick:literal),)*) => {
        &[$(scenario($name, $is_quick, |_| play(include_str!(concat!("gluster_bricks/", $name, ".sh")))),)*]
    };
}

const SCENARIOS: &[Scenario<GlusterContext>] = stories![
    ("mount-on-ours", true),
    ("quota-accounting", true),
    ("quota-limits", false),
    ("quota-under-load", false),
    ("retention", false),
    ("status", true),
    ("trash", false),
    ("trash-on-ours", true),
    ("thin-arbiter", false),
];

/// Runs the selected scenarios of the `gluster-bricks` suite.
pub fn run(selection: &Selection) -> anyhow::Result<bool> {
    run_all(SCENARIOS.iter().collect(), selection, Volumes::of_clients)
}

fn play(script: &str) -> anyhow::Result<()> {
    let directory = tempfile::tempdir()?;
    std::fs::write(
        directory.path().join("story.sh"),
        [include_str!("gluster_bricks/stage.sh"), script].concat(),
    )?;
    std::fs::write(directory.path().join("launch.py"), include_str!("gluster_bricks/launch.py"))?;
    let line = format!("bash {}/story.sh {}", directory.path().display(), fixtures::program().display());
    let Finished { status, stdout, stderr } =
        Pool::start(&[Implementation::GlusterFs])?.finish_within(0, &line, SCRIPT_TIMEOUT)?;
    ensure!(status == Some(0), "status {status:?}\n{stdout}{stderr}");
    stdout.lines().for_each(|line| println!("    {line}"));
    Ok(())
}
