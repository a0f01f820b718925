//! Scenarios, their prerequisites, and the runner that reports their results.

use std::fmt;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::str::FromStr;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Instant;

use fixtures::subprocess;
use parking_lot::Mutex;

use crate::lockstep;
use crate::suites::gfs2_mixed::Implementation;
use crate::suites::{fstests, hosts};

/// One test, which runs on its suite's shared context `C`.
pub struct Scenario<C> {
    /// The test scenario's name, which is printed with its result and which `--only` matches.
    pub name: &'static str,
    /// Whether `--quick` selects the scenario. The automated tests run only such scenarios.
    pub quick: bool,
    /// The prerequisites, without which the scenario is skipped.
    pub needs: &'static [Need],
    /// The body of the test scenario, which gets its suite's shared context. The scenario fails if it returns
    /// an error.
    pub run: fn(&mut C) -> anyhow::Result<()>,
}

/// What selecting and skipping need to know about a row of a suite's table.
pub trait Listed {
    fn name(&self) -> &str;
    /// Whether `--quick` selects the scenario.
    fn is_quick(&self) -> bool;
    fn needs(&self) -> &[Need];
}

impl<C> Listed for Scenario<C> {
    fn name(&self) -> &str {
        self.name
    }

    fn is_quick(&self) -> bool {
        self.quick
    }

    fn needs(&self) -> &[Need] {
        self.needs
    }
}

/// A prerequisite of a scenario that not every machine meets.
#[derive(Clone, Copy, Debug)]
pub enum Need {
    /// Root privileges, for mounts, namespaces and devices.
    Root,
    /// The test scenario needs this program in `PATH`, /usr/sbin or /sbin.
    Program(&'static str),
    /// The test scenario needs this file or device to exist.
    Path(&'static str),
    /// A program name that the `lockstep` executable must offer.
    Personality(&'static str),
    /// The test scenario needs something that is already known to be missing. The text explains how to
    /// provide it.
    Absent(&'static str),
    /// The test scenario needs every prerequisite in this list.
    All(&'static [Need]),
}

impl Need {
    /// Returns a message that says what is missing, if this machine does not meet this prerequisite of a test
    /// scenario.
    pub fn missing(self) -> Option<String> {
        let (is_met, what) = match self {
            Self::Root => (rustix::process::geteuid().is_root(), "not root".to_owned()),
            Self::Program(name) => (subprocess::is_installed(name), format!("no program `{name}`")),
            Self::Path(path) => (Path::new(path).exists(), format!("no {path}")),
            Self::Absent(what) => return Some(what.to_owned()),
            Self::All(needs) => return needs.iter().find_map(|need| need.missing()),
            Self::Personality(name) => (lockstep::has(name), format!("lockstep has no `{name}`")),
        };
        (!is_met).then_some(what)
    }
}

/// The command-line options that select and configure a suite's scenarios.
pub struct Selection {
    /// Run only the quick scenarios.
    pub quick: bool,
    /// List the scenarios instead of running them.
    pub list: bool,
    /// Run only the scenarios whose name contains one of these texts, which commas separate.
    pub only: Option<String>,
    /// GlusterFS's source tree, for the suite `gluster-tests`.
    pub source: Option<PathBuf>,
    /// Whether the suite `gluster-tests` uses GlusterFS's client on Lockstep's servers.
    pub original_client: bool,
    /// Unpacked packages of another GlusterFS version, which replace the installed one.
    pub gluster: Option<PathBuf>,
    /// Unpacked packages of another Pacemaker version, for the suite `scheduler`.
    pub pacemaker: Option<PathBuf>,
    /// The executable of an earlier release, for the suite `release`.
    pub old: Option<PathBuf>,
    /// The directory to which the suite `release` writes the earlier release's on-disk state, as test
    /// fixtures.
    pub write_fixtures: Option<PathBuf>,
    /// The seeds that the suites `scheduler`, `bad-days`, `drills` and `gfs2-fsck` run instead of their fixed ones.
    pub seeds: Option<Range<u64>>,
    /// For the suite `gfs2-mixed`: the one implementation that replaces both in every scenario.
    pub all_nodes: Option<Implementation>,
    /// The options of the suite `fstests`.
    pub fstests: fstests::Options,
    /// The directory with csi-sanity and the sidecars, for the suite `kubernetes`.
    pub csi_programs: Option<PathBuf>,
    /// The options of the suite `hosts`.
    pub hosts: hosts::Options,
    /// This process's share of the selected scenarios.
    pub partition: Partition,
}

impl Selection {
    /// Returns those of `tests` that `--only` and `--partition` select.
    pub fn pick<T>(
        &self,
        tests: impl IntoIterator<Item = T>,
        name: fn(&T) -> &str,
    ) -> impl Iterator<Item = T> {
        let is_named = move |test: &T| {
            self.only.as_ref().is_none_or(|only| only.split(',').any(|text| name(test).contains(text)))
        };
        tests.into_iter().filter(is_named).skip(self.partition.index).step_by(self.partition.count)
    }
}

/// One of several shares of a suite that run in parallel processes, written as `2/3`.
#[derive(Clone, Copy, Debug)]
pub struct Partition {
    /// Which share of the suite's scenarios this process runs, counted from 0.
    index: usize,
    /// The number of parallel processes among which the suite's scenarios are divided.
    count: usize,
}

impl FromStr for Partition {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let numbers =
            text.split_once('/').and_then(|(part, of)| Some((part.parse().ok()?, of.parse().ok()?)));
        match numbers {
            Some((part, count)) if (1..=count).contains(&part) => Ok(Self { index: part - 1, count }),
            _ => Err("expected PART/PARTS with PART from 1 to PARTS, such as 2/3"),
        }
    }
}

#[derive(Default)]
struct Tally {
    passed: usize,
    failed: usize,
    skipped: usize,
}

impl Tally {
    /// Whether this machine lacks a prerequisite of the scenario. If so, reports and counts the skip.
    fn skips(&mut self, scenario: &impl Listed) -> bool {
        let missing: Vec<String> = scenario.needs().iter().filter_map(|need| need.missing()).collect();
        if !missing.is_empty() {
            println!("skip {} 0.0 {}", scenario.name(), missing.join(", "));
            self.skipped += 1;
        }
        !missing.is_empty()
    }

    /// Reports and counts a scenario's result, with its details indented below.
    fn record(&mut self, name: &str, started: Instant, result: anyhow::Result<String>) {
        let (word, count, details) = match result {
            Ok(details) => ("ok", &mut self.passed, details),
            Err(error) => ("FAIL", &mut self.failed, format!("{error:#}")),
        };
        *count += 1;
        println!("{word} {name} {:.1}", started.elapsed().as_secs_f64());
        details.lines().for_each(|line| println!("    {line}"));
    }

    /// Prints the summary, and returns whether at least one scenario ran and none failed.
    fn conclude(self) -> bool {
        if self.passed + self.failed == 0 {
            eprintln!(
                "interop: no scenario ran: the selection is empty, or every selected scenario was skipped"
            );
        }
        println!("{self}");
        self.failed == 0 && self.passed > 0
    }
}

/// Formats the numbers of passed, failed and skipped test scenarios as one line.
impl fmt::Display for Tally {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} passed, {} failed, {} skipped", self.passed, self.failed, self.skipped)
    }
}

/// Runs the test scenarios that `selection` picks, in order, and returns whether at least one ran and none
/// failed. `prepare` creates the value that is passed to each of them, and is called only if a scenario can
/// run.
pub fn run<'a, C: 'a>(
    scenarios: impl IntoIterator<Item = &'a Scenario<C>>,
    selection: &Selection,
    prepare: impl FnOnce() -> anyhow::Result<C>,
) -> anyhow::Result<bool> {
    let selected = select(scenarios, selection);
    if selection.list {
        return Ok(list(&selected));
    }
    let mut tally = Tally::default();
    let mut prepare = Some(prepare);
    let mut context = None;
    for scenario in selected {
        if tally.skips(scenario) {
            continue;
        }
        let started = Instant::now();
        if let Some(prepare) = prepare.take() {
            context = Some(prepare()?);
        }
        let Some(context) = context.as_mut() else { continue };
        tally.record(scenario.name, started, (scenario.run)(context).map(|()| String::new()));
    }
    // Tear the context down first, so that the summary is the last line.
    drop(context);
    Ok(tally.conclude())
}

/// Runs scenarios that share no state, `jobs` at a time, and returns whether at least one ran and none failed. The text
/// that `run` returns is printed below the scenario's result.
pub fn run_concurrently<T: Listed + Sync>(
    scenarios: &[T],
    selection: &Selection,
    jobs: usize,
    run: impl Fn(&T) -> anyhow::Result<String> + Sync,
) -> bool {
    let mut selected = select(scenarios, selection);
    if selection.list {
        return list(&selected);
    }
    let mut tally = Tally::default();
    selected.retain(|scenario| !tally.skips(*scenario));
    let next = AtomicUsize::new(0);
    let tally = Mutex::new(tally);
    std::thread::scope(|scope| {
        for _ in 0..jobs {
            scope.spawn(|| {
                while let Some(scenario) = selected.get(next.fetch_add(1, Ordering::Relaxed)) {
                    let started = Instant::now();
                    let result = run(scenario);
                    tally.lock().record(scenario.name(), started, result);
                }
            });
        }
    });
    tally.into_inner().conclude()
}

fn select<'a, T: Listed>(scenarios: impl IntoIterator<Item = &'a T>, selection: &Selection) -> Vec<&'a T> {
    let candidates = scenarios.into_iter().filter(|scenario| !selection.quick || scenario.is_quick());
    selection.pick(candidates, |scenario| scenario.name()).collect()
}

