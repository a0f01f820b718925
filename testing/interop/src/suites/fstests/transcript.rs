//! Reads the output of fstests' `check`.

use std::fmt;

use super::catalog::Test;

/// The line that the runner appends once `check` has exited.
pub const END: &str = "check has exited";

/// The report that the runner records for a test that it had to stop.
pub const TIMED_OUT: &str = "no result within the time limit";

/// The result of one test on one implementation.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum Outcome {
    Passed,
    /// The test found one of its requirements unmet, and gave this reason.
    Declined(String),
    /// Holds what `check` printed.
    Failed(String),
    TimedOut,
}

impl Outcome {
    /// Reads what `check` printed after a test's name.
    pub fn read(report: &str) -> Self {
        let report = report.trim();
        if report == TIMED_OUT {
            return Self::TimedOut;
        }
        if let Some((_, reason)) = report.split_once("[not run] ") {
            return Self::Declined(reason.lines().next().unwrap_or_default().trim().to_owned());
        }
        // `check` ends a report with the duration only if the test has passed.
        let seconds = report.split_whitespace().last().and_then(|word| word.strip_suffix('s'));
        if seconds.is_some_and(|seconds| seconds.parse::<u32>().is_ok())
            && !report.contains("output mismatch")
        {
            Self::Passed
        } else {
            Self::Failed(report.to_owned())
        }
    }
}

impl fmt::Display for Outcome {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Passed => write!(f, "passed"),
            Self::Declined(reason) => write!(f, "declined: {reason}"),
            Self::Failed(report) => write!(f, "failed: {report}"),
            Self::TimedOut => write!(f, "{TIMED_OUT}"),
        }
    }
}

/// How far `check` has come with one test.
#[derive(Debug, Eq, PartialEq)]
pub enum Progress<'a> {
    NotStarted,
    Running,
    Finished(&'a str),
}

/// Finds what `check` has printed about `test`.
pub fn progress<'a>(transcript: &'a str, test: &Test) -> Progress<'a> {
    let Some((_, rest)) = transcript.split_once(&format!("\n{} ", test.name())) else {
        return Progress::NotStarted;
    };
    match ["\ngeneric/", "\nRan: ", END].iter().filter_map(|mark| rest.find(mark)).min() {
        Some(end) => Progress::Finished(&rest[..end]),
        None => Progress::Running,
    }
}

#[cfg(test)]
mod tests {
    use super::super::catalog::HostCaches;
    use super::{END, Outcome, Progress, Test, progress};

    #[test]
    fn only_a_finished_report_with_a_duration_is_a_pass() {
        let transcript = "FSTYP -- gfs2\n\ngeneric/001    3s\ngeneric/002   [not run] no reflink\n\
            generic/003   - output mismatch\n    +slept 3s\ngeneric/004   [failed, exit status 1]\ngeneric/005   ";
        let outcome =
            |transcript: &str, number| match progress(transcript, &Test::new(number, "", HostCaches::Kept)) {
                Progress::Finished(report) => Some(Outcome::read(report)),
                _ => None,
            };
        assert_eq!(outcome(transcript, "001"), Some(Outcome::Passed));
        assert_eq!(outcome(transcript, "002"), Some(Outcome::Declined("no reflink".to_owned())));
        assert!(matches!(outcome(transcript, "003"), Some(Outcome::Failed(_))));
        assert!(matches!(outcome(transcript, "004"), Some(Outcome::Failed(_))));
        assert_eq!(outcome(transcript, "005"), None);
        assert!(matches!(outcome(&format!("{transcript}{END}\n"), "005"), Some(Outcome::Failed(_))));
        assert_eq!(progress(transcript, &Test::new("006", "", HostCaches::Kept)), Progress::NotStarted);
    }
}
