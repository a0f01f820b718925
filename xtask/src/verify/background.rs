//! Checks that only need processor time. They run at the lowest priority beside the lab tests, which mostly wait.

use std::process::{Child, Command, Stdio};

use anyhow::Context;

use super::tally::Tally;
use crate::process;
use crate::workspace::{Profile, Workspace};

/// Seeds of each simulation in a run.
const SIM_SEEDS: &str = "10000";

/// The running checks, by name.
pub struct Background(Vec<(String, Child)>);

impl Background {
    /// Starts clippy and the simulations of all engines.
    pub fn start(workspace: &Workspace) -> anyhow::Result<Self> {
        let mut running = Self(Vec::new());
        // In the dev profile: the tests' cargo would wait for the lock on their profile's directory.
        let mut clippy = process::cargo(workspace.root());
        clippy.args(["clippy", "--quiet", "--locked", "--workspace", "--all-targets"]);
        clippy.args(["--config", "build.incremental=false", "--", "-D", "warnings"]);
        running.spawn(workspace, "cargo clippy".to_owned(), &clippy)?;
        for engine in ["drbd", "cluster", "gfs2", "gluster"] {
            let mut sim = Command::new(workspace.bin_dir(Profile::Ci).join("sim"));
            running.spawn(workspace, format!("sim {engine}"), sim.args([engine, "--seeds", SIM_SEEDS]))?;
        }
        Ok(running)
    }

    fn spawn(&mut self, workspace: &Workspace, name: String, check: &Command) -> anyhow::Result<()> {
        let mut idle = Command::new("chrt");
        idle.args(["--idle", "0"]).arg(check.get_program()).args(check.get_args());
        idle.current_dir(workspace.root()).stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped());
        self.0.push((name, idle.spawn().context("cannot run `chrt`")?));
        Ok(())
    }

    /// Waits for them, and prints their output.
    pub fn finish(mut self, tally: &mut Tally) -> anyhow::Result<()> {
        while let Some((name, check)) = self.0.pop() {
            let output = check.wait_with_output().with_context(|| format!("waiting for {name}"))?;
            print!("-- {name}\n{}", String::from_utf8_lossy(&[output.stderr, output.stdout].concat()));
            tally.check(&name, output.status.success());
        }
        Ok(())
    }
}

impl Drop for Background {
    fn drop(&mut self) {
        for (_, check) in &mut self.0 {
            // It may have ended by itself.
            let _ = check.kill().and_then(|()| check.wait());
        }
    }
}