/// Prints the scenarios' names. Listing always succeeds.
fn list(scenarios: &[&impl Listed]) -> bool {
    for scenario in scenarios {
        println!("{}{}", scenario.name(), if scenario.is_quick() { " (quick)" } else { "" });
    }
    true
}

#[cfg(test)]
mod tests {
    use super::{Need, Scenario, Selection, run, run_concurrently};

    #[test]
    fn a_suite_fails_unless_a_scenario_ran() {
        let scenarios = [
            Scenario { name: "skipped", quick: true, needs: &[Need::Path("/nonexistent")], run: |_| Ok(()) },
            Scenario { name: "runs", quick: true, needs: &[], run: |_| Ok(()) },
        ];
        for (only, expected) in [("", true), ("skipped", false), ("misspelt", false)] {
            let selection = Selection {
                quick: false,
                list: false,
                only: Some(only.to_owned()),
                source: None,
                original_client: false,
                gluster: None,
                pacemaker: None,
                old: None,
                write_fixtures: None,
                seeds: None,
                all_nodes: None,
                fstests: Default::default(),
                csi_programs: None,
                hosts: Default::default(),
                partition: "1/1".parse().unwrap(),
            };
            assert_eq!(run(&scenarios, &selection, || Ok(())).unwrap(), expected, "--only {only}");
            let concurrently = |result: fn() -> anyhow::Result<String>| {
                run_concurrently(&scenarios, &selection, 2, |_| result())
            };
            assert_eq!(concurrently(|| Ok(String::new())), expected, "--only {only}");
            assert!(!concurrently(|| anyhow::bail!("broken")), "--only {only}");
        }
    }
}
