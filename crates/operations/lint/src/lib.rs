//! `lockstep lint`: reads a server's storage and cluster configuration together and says what will go wrong.
//!
//! `input` finds the files, `model` parses them into facts with locations, and `checks` compares the facts.
//! `runbook` checks the commands of a script or document and hands the files that it writes to the same
//! checks. `takeover` adds the host's requirements, and turns the findings into a verdict for each product.
//!
//! Invariants: lint queries no DNS and no daemon. Without `--takeover`, a feature that Lockstep lacks gives
//! at most a note. No message quotes a secret, a whole line or a whole command.

#![forbid(unsafe_code)]

/// A regular expression that is compiled on first use.
macro_rules! regex {
    ($pattern:expr) => {{
        static REGEX: std::sync::LazyLock<regex::Regex> =
            std::sync::LazyLock::new(|| regex::Regex::new($pattern).expect("a valid pattern"));
        &*REGEX
    }};
}

mod catalogue;
mod checks;
mod command;
mod host;
mod input;
mod model;
mod product;
mod report;
mod runbook;
pub mod takeover;
mod text;

use std::path::Path;

pub use catalogue::Code;
pub use command::{command_line, lint, run};
pub use host::Host;
pub use product::Product;
pub use report::{Finding, Report, Severity};

use conf::Files;
use input::{Input, Location, Root};
use model::System;

/// Checks a root directory, a configuration file or a runbook. A file that cannot be read becomes a finding.
pub fn check(path: &Path) -> Report {
    let mut report = Report::default();
    examine(path, None, &mut report);
    report.sort();
    report
}

/// Like [`check`], and also decides whether Lockstep could take over each product on `host`.
pub fn check_takeover(path: &Path, host: &Host) -> Report {
    let mut report = Report::default();
    if let Some(system) = examine(path, Some(host), &mut report) {
        takeover::check_host(&system, host, &mut report);
        takeover::judge(&takeover::configured(&system), &mut report);
    }
    report
}

/// Parses and lints the files at `path`. Returns the parsed configuration, or `None` if `path` cannot be
/// opened.
fn examine(path: &Path, takeover_on: Option<&Host>, report: &mut Report) -> Option<System> {
    match Input::open(path) {
        Ok(Input::Root(root)) => {
            let system = examine_root(&root, path == Path::new("/"), takeover_on, report);
            root.finish(report);
            Some(system)
        }
        Ok(Input::Runbook(document)) => Some(runbook::check(&document, report)),
        Err(error) => {
            report.unreadable(&Location::of_file(path), &error);
            None
        }
    }
}

fn examine_root(root: &Root, is_local: bool, takeover_on: Option<&Host>, report: &mut Report) -> System {
    let system = System::read(root, report);
    checks::all(&system, report);
    checks::kernel_dlm::check(&system, root, report);
    report.about(Product::Dlm, |report| checks::dlm_controld::check(&system, root, report));
    if let Some(host) = takeover_on {
        report.about(Product::Gfs2, |report| checks::gfs2_limits::check(&system, root, host, report));
        report.about(Product::Cluster, |report| checks::programs::check_own_agents(&system, host, report));
        report.about(Product::Drbd, |report| checks::drbd::version_9(&system, report));
    }
    runbook::check_history(root, report);
    let copy = (!is_local).then_some(root);
    report.about(Product::Cluster, |report| {
        let lacks = |file: &Path| {
            takeover_on.is_some_and(|host| host.lacks(file)) && copy.is_none_or(|root| !root.exists(file))
        };
        if let Some(settings) = checks::daemon::check(&system, root, report) {
            takeover::check_cluster_files(&system, &settings, lacks, report);
        }
        checks::sbd::check(&system, root, is_local, lacks, report);
    });
    // Without a takeover, a copy of another server's files says nothing about this host's programs.
    let local = Host::local();
    if let Some(host) = takeover_on.or(is_local.then_some(&local)) {
        checks::programs::check(&system, copy, host, report);
    }
    system
}
