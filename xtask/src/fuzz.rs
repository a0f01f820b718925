//! `cargo xtask fuzz`: builds the fuzz targets with coverage instrumentation, and runs libFuzzer on one.

use std::path::PathBuf;
use std::process::Command;

use crate::workspace::{Profile, Workspace};
use crate::{process, setup};

/// Builds the fuzzer, and returns its path.
pub fn build(workspace: &Workspace) -> anyhow::Result<PathBuf> {
    let mut cargo = process::cargo(workspace.root());
    let wrapper = workspace.root().join("testing/fuzz/instrumented-rustc");
    cargo.args([
        "build",
        "--locked",
        "--profile",
        Profile::Ci.name(),
        "-p",
        "fuzz",
        "--features",
        "libfuzzer",
    ]);
    process::run(cargo.env("RUSTC_WORKSPACE_WRAPPER", wrapper))?;
    Ok(workspace.bin_dir(Profile::Ci).join("fuzz"))
}

/// Runs the fuzzer with these arguments, and returns whether it has found nothing.
pub fn run(workspace: &Workspace, arguments: &[String]) -> anyhow::Result<bool> {
    anyhow::ensure!(setup::quietly("fuzz")?, "the fuzzer needs a C++ compiler: `cargo xtask setup fuzz`");
    process::succeeds(Command::new(build(workspace)?).args(arguments))
}
