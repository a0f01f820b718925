//! Runs `generic/quick` of fstests, unmodified, on Lockstep, and on the original what Lockstep does not pass.
//!
//! The tests are not part of this project. `--built` names a tree in which they have been built.

mod catalog;
mod limits;
mod records;
mod runner;
mod server;
mod target;
mod transcript;
mod verdict;

use std::collections::HashSet;
use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context, bail};

use crate::qemu;
use crate::scenario::{Need, Selection};
use crate::uml::Segment;

use catalog::{HostCaches, Test};
use records::Records;
use runner::Runner;
use server::Stage;
use target::{Implementation, Kernel, TARGETS, Target};
use verdict::{Totals, Verdict};

const NEEDS: Need = Need::All(&[
    Need::Root,
    Need::Path("/dev/fuse"),
    Need::Path("/dev/loop-control"),
    Need::Program("bc"),
    Need::Program("dlm_controld"),
    Need::Program("dmsetup"),
    Need::Program("eatmydata"),
    Need::Program("fsck.gfs2"),
    Need::Program("getfacl"),
    Need::Program("getfattr"),
    Need::Program("glusterd"),
    Need::Program("xfs_io"),
]);

const DEFAULT_TIME_LIMIT_S: u64 = 900;

/// The options of the suite `fstests`.
#[derive(clap::Args, Default)]
pub struct Options {
    /// For `fstests`: a tree of fstests that has been built
    #[arg(long, value_name = "DIR")]
    pub built: Option<PathBuf>,
    /// For `fstests`: do not repeat the tests that this build has already finished
    #[arg(long, requires = "built")]
    resume: bool,
    /// For `fstests`: do not start the original; use its recorded results
    #[arg(long, requires = "built")]
    no_original: bool,
    /// For `fstests`: let tests empty this machine's caches, so that they need no guest
    #[arg(long, requires = "built")]
    drop_host_caches: bool,
    /// For `fstests`: the time limit of each test [default: 900]
    #[arg(long, value_name = "SECONDS", requires = "built")]
    time_limit: Option<u64>,
}

/// Runs the selected tests, and returns whether Lockstep passes all that the original does, known limits apart.
pub fn run(selection: &Selection) -> anyhow::Result<bool> {
    let options = &selection.fstests;
    let tree = options.built.as_deref().context("name a tree of fstests that you have built: --built DIR")?;
    let caches = if options.drop_host_caches { HostCaches::Dropped } else { HostCaches::Kept };
    let tests = catalog::quick_tests(tree, caches)?;
    let cases =
        TARGETS.iter().flat_map(|target| tests.iter().map(move |test| (target.case(test), target, test)));
    let cases = cases.filter(|(_, target, test)| !selection.quick || target.is_quick(test));
    let cases: Vec<_> = selection.pick(cases, |(name, ..)| name).collect();
    if selection.list {
        for (name, target, test) in &cases {
            println!("{name}{}", if target.is_quick(test) { " (quick)" } else { "" });
        }
        return Ok(true);
    }
    if let Some(missing) = NEEDS.missing() {
        bail!("{missing}");
    }
    let needs_guest = |implementation| {
        cases.iter().any(|(_, target, test)| target.kernel(implementation, test) == Kernel::Guest)
    };
    if needs_guest(Implementation::Lockstep)
        || (!options.no_original && needs_guest(Implementation::Original))
    {
        qemu::install()?;
    }
    let stage = Stage::new(Segment::enter()?, tree, caches)?;
    let directory = std::env::temp_dir().join("lockstep-fstests");
    let time_limit = Duration::from_secs(options.time_limit.unwrap_or(DEFAULT_TIME_LIMIT_S));
    let mut totals = Totals::default();
    for target in TARGETS {
        let tests: Vec<_> =
            cases.iter().filter(|case| case.1.name == target.name).map(|case| case.2).collect();
        if tests.is_empty() {
            continue;
        }
        let runner = |implementation| {
            let name = stage.results_name(target.product, implementation)?;
            let records = Records::open(directory.join(target.name).join(name))?;
            anyhow::Ok(Runner::new(&stage, target, implementation, records, time_limit))
        };
        let mut ours = runner(Implementation::Lockstep)?;
        let mut original = runner(Implementation::Original)?;
        let pending =
            tests.iter().copied().filter(|test| !options.resume || ours.records().conclusive(test).is_none());
        ours.run(pending.collect())?;
        if !options.no_original {
            consult(target, &tests, ours.records(), &mut original)?;
        }
        for test in tests {
            let verdict = Verdict::of(target, test, ours.records(), original.records());
            println!("{}", verdict.line(&target.case(test)));
            totals.add(target, &verdict);
        }
    }
    println!("\nResults and logs are in {}.\n\n{totals}", directory.display());
    Ok(totals.is_success())
}

/// Runs those of `tests` on the original whose verdict depends on it.
fn consult(
    target: &Target,
    tests: &[&Test],
    ours: &Records,
    original: &mut Runner<'_>,
) -> anyhow::Result<()> {
    let unjudged = |original: &Runner<'_>| {
        let is_unjudged = |test: &&Test| {
            matches!(Verdict::of(target, test, ours, original.records()), Verdict::Unjudged(_))
        };
        tests.iter().copied().filter(is_unjudged).collect::<Vec<_>>()
    };
    // One test that the original declines settles all that Lockstep declines for the same reason.
    let mut reasons = HashSet::new();
    let mut samples = unjudged(original);
    samples.retain(|test| ours.reason_to_decline(test).is_none_or(|reason| reasons.insert(reason)));
    original.run(samples)?;
    original.run(unjudged(original))
}
