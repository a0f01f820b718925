//! The steps of `cargo xtask test` that run separate programs.

use std::process::{Command, Stdio};

use anyhow::ensure;

use super::Tier;
use super::tally::{Outcome, Tally};
use crate::process;
use crate::suite;
use crate::tidy;
use crate::workspace::{Profile, Workspace};

/// The tests against the upstream implementations that `cargo xtask test` runs by default. Each entry is an
/// interop suite and the `--only` pattern that selects scenarios from it.
const DEFAULT_INTEROP: &[(&str, &str)] = &[
    ("drbdmeta", ""),
    ("drbd", "role-swap"),
    ("gfs2", "in-turns"),
    ("gfs2-fsck", "command-line"),
    ("gfs2-shared", "power-cut"),
    ("gfs2-mixed", "side-by-side"),
    ("gluster-servers", "ours-and-the-originals"),
    ("gluster-client", "both-clients-at-once"),
    ("gluster-disperse", "fragments-2+1-on-theirs"),
    ("gluster-tls", "both-clients-on-our-servers"),
    ("kubernetes", "outages"),
    ("drills", "mirror-split-brain,volume-restore"),
    ("locks", ""),
    ("cluster", "cables-pulled"),
    ("scheduler", ""),
];

/// Checks the formatting, and builds every program that `cargo xtask test` runs afterwards. A failed build is
/// an error, so that no test runs.
pub fn build(workspace: &Workspace, tier: Tier, tally: &mut Tally) -> anyhow::Result<()> {
    let mut fmt = process::cargo(workspace.root());
    tally.check("cargo fmt --check", process::succeeds(fmt.args(["fmt", "--all", "--check"]))?);
    let mut build = process::cargo(workspace.root());
    build.args(["build", "--locked", "--workspace", "--all-targets"]);
    ensure!(process::succeeds(&mut build)?, "the build failed; no test was run");
    if tier == Tier::Full {
        workspace.build_programs(&["sim"], Profile::Ci)?;
    }
    Ok(())
}

/// Runs the tests of Lockstep against the upstream implementations. With `Tier::Full`, it runs the quick
/// selection of every suite that has one, instead of a few chosen scenarios.
pub fn interop(workspace: &Workspace, tier: Tier, tally: &mut Tally) -> anyhow::Result<()> {
    let selections: Vec<(&str, &str)> = match tier {
        Tier::Default => DEFAULT_INTEROP.to_vec(),
        Tier::Full => {
            // These two run tests from a tree that the user provides.
            let suites =
                suite::INTEROP.iter().filter(|(suite, _)| !["gluster-tests", "fstests"].contains(suite));
            suites.map(|(suite, _)| (*suite, "")).collect()
        }
    };
    for (suite, pattern) in selections {
        println!("-- interop {suite}");
        let mut interop = interop_program(workspace);
        let (success, lines) = process::tee(interop.args([suite, "--quick", "--only", pattern]))?;
        tally.scenarios(&format!("interop {suite}"), success, &lines);
    }
    Ok(())
}

/// Runs `cargo xtask tidy`, which checks the project's source conventions and crate layering, and then
/// cargo-deny.
pub fn conventions(workspace: &Workspace, tally: &mut Tally) -> anyhow::Result<()> {
    tally.check("tidy", tidy::run(workspace)?);
    super::deny::check(workspace, tally)
}

/// Fuzzes each target for a few seconds.
pub fn fuzz(workspace: &Workspace, tally: &mut Tally) -> anyhow::Result<()> {
    let fuzzer = crate::fuzz::build(workspace)?;
    let (success, targets) = process::output(Command::new(&fuzzer).arg("--list"))?;
    tally.check("fuzz --list", success);
    for target in targets.lines().filter_map(|line| line.split_whitespace().next()) {
        let passed =
            process::succeeds(Command::new(&fuzzer).args([target, "--seconds", "3", "--seed", "1"]))?;
        tally.check(&format!("fuzz {target}"), passed);
    }
    Ok(())
}

/// Builds and checks both books, generating the command reference from the `lockstep` binary that was
/// just built. Skipped if mdbook is not installed.
pub fn book(workspace: &Workspace, tally: &mut Tally) {
    if !process::is_installed("mdbook") {
        return tally
            .add("book", Outcome::Skipped("mdbook is not installed: `cargo xtask setup book`".to_owned()));
    }
    let built = crate::book::run(workspace, Some(workspace.bin_dir(Profile::Dev).join("lockstep")));
    tally.check("book", built.inspect_err(|error| println!("book: {error:#}")).unwrap_or(false));
}

/// Returns a `Command` for `interop`, which [`build`] must have built, on the `lockstep` binary beside it.
fn interop_program(workspace: &Workspace) -> Command {
    let programs = workspace.bin_dir(Profile::Dev);
    let mut command = Command::new(programs.join("interop"));
    command.current_dir(workspace.root()).stdin(Stdio::null()).env("LOCKSTEP", programs.join("lockstep"));
    command
}
