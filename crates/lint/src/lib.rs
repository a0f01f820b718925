//! `lockstep lint`: reads a server's storage and cluster configuration together and says what will go wrong.
//!
//! `input` finds the files, `model` parses them into facts with locations, and `checks` compares the facts. `runbook`
//! checks the commands of a script or document and hands the files that it writes to the same checks.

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
mod input;
mod model;
mod report;
mod runbook;
mod text;

use std::path::Path;

pub use catalogue::Code;
pub use command::{command_line, lint, run};
pub use report::{Finding, Report, Severity};

use input::{Input, Location};
use model::System;

/// Checks a root directory, a configuration file or a runbook. What cannot be read is a finding, too.
pub fn check(path: &Path) -> Report {
    let mut report = Report::default();
    match Input::open(path) {
        Ok(Input::Root(root)) => {
            checks::all(&System::read(&root, &mut report), &mut report);
            runbook::check_history(&root, &mut report);
            root.finish(&mut report);
        }
        Ok(Input::Runbook(document)) => runbook::check(&document, &mut report),
        Err(error) => report.unreadable(&Location::of_file(path), &error),
    }
    report.sort();
    report
}
