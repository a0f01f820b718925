//! The parts of `cargo xtask test` that are programs of their own.

use std::process::{Command, Stdio};

use anyhow::bail;

use super::tally::{Outcome, Tally};
use crate::process;
use crate::suite;
use crate::tidy;
use crate::workspace::{Profile, Workspace};

/// How long each fuzz target runs.
const FUZZ_S: &str = "3";

/// Formatting, and the one build that everything else uses. A build that fails ends the run.
pub fn build(workspace: &Workspace, tally: &mut Tally) -> anyhow::Result<()> {
    let mut fmt = process::cargo(workspace.root());
    tally.check("cargo fmt --check", process::succeeds(fmt.args(["fmt", "--all", "--check"]))?);
    let mut build = process::cargo(workspace.root());
    build.args(["build", "--locked", "--workspace", "--all-targets", "--profile", Profile::Ci.name()]);
    if !process::succeeds(&mut build)? {
        bail!("the build failed; nothing else was tried");
    }
    Ok(())
}

/// The quick selection of every suite.
pub fn interop(workspace: &Workspace, tally: &mut Tally) -> anyhow::Result<()> {
    for (suite, _) in suite::INTEROP {
        let Some(mut interop) = program(workspace, "interop", tally) else { return Ok(()) };
        println!("-- interop {suite}");
        let (success, lines) = process::tee(interop.args([suite, "--quick"]))?;
        tally.scenarios(&format!("interop {suite}"), success, &lines);
    }
    Ok(())
}

/// The rules of the house, cargo-deny, and a few seconds of every fuzz target.
pub fn rest(workspace: &Workspace, tally: &mut Tally) -> anyhow::Result<()> {
    tally.check("tidy", tidy::run(workspace)?);
    super::deny::check(workspace, tally)?;
    let Some(mut list) = program(workspace, "fuzz", tally) else { return Ok(()) };
    let (success, targets) = process::output(list.arg("--list"))?;
    tally.check("fuzz --list", success);
    for target in targets.lines().filter_map(|line| line.split_whitespace().next()) {
        let Some(mut fuzz) = program(workspace, "fuzz", tally) else { return Ok(()) };
        let holds = process::succeeds(fuzz.args([target, "--seconds", FUZZ_S]))?;
        tally.check(&format!("fuzz {target}"), holds);
    }
    Ok(())
}

/// The documentation, with the reference of the program built above.
pub fn book(workspace: &Workspace, tally: &mut Tally) {
    if !process::is_installed("mdbook") {
        return tally
            .add("book", Outcome::Skipped("mdbook is not installed: `cargo xtask setup book`".to_owned()));
    }
    let built = crate::book::run(workspace, Some(workspace.bin_dir(Profile::Ci).join("lockstep")));
    tally.check("book", built.inspect_err(|error| println!("book: {error:#}")).unwrap_or(false));
}

/// A program of the build above; none, counted as a failure, if the build has not made it.
fn program(workspace: &Workspace, name: &str, tally: &mut Tally) -> Option<Command> {
    let programs = workspace.bin_dir(Profile::Ci);
    let path = programs.join(name);
    if workspace.member(name).is_none() || !path.exists() {
        tally.add(&format!("{name}: {} is not there", path.display()), Outcome::Failed);
        return None;
    }
    let mut command = Command::new(path);
    command.current_dir(workspace.root()).stdin(Stdio::null()).env("LOCKSTEP", programs.join("lockstep"));
    Some(command)
}
