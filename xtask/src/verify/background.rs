//! Checks that need only processor time. They run at idle priority beside the lab tests, which mostly wait.

use std::fs::File;
use std::io::{Read, Seek};
use std::process::{Child, Command, Stdio};

use anyhow::Context;

use super::Tier;
use super::tally::Tally;
use crate::process;
use crate::workspace::{Profile, Workspace};

/// Each with its number of seeds by default, and with `--full`.
const SIMULATIONS: [(&str, u32, u32); 6] = [
    ("drbd", 60, 10_000),
    ("cluster", 4, 2_000),
    ("cluster-daemon", 4, 1_000),
    ("gfs2", 12, 10_000),
    ("gluster", 60, 10_000),
    ("glusterd", 4, 1_000),
];

/// The clippy and simulation processes that `cargo xtask test` runs in the background. Dropping this value
/// kills them.
pub struct Background(Vec<Check>);

struct Check {
    name: String,
    child: Child,
    /// The file that receives the background process's standard output and standard error. A pipe would stall
    /// the process once it is full.
    output: File,
}

impl Background {
    /// Starts clippy and every simulation as background processes of `cargo xtask test`. `tier` selects how
    /// many seeds each simulation runs.
    pub fn start(workspace: &Workspace, tier: Tier) -> anyhow::Result<Self> {
        let mut running = Self(Vec::new());
        let mut clippy = process::cargo(workspace.root());
        clippy.args(["clippy", "--quiet", "--locked", "--workspace", "--all-targets"]);
        clippy.args(["--features", "fuzz/libfuzzer", "--target-dir"]);
        // In the shared directory, the tests' cargo would wait for clippy's lock.
        clippy.arg(workspace.target_dir().join("clippy"));
        clippy.args(["--config", "build.incremental=false", "--", "-D", "warnings"]);
        running.spawn(workspace, "cargo clippy".to_owned(), &clippy)?;
        for (engine, few, many) in SIMULATIONS {
            let (profile, seeds) = match tier {
                Tier::Default => (Profile::Dev, few),
                Tier::Full => (Profile::Ci, many),
            };
            let mut sim = Command::new(workspace.bin_dir(profile).join("sim"));
            running.spawn(
                workspace,
                format!("sim {engine}"),
                sim.args([engine, "--seeds", &seeds.to_string()]),
            )?;
        }
        Ok(running)
    }

    fn spawn(&mut self, workspace: &Workspace, name: String, check: &Command) -> anyhow::Result<()> {
        let output = tempfile::tempfile().context("cannot create a temporary file")?;
        let mut idle = Command::new("chrt");
        idle.args(["--idle", "0"]).arg(check.get_program()).args(check.get_args());
        idle.current_dir(workspace.root()).stdin(Stdio::null());
        idle.stdout(output.try_clone()?).stderr(output.try_clone()?);
        let child = idle.spawn().context("cannot run `chrt`; install util-linux")?;
        self.0.push(Check { name, child, output });
        Ok(())
    }

    /// Waits for each background process (clippy and the simulations), prints its output, and records in
    /// `tally` whether it passed.
    pub fn finish(mut self, tally: &mut Tally) -> anyhow::Result<()> {
        for Check { name, child, output } in &mut self.0 {
            let status = child.wait().with_context(|| format!("cannot wait for {name}"))?;
            let mut text: Vec<u8> = Vec::new();
            output.rewind()?;
            output.read_to_end(&mut text)?;
            print!("-- {name}\n{}", String::from_utf8_lossy(&text));
            tally.check(name, status.success());
        }
        Ok(())
    }
}

impl Drop for Background {
    fn drop(&mut self) {
        for check in &mut self.0 {
            // The check may have exited already.
            let _ = check.child.kill().and_then(|()| check.child.wait());
        }
    }
}
