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

/// At shutdown, this unit has the cluster stop its resources.
const SHUTDOWN_UNIT: &str = "lockstep-resources.service";

struct DropIn {
    file_name: &'static str,
    text: &'static str,
}

/// The cluster decides what follows a failure, so systemd must not hide one.
const NO_RESTART: DropIn = DropIn {
    file_name: "50-lockstep.conf",
    text: "# The cluster manages this service.\n[Service]\nRestart=no\n",
};

/// Keeps systemd from stopping the unit at shutdown before the cluster has had its turn.
const STOP_ORDER: DropIn = DropIn {
    file_name: "50-lockstep-order.conf",
    text: "# The cluster stops this unit at shutdown.\n[Unit]\nBefore=lockstep-resources.service\n",
};

/// How long a stop runs before the first check for a shutdown that has begun meanwhile.
const FIRST_STOP_WAIT: Duration = Duration::from_secs(2);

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

    fn precedes(&self, other: &str) -> bool {
        self.get("Before").split(' ').any(|name| name == other)
    }

    fn would_restart(&self) -> bool {
        !["", "no"].contains(&self.get("Restart"))
    }

    fn path_of(&self, drop_in: &DropIn) -> Option<PathBuf> {
        let id = Some(self.get("Id")).filter(|id| !id.is_empty() && is_unit_name(id))?;
        Some(Path::new(RUNTIME_UNITS).join(format!("{id}.d")).join(drop_in.file_name))
    }

    fn add(&self, drop_in: &DropIn) -> Result<(), Outcome> {
        let Some(path) = self.path_of(drop_in) else { return Ok(()) };
        let failed = |why: io::Error| done(exit_code::GENERIC, format!("{}: {why}", path.display()));
        path.parent().map_or(Ok(()), std::fs::create_dir_all).map_err(failed)?;
        std::fs::write(&path, drop_in.text).map_err(failed)
    }

    /// Returns whether the unit had it.
    fn remove(&self, drop_in: &DropIn) -> bool {
        self.path_of(drop_in).is_some_and(|path| std::fs::remove_file(path).is_ok())
    }
}

/// One action on one unit. An `Err` is the outcome of the whole action.
struct Job<'a> {
    name: &'a str,
    deadline: Instant,
}

