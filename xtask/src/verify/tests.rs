//! Runs the crates' own tests with cargo-nextest, which can kill a hanging test.

use std::fs;
use std::process::{Command, Stdio};

use super::Tier;
use super::junit::{self, TestCase};
use super::tally::{Outcome, Tally};
use crate::process;
use crate::workspace::{Profile, UNIFIED_FEATURES, Workspace};

/// Test binaries with this prefix boot lab servers. `.config/nextest.toml` uses the same prefix.
const LAB_PREFIX: &str = "lab_";

/// The GlusterFS simulation's scripts, which only `--full` runs. In a debug build some exceed their time limit.
const SCRIPTS: &str = "package(sim) and test(/^gluster::cases::/)";

/// Lab tests mostly wait, so more of them run in parallel than a small machine has cores.
const LAB_THREADS: &str = "3";

/// One run of the Rust tests of selected packages, or of the whole workspace.
pub struct TestRun<'a> {
    workspace: &'a Workspace,
    /// The Cargo packages whose tests to run; empty for the whole workspace.
    packages: &'a [String],
    tier: Tier,
    /// The profile of the tests. The daemons that they start are always a development build.
    profile: Profile,
}

impl<'a> TestRun<'a> {
    pub fn new(workspace: &'a Workspace, packages: &'a [String], tier: Tier) -> anyhow::Result<Self> {
        let mut cargo = process::cargo(workspace.root());
        cargo.args(["nextest", "--version"]).stdout(Stdio::null()).stderr(Stdio::null());
        anyhow::ensure!(
            cargo.status()?.success(),
            "cargo-nextest is missing: `cargo xtask setup test` installs it"
        );
        Ok(Self { workspace, packages, tier, profile: Profile::Dev })
    }

    /// Whether one of the named packages has tests that boot lab servers.
    pub fn has_lab_tests(&self) -> bool {
        self.packages
            .iter()
            .filter_map(|name| self.workspace.member(name))
            .flat_map(|package| &package.targets)
            .any(|target| target.is_test() && target.name.starts_with(LAB_PREFIX))
    }

    /// Runs all tests except the lab tests.
    pub fn unit(&self, tally: &mut Tally) -> anyhow::Result<()> {
        let filter = format!("not binary(/^{LAB_PREFIX}/) and not ({SCRIPTS})");
        self.nextest("unit tests", &filter, "num-cpus", tally)?;
        self.scripts(tally)
    }

    fn scripts(&self, tally: &mut Tally) -> anyhow::Result<()> {
        let packages = &["sim".to_owned()];
        if self.tier != Tier::Full || !(self.packages.is_empty() || self.packages.contains(&packages[0])) {
            return Ok(());
        }
        TestRun { packages, profile: Profile::Ci, ..*self }.nextest("scripts", SCRIPTS, "num-cpus", tally)
    }

    pub fn lab(&self, tally: &mut Tally) -> anyhow::Result<()> {
        self.nextest("lab tests", &format!("binary(/^{LAB_PREFIX}/)"), LAB_THREADS, tally)
    }

    /// Adds the arguments that select the packages to test to a cargo command, and points the variable
    /// `LOCKSTEP` at the binary under test.
    fn select(&self, cargo: &mut Command) {
        cargo.arg("--locked").env("LOCKSTEP", self.workspace.bin_dir(Profile::Dev).join("lockstep"));
        if self.packages.is_empty() {
            cargo.arg("--workspace");
        } else {
            for package in self.packages.iter().map(String::as_str).chain([UNIFIED_FEATURES]) {
                cargo.args(["--package", package]);
            }
        }
    }

    fn nextest_command(&self, subcommand: &str, filter: &str) -> Command {
        let mut cargo = process::cargo(self.workspace.root());
        cargo.args(["nextest", subcommand, "--filterset", filter]);
        if self.tier == Tier::Full {
            cargo.arg("--ignore-default-filter");
        }
        if self.profile != Profile::Dev {
            cargo.args(["--lib", "--cargo-profile", self.profile.name()]);
        }
        self.select(&mut cargo);
        cargo
    }

    fn nextest(&self, suite: &str, filter: &str, threads: &str, tally: &mut Tally) -> anyhow::Result<()> {
        // nextest stores its report below the root, wherever cargo's target directory is.
        let report = self.workspace.root().join("target/nextest/default/junit.xml");
        // An earlier run's report must not count for this run.
        let _ = fs::remove_file(&report);
        let success = process::succeeds(self.nextest_command("run", filter).args([
            "--no-tests",
            "pass",
            "--test-threads",
            threads,
        ]))?;
        let cases: anyhow::Result<Vec<TestCase>> =
            fs::read_to_string(&report).map_err(Into::into).and_then(|text| Ok(junit::test_cases(&text)?));
        match cases {
            Ok(cases) => tally.test_cases(suite, success, cases),
            Err(error) => {
                tally.add(&format!("{suite} (cannot read {}: {error})", report.display()), Outcome::Failed);
                return Ok(());
            }
        }
        self.count_ignored(filter, tally)
    }

    /// Counts the tests with `#[ignore]` as skipped. They are missing from nextest's report.
    fn count_ignored(&self, filter: &str, tally: &mut Tally) -> anyhow::Result<()> {
        let mut list = self.nextest_command("list", filter);
        list.args(["--run-ignored", "only", "--message-format", "oneline", "--cargo-quiet"]);
        let (_, text) = process::output(&mut list)?;
        for line in text.lines().filter(|line| !line.trim().is_empty()) {
            tally.add(line.trim(), Outcome::Skipped("#[ignore], with its reason in the source".to_owned()));
        }
        Ok(())
    }
}
