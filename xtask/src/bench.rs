//! `cargo xtask bench`: runs the benchmarks on a release build.

use std::path::Path;
use std::process::Command;

use crate::process;
use crate::setup;
use crate::workspace::{Profile, Workspace};

/// Implements `cargo xtask bench`: makes release builds of Lockstep and the benchmark program, and runs the
/// benchmark `name`.
pub fn run(
    workspace: &Workspace,
    name: &str,
    json: Option<&Path>,
    quick: bool,
    options: Vec<String>,
) -> anyhow::Result<bool> {
    setup::quietly("bench")?;
    let programs = workspace.build_programs(&["lockstep", "bench"], Profile::Release)?;
    let mut bench = Command::new(programs.join("bench"));
    bench.arg(name).env("LOCKSTEP", programs.join("lockstep"));
    if let Some(json) = json {
        bench.arg("--json").arg(json);
    }
    if quick {
        bench.arg("--quick");
    }
    bench.args(options);
    process::succeeds(&mut bench)
}
