//! Runs `lockstep lint` and `lockstep cluster explain` while a browser is looking.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, BufReader, Read};
use std::os::unix::process::CommandExt;
use std::path::PathBuf;
use std::process::{Command, Output};
use std::sync::Arc;
use std::time::{Duration, Instant};

use observe::Kind;
use observe::text::count;
use parking_lot::Mutex;
use serde::Deserialize;
use tls::NodeTls;

use super::local::Local;
use super::snapshot::{Finding, Report};

const LINT_INTERVAL: Duration = Duration::from_secs(30);
const SAVED_LINT_AGE_MAX: Duration = Duration::from_secs(600);
const SAVED_LINT_BYTES_MAX: u64 = 4 << 20;
const LOSS_INTERVAL: Duration = Duration::from_secs(5);

/// An older prediction is withheld, because resources may have moved.
const LOSS_AGE_MAX: Duration = Duration::from_secs(15);

/// Lint lists the worst first.
const FINDINGS_MAX: usize = 200;

#[derive(Default)]
pub struct Tools {
    findings: Mutex<Option<Vec<Finding>>>,
    losses: Mutex<Option<(Instant, BTreeMap<String, String>)>>,
}

#[derive(Deserialize)]
struct LintOutput {
    findings: Vec<Finding>,
}

impl Tools {
    pub fn start(self: &Arc<Self>, local: &Arc<Local>) {
        self.repeat(local, LINT_INTERVAL, |tools, _| tools.lint());
        self.repeat(local, LOSS_INTERVAL, Self::predict);
    }

    fn repeat(self: &Arc<Self>, local: &Arc<Local>, interval: Duration, work: fn(&Self, &Report)) {
        let tools = Arc::clone(self);
        let local = Arc::clone(local);
        std::thread::spawn(move || {
            loop {
                local.readers().pause(Instant::now(), Duration::ZERO);
                if local.readers().is_active() {
                    work(&tools, &local.report());
                    std::thread::sleep(interval);
                }
            }
        });
    }

    pub fn findings(&self) -> Option<Vec<Finding>> {
        self.findings.lock().clone()
    }

    pub fn losses(&self) -> BTreeMap<String, String> {
        self.losses
            .lock()
            .clone()
            .filter(|(at, _)| at.elapsed() < LOSS_AGE_MAX)
            .map(|(_, texts)| texts)
            .unwrap_or_default()
    }

    fn lint(&self) {
        let own = || Ok(serde_json::from_slice(&lockstep(&["lint", "--json"])?.stdout)?);
        let output: io::Result<LintOutput> = saved_lint().map_or_else(own, Ok);
        let mut findings: Vec<Finding> = output
            .map_or_else(|why| vec![unchecked(format!("Lint did not run: {why}"))], |output| output.findings);
        // The view role is not meant to read files with secrets, so that is no mistake in the configuration.
        let is_forbidden = |finding: &mut Finding| {
            finding.code == "unreadable" && finding.reason.contains("Permission denied")
        };
        let files: Vec<String> = findings.extract_if(.., is_forbidden).map(|finding| finding.file).collect();
        findings.truncate(FINDINGS_MAX);
        if let Some(first) = files.first() {
            let files = count(files.len() as u64, "file");
            findings.push(unchecked(format!("The view role cannot check {files}, such as {first}.")));
        }
        *self.findings.lock() = Some(findings);
    }

    /// Each node predicts its own loss. One that cannot ask the others predicts theirs too.
    fn predict(&self, report: &Report) {
        let key = if NodeTls::system().console_context().is_ok() { "local_node" } else { "members" };
        let cluster = report.subjects().iter().find(|subject| subject.kind == Kind::Cluster);
        let nodes = cluster.and_then(|cluster| cluster.properties.get(key)).map_or("", String::as_str);
        let explain = |node: &str| {
            let output = lockstep(&["cluster", "explain", &format!("--if-lost={node}")]).ok()?;
            output
                .status
                .success()
                .then(|| (node.to_owned(), String::from_utf8_lossy(&output.stdout).into_owned()))
        };
        let texts: BTreeMap<String, String> = nodes.split_whitespace().filter_map(explain).collect();
        *self.losses.lock() = Some((Instant::now(), texts));
    }
}

fn saved_lint_path() -> PathBuf {
    control::run_directory().join("lint.json")
}

/// The complete findings, if root has saved them recently.
fn saved_lint() -> Option<LintOutput> {
    let file = File::open(saved_lint_path()).ok()?;
    file.metadata().ok()?.modified().ok()?.elapsed().ok().filter(|age| *age < SAVED_LINT_AGE_MAX)?;
    serde_json::from_reader(BufReader::new(file.take(SAVED_LINT_BYTES_MAX))).ok()
}

fn unchecked(reason: String) -> Finding {
    let path = saved_lint_path();
    let mend = format!(
        "As root, by hand or from cron, run `lockstep lint --json | install -m 640 -g lockstep-view /dev/stdin {}`. This page shows the result for {} minutes.",
        path.display(),
        SAVED_LINT_AGE_MAX.as_secs() / 60
    );
    Finding {
        severity: "unchecked".to_owned(),
        code: "unreadable".to_owned(),
        reason,
        mend,
        ..Finding::default()
    }
}

/// Runs this executable, even if an upgrade has replaced its file.
fn lockstep(arguments: &[&str]) -> io::Result<Output> {
    Command::new("/proc/self/exe").arg0("lockstep").args(arguments).output()
}
