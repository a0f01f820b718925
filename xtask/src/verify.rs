//! `cargo xtask test`: the checks that a change must pass, and the time that each phase takes.

mod background;
mod checks;
mod demos;
mod deny;
mod junit;
mod labs;
mod phases;
mod tally;
mod tests;

use anyhow::ensure;

use crate::workspace::{Profile, Workspace};
use crate::{arm64, setup};

use background::Background;
use phases::Phases;
use tally::Tally;
use tests::TestRun;

#[derive(clap::Args)]
pub struct Options {
    /// Also run the slow lab tests, more scenarios against the originals, more seeds, the fuzzers, and every demo
    #[arg(long)]
    full: bool,
    /// Run only this crate's tests; may be repeated
    #[arg(short, long = "package", value_name = "CRATE")]
    packages: Vec<String>,
    /// Run only the tests of formats and protocols, built for arm64, under qemu-user
    #[arg(long, conflicts_with_all = ["full", "packages", "no_setup"])]
    arm64: bool,
    /// Do not install missing packages
    #[arg(long)]
    no_setup: bool,
}

/// How many checks `cargo xtask test` runs. `Full` (`--full`) includes everything in `Default`.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
enum Tier {
    Default,
    Full,
}

/// Runs every phase of `cargo xtask test`, even after one has failed, so that one run reports all problems.
/// Returns whether all passed.
pub fn run(workspace: &Workspace, options: &Options) -> anyhow::Result<bool> {
    if options.arm64 {
        return arm64::test(workspace);
    }
    for package in &options.packages {
        ensure!(
            workspace.member(package).is_some(),
            "there is no crate `{package}`; `cargo tree --workspace --depth 0` lists the crates"
        );
    }
    if !options.no_setup && !setup::quietly("test")? {
        println!("test: continuing without the missing packages; tests that need them are skipped");
    }
    let tier = if options.full { Tier::Full } else { Tier::Default };
    let tests = TestRun::new(workspace, &options.packages, tier)?;
    let mut tally = Tally::default();
    let mut phases = Phases::default();
    if options.packages.is_empty() {
        check_workspace(workspace, &tests, tier, &mut phases, &mut tally)?;
        // The demos have deadlines, so they run after the simulations have ended.
        if tier == Tier::Full {
            phases.run("demos", || demos::run(workspace, !options.no_setup, &mut tally))?;
        }
    } else {
        check_packages(workspace, &tests, &mut phases, &mut tally)?;
    }
    phases.print();
    tally.print();
    Ok(tally.failed() == 0)
}

fn check_workspace(
    workspace: &Workspace,
    tests: &TestRun<'_>,
    tier: Tier,
    phases: &mut Phases,
    tally: &mut Tally,
) -> anyhow::Result<()> {
    phases.run("build", || checks::build(workspace, tier, tally))?;
    phases.run("unit", || tests.unit(tally))?;
    let background = Background::start(workspace, tier)?;
    phases.run("lab", || lab_tests(workspace, tests, tally))?;
    phases.run("interop", || checks::interop(workspace, tier, tally))?;
    phases.run("rest", || {
        checks::book(workspace, tally);
        checks::conventions(workspace, tally)?;
        if tier == Tier::Full {
            checks::fuzz(workspace, tally)?;
        }
        background.finish(tally)
    })
}

fn check_packages(
    workspace: &Workspace,
    tests: &TestRun<'_>,
    phases: &mut Phases,
    tally: &mut Tally,
) -> anyhow::Result<()> {
    phases.run("unit", || tests.unit(tally))?;
    if tests.has_lab_tests() {
        phases.run("lab", || {
            workspace.build_programs(&["lockstep", "checked-writer"], Profile::Dev)?;
            lab_tests(workspace, tests, tally)
        })?;
    }
    Ok(())
}

fn lab_tests(workspace: &Workspace, tests: &TestRun<'_>, tally: &mut Tally) -> anyhow::Result<()> {
    labs::remove_older(workspace)?;
    tests.lab(tally)?;
    labs::check(workspace, tally)
}
