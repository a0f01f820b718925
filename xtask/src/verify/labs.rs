//! Removes the labs of tests that were killed before they could clean up.

use std::path::Path;
use std::process::Command;

use anyhow::{Context, ensure};

use super::tally::{Outcome, Tally};
use crate::process;
use crate::workspace::{Profile, Workspace};

/// Removes the labs that earlier runs left behind. They do not count as failures.
pub fn remove_older(workspace: &Workspace) -> anyhow::Result<()> {
    for name in remove_orphans(workspace)? {
        println!("test: removed lab {name}, which an earlier run left behind");
    }
    Ok(())
}

/// Removes the labs that this run's tests left behind, and counts each as a failure.
pub fn check(workspace: &Workspace, tally: &mut Tally) -> anyhow::Result<()> {
    for name in remove_orphans(workspace)? {
        tally.add(&format!("lab {name} was left behind by a test that was killed"), Outcome::Failed);
    }
    Ok(())
}

/// Removes the labs whose test process has exited, and returns their names. A user's own labs stay.
fn remove_orphans(workspace: &Workspace) -> anyhow::Result<Vec<String>> {
    let lockstep = workspace.bin_dir(Profile::Dev).join("lockstep");
    let (success, text) = process::output(Command::new(&lockstep).args(["lab", "ps", "--json"]))?;
    ensure!(success, "`lockstep lab ps --json` failed");
    let listing: serde_json::Value = serde_json::from_str(&text).context("`lockstep lab ps --json`")?;
    let labs = listing.as_array().into_iter().flatten().filter_map(|entry| entry["lab"].as_str());
    let orphans: Vec<_> = labs
        .filter(|name| creator_pid(name).is_some_and(|pid| !is_running(pid)))
        .map(str::to_owned)
        .collect();
    for name in &orphans {
        process::run(Command::new(&lockstep).args(["lab", "--lab", name, "down"]))?;
    }
    Ok(orphans)
}

/// The process that created a test's lab, whose name is `tPID-TEST`.
fn creator_pid(lab: &str) -> Option<u32> {
    lab.strip_prefix('t')?.split_once('-')?.0.parse().ok()
}

fn is_running(pid: u32) -> bool {
    Path::new("/proc").join(pid.to_string()).exists()
}

#[cfg(test)]
mod tests {
    use super::creator_pid;

    #[test]
    fn only_test_labs_have_a_pid_in_their_name() {
        assert_eq!(creator_pid("t4711-fdisk"), Some(4711));
        for name in ["default", "tutorial", "t-1", "t12", "test-7", "demo"] {
            assert_eq!(creator_pid(name), None, "{name}");
        }
    }
}