impl Job<'_> {
    fn systemctl(&self, args: &[&str]) -> Result<String, Outcome> {
        let left = self.deadline.saturating_duration_since(Instant::now());
        match outcome::execute(Command::new("systemctl").args(args), left, &Attributes::new()) {
            (Outcome { exit_code: 0, .. }, output) => Ok(output.stdout),
            (failed @ Outcome { execution: ExecutionStatus::Done, .. }, _) => {
                Err(done(exit_code::GENERIC, failed.reason))
            }
            (failed, _) => Err(failed),
        }
    }

    fn show(&self) -> Result<Unit, Outcome> {
        let properties = "--property=Id,LoadState,ActiveState,Result,Type,Restart,Description,Before,Job";
        self.systemctl(&["show", properties, "--", self.name]).map(Unit)
    }

    fn settled(&self) -> Result<Unit, Outcome> {
        loop {
            let unit = self.show()?;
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
        let unit = self.settled()?;
        if !unit.is_active() {
            return Err(done(exit_code::NOT_RUNNING, unit.describe()));
        }
        if unit.path_of(&STOP_ORDER).is_some_and(|path| !path.exists()) {
            // The cluster did not start it. It is active, whatever comes of this.
            let _ = self.take_control(&unit);
        }
        Ok(())
    }

    fn take_control(&self, unit: &Unit) -> Result<(), Outcome> {
        unit.add(&STOP_ORDER)?;
        if unit.would_restart() {
            unit.add(&NO_RESTART)?;
        }
        // A reload takes time, and systemd reads an unused unit afresh without one.
        let unit = self.show()?;
        if unit.would_restart() || !unit.precedes(SHUTDOWN_UNIT) {
            self.systemctl(&["daemon-reload"])?;
        }
        // corosync.service starts it too, but the daemon may run from another unit, or since before an upgrade.
        let _ = self.systemctl(&["start", "--no-block", "--job-mode=fail", SHUTDOWN_UNIT]);
        Ok(())
    }

    fn start(&self, call: &Call) -> Result<(), Outcome> {
        let unit = self.show()?;
        if unit.is_missing() {
            return Err(outcome::not_installed(&call.agent));
        }
        self.take_control(&unit)?;
        self.systemctl(&["start", "--", self.name])?;
        let unit = self.settled()?;
        let has_done_its_work = unit.get("Type") == "oneshot" && unit.get("Result") == "success";
        if unit.is_active() || has_done_its_work {
            return Ok(());
        }
        Err(done(exit_code::NOT_RUNNING, unit.describe()))
    }

    fn stop(&self) -> Result<(), Outcome> {
        let stopped = self.run_stop_job();
        let unit = self.settled()?;
        if unit.is_active() {
            return Err(stopped.err().unwrap_or_else(|| done(exit_code::GENERIC, "still active")));
        }
        // An order that systemd has not forgotten yet does no harm.
        unit.remove(&STOP_ORDER);
        if unit.remove(&NO_RESTART) {
            // The unit has stopped, whatever comes of this.
            let _ = self.systemctl(&["daemon-reload"]);
        }
        Ok(())
    }

    /// At shutdown, the unit's stop job is queued behind [`SHUTDOWN_UNIT`], which waits for this action. Without the
    /// drop-in that would still hold for a mount or a socket, so the job is told to ignore its order.
    fn run_stop_job(&self) -> Result<String, Outcome> {
        let mut wait = FIRST_STOP_WAIT;
        loop {
            let unit = self.show()?;
            let mut mode = "--job-mode=replace";
            if !unit.get("Job").is_empty() && is_shutting_down() {
                self.await_dependents(&unit);
                mode = "--job-mode=ignore-dependencies";
            }
            let attempt = Job { name: self.name, deadline: self.deadline.min(Instant::now() + wait) };
            match attempt.systemctl(&["stop", mode, "--", self.name]) {
                // The job outlives systemctl.
                Err(Outcome { execution: ExecutionStatus::Timeout, .. })
                    if attempt.deadline < self.deadline =>
                {
                    wait *= 2;
                }
                result => return result,
            }
        }
    }

    /// Gives the units that follow this one, and that systemd is stopping, up to half of the remaining time.
    fn await_dependents(&self, unit: &Unit) {
        let until = Instant::now() + self.deadline.saturating_duration_since(Instant::now()) / 2;
        let is_dependent = |job: &str| {
            let fields: Vec<&str> = job.split_whitespace().collect();
            matches!(fields[..], [_, other, "stop", "running"] if other != SHUTDOWN_UNIT && unit.precedes(other))
        };
        while Instant::now() < until
            && self
                .systemctl(&["list-jobs", "--no-legend", "--full"])
                .is_ok_and(|jobs| jobs.lines().any(is_dependent))
        {
            std::thread::sleep(POLL_INTERVAL);
        }
    }
}

fn query(args: &[&str]) -> String {
    let ended = run_to_completion(Command::new("systemctl").args(args), "", QUERY_TIMEOUT);
    ended.map(|ended| ended.output.stdout).unwrap_or_default()
}

/// Whether systemd is shutting the machine down.
pub fn is_shutting_down() -> bool {
    query(&["is-system-running"]).trim() == "stopping"
}

/// Whether an agent or an administrator has named units that must outlast the resources at shutdown.
pub fn has_shutdown_dependencies() -> bool {
    !query(&["show", "--property=After", "--value", "resource-agents-deps.target"]).trim().is_empty()
}

pub fn run(call: &Call) -> Outcome {
    let job = Job { name: &call.agent.name, deadline: Instant::now() + call.timeout };
    let result = match call.action.as_str() {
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
    let listed = query(&["list-unit-files", "--no-legend", "--plain"]);
    let names = listed.lines().filter_map(|line| line.split_whitespace().next());
    let managed = names.filter(|name| SUFFIXES.iter().any(|suffix| name.ends_with(suffix)));
    managed.map(|name| name.strip_suffix(".service").unwrap_or(name).to_owned()).collect()
}

/// `None` if the unit does not exist.
pub fn description(name: &str) -> Option<String> {
    match (Job { name, deadline: Instant::now() + QUERY_TIMEOUT }).show() {
        Ok(unit) => (!unit.is_missing()).then(|| unit.get("Description").to_owned()),
        Err(_) => {
            let name = name.strip_suffix(".service").unwrap_or(name);
            let file = name.split_inclusive('@').next().unwrap_or(name);
            units().contains(file).then(|| format!("systemd unit {name}"))
        }
    }
}

pub fn exists(name: &str) -> bool {
    description(name).is_some()
}
