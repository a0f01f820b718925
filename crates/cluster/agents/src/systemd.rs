//! systemd units as resources, through systemctl(1).

use std::collections::BTreeSet;
use std::io;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

use cluster_model::{Attributes, Call, ExecutionStatus, Outcome, exit_code};

use crate::outcome::{self, done};
use crate::subprocess::run_to_completion;

/// Between two looks at a unit that is starting or stopping.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
const QUERY_TIMEOUT: Duration = Duration::from_secs(20);

/// The kinds of unit that Pacemaker manages.
const SUFFIXES: [&str; 5] = [".service", ".socket", ".mount", ".timer", ".path"];

const RUNTIME_UNITS: &str = "/run/systemd/system";
const DROP_IN: &str = "50-lockstep.conf";
/// The cluster decides what follows a failure, so systemd must not hide one.
const DROP_IN_TEXT: &str = "# The cluster manages this service.\n[Service]\nRestart=no\n";

/// Excludes the patterns that systemctl would expand.
pub fn is_unit_name(name: &str) -> bool {
    name.chars().all(|c| c.is_ascii_alphanumeric() || ":-_.\\@".contains(c))
}

/// The output of `systemctl show`.
struct Unit(String);

impl Unit {
    fn get(&self, property: &str) -> &str {
        self.0.lines().find_map(|line| line.strip_prefix(property)?.strip_prefix('=')).unwrap_or_default()
    }

    fn is_missing(&self) -> bool {
        self.get("LoadState") == "not-found"
    }

    fn is_active(&self) -> bool {
        ["active", "reloading", "refreshing"].contains(&self.get("ActiveState"))
    }

    fn describe(&self) -> String {
        match (self.get("ActiveState"), self.get("Result")) {
            (state, "" | "success") => state.to_owned(),
            (state, result) => format!("{state} ({result})"),
        }
    }

    /// `None` for units other than services.
    fn drop_in(&self) -> Option<PathBuf> {
        let id: &str = Some(self.get("Id")).filter(|id| id.ends_with(".service") && is_unit_name(id))?;
        Some(Path::new(RUNTIME_UNITS).join(format!("{id}.d")).join(DROP_IN))
    }
}

/// One action on one unit. An `Err` is the outcome of the whole action.
struct Job<'a> {
    name: &'a str,
    deadline: Instant,
}

impl Job<'_> {
    fn systemctl(&self, args: &[&str]) -> Result<String, Outcome> {
        let left: Duration = self.deadline.saturating_duration_since(Instant::now());
        match outcome::execute(Command::new("systemctl").args(args), left, &Attributes::new()) {
            (Outcome { exit_code: 0, .. }, output) => Ok(output.stdout),
            (failed @ Outcome { execution: ExecutionStatus::Done, .. }, _) => {
                Err(done(exit_code::GENERIC, failed.reason))
            }
            (failed, _) => Err(failed),
        }
    }

    fn show(&self) -> Result<Unit, Outcome> {
        let properties: &str = "--property=Id,LoadState,ActiveState,Result,Type,Restart,Description";
        self.systemctl(&["show", properties, "--", self.name]).map(Unit)
    }

    fn settled(&self) -> Result<Unit, Outcome> {
        loop {
            let unit: Unit = self.show()?;
            if !unit.get("ActiveState").ends_with("activating") {
                return Ok(unit);
            }
            if Instant::now() + POLL_INTERVAL >= self.deadline {
                return Err(outcome::timed_out(unit.describe()));
            }
            std::thread::sleep(POLL_INTERVAL);
        }
    }

    fn monitor(&self) -> Result<(), Outcome> {
        let unit: Unit = self.settled()?;
        if unit.is_active() { Ok(()) } else { Err(done(exit_code::NOT_RUNNING, unit.describe())) }
    }

    fn start(&self, call: &Call) -> Result<(), Outcome> {
        let unit: Unit = self.show()?;
        if unit.is_missing() {
            return Err(outcome::not_installed(&call.agent));
        }
        // A reload takes time, so only a service that would restart gets the drop-in.
        if let Some(path) = unit.drop_in().filter(|_| unit.get("Restart") != "no") {
            let failed = |why: io::Error| done(exit_code::GENERIC, format!("{}: {why}", path.display()));
            path.parent().map_or(Ok(()), std::fs::create_dir_all).map_err(failed)?;
            std::fs::write(&path, DROP_IN_TEXT).map_err(failed)?;
            if self.show()?.get("Restart") != "no" {
                self.systemctl(&["daemon-reload"])?;
            }
        }
        self.systemctl(&["start", "--", self.name])?;
        let unit: Unit = self.settled()?;
        let has_done_its_work: bool = unit.get("Type") == "oneshot" && unit.get("Result") == "success";
        if unit.is_active() || has_done_its_work {
            return Ok(());
        }
        Err(done(exit_code::NOT_RUNNING, unit.describe()))
    }

    fn stop(&self) -> Result<(), Outcome> {
        let stopped: Result<String, Outcome> = self.systemctl(&["stop", "--", self.name]);
        let unit: Unit = self.settled()?;
        if unit.is_active() {
            return Err(stopped.err().unwrap_or_else(|| done(exit_code::GENERIC, "still active")));
        }
        if unit.drop_in().is_some_and(|path| std::fs::remove_file(path).is_ok()) {
            // The unit has stopped, whatever comes of this.
            let _ = self.systemctl(&["daemon-reload"]);
        }
        Ok(())
    }
}

pub fn run(call: &Call) -> Outcome {
    let job: Job<'_> = Job { name: &call.agent.name, deadline: Instant::now() + call.timeout };
    let result: Result<(), Outcome> = match call.action.as_str() {
        "monitor" | "status" => job.monitor(),
        "start" => job.start(call),
        "stop" => job.stop(),
        "notify" => Ok(()),
        action => Err(done(exit_code::UNIMPLEMENTED, format!("systemd units have no action {action}"))),
    };
    result.err().unwrap_or_default()
}

/// Works without a running systemd, too.
pub fn units() -> BTreeSet<String> {
    let mut command: Command = Command::new("systemctl");
    command.args(["list-unit-files", "--no-legend", "--plain"]);
    let listed: String = run_to_completion(&mut command, "", QUERY_TIMEOUT)
        .map(|ended| ended.output.stdout)
        .unwrap_or_default();
    let names = listed.lines().filter_map(|line| line.split_whitespace().next());
    let managed = names.filter(|name| SUFFIXES.iter().any(|suffix| name.ends_with(suffix)));
    managed.map(|name| name.strip_suffix(".service").unwrap_or(name).to_owned()).collect()
}

/// `None` if the unit does not exist.
pub fn description(name: &str) -> Option<String> {
    match (Job { name, deadline: Instant::now() + QUERY_TIMEOUT }).show() {
        Ok(unit) => (!unit.is_missing()).then(|| unit.get("Description").to_owned()),
        Err(_) => {
            let name: &str = name.strip_suffix(".service").unwrap_or(name);
            let file: &str = name.split_inclusive('@').next().unwrap_or(name);
            units().contains(file).then(|| format!("systemd unit {name}"))
        }
    }
}

pub fn exists(name: &str) -> bool {
    description(name).is_some()
}
