//! Counts the tests and checks that passed, failed or were skipped.

use std::fmt;

use super::junit::TestCase;

/// The result of one test or check.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum Outcome {
    Passed,
    Failed,
    /// The test cannot run on this machine, for the given reason.
    Skipped(String),
}

/// The results of a verification run so far: the number of passed tests, and the names of those that failed
/// or were skipped.
#[derive(Debug, Default, Eq, PartialEq)]
pub struct Tally {
    passed: usize,
    /// Each failure's name and error lines.
    failed: Vec<(String, Vec<String>)>,
    skipped: Vec<(String, String)>,
}

/// How many error lines of a failure the summary repeats, because a CI log may keep only its end.
const SUMMARY_LINES: usize = 3;

impl Tally {
    pub fn add(&mut self, name: &str, outcome: Outcome) {
        match outcome {
            Outcome::Passed => self.passed += 1,
            Outcome::Failed => self.failed.push((name.to_owned(), Vec::new())),
            Outcome::Skipped(reason) => self.skipped.push((name.to_owned(), reason)),
        }
    }

    /// Counts a check that cannot be skipped.
    pub fn check(&mut self, name: &str, passed: bool) {
        self.add(name, if passed { Outcome::Passed } else { Outcome::Failed });
    }

    pub fn failed(&self) -> usize {
        self.failed.len()
    }

    /// Adds the test cases of `suite` to the counts of passed, failed and skipped tests. `success` tells
    /// whether the test runner exited successfully.
    pub fn test_cases(&mut self, suite: &str, success: bool, cases: Vec<TestCase>) {
        let mut results = Self::default();
        for case in cases {
            results.add(&case.name, case.outcome);
        }
        self.merge(suite, success, results);
    }

    /// Counts an interop suite's scenarios from its output (`ok|FAIL|skip NAME …`). The suite itself fails if its
    /// summary line is missing or has other counts.
    pub fn scenarios(&mut self, suite: &str, success: bool, lines: &[String]) {
        let mut results = Self::default();
        for line in lines {
            if let (Some(error), Some((_, errors))) = (line.strip_prefix("    "), results.failed.last_mut()) {
                errors.push(error.to_owned());
                continue;
            }
            let mut words = line.splitn(3, ' ');
            let (Some(verdict), Some(name)) = (words.next(), words.next()) else { continue };
            let name = format!("{suite} {name}");
            match verdict {
                "ok" => results.add(&name, Outcome::Passed),
                "FAIL" => results.add(&name, Outcome::Failed),
                "skip" => results.add(&name, Outcome::Skipped(words.next().unwrap_or_default().to_owned())),
                _ => {}
            }
        }
        let summary = lines.iter().rev().find(|line| !line.trim().is_empty());
        let is_complete = summary == Some(&results.to_string());
        if !is_complete {
            results.add(&format!("{suite} (the summary line is missing or wrong)"), Outcome::Failed);
        }
        self.merge(suite, success && is_complete, results);
    }

    /// Adds a suite's results. The suite itself fails if it skipped everything, or if its exit status contradicts
    /// its results.
    fn merge(&mut self, suite: &str, success: bool, mut results: Self) {
        if results.passed == 0 && results.failed.is_empty() && !results.skipped.is_empty() {
            results.add(&format!("{suite} (everything was skipped)"), Outcome::Failed);
        } else if success != results.failed.is_empty() {
            results.add(&format!("{suite} (the exit status contradicts the results)"), Outcome::Failed);
        }
        self.passed += results.passed;
        self.failed.extend(results.failed);
        self.skipped.extend(results.skipped);
    }

    /// Prints every skip and failure, and then the summary line.
    pub fn print(&self) {
        println!();
        for (name, reason) in &self.skipped {
            println!("skip {name}: {reason}");
        }
        for (name, errors) in &self.failed {
            println!("FAIL {name}");
            errors[errors.len().saturating_sub(SUMMARY_LINES)..]
                .iter()
                .for_each(|line| println!("    {line}"));
        }
        println!("{self}");
    }
}

impl fmt::Display for Tally {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} passed, {} failed, {} skipped", self.passed, self.failed.len(), self.skipped.len())
    }
}

#[cfg(test)]
mod tests {
    use super::Tally;

    fn count(success: bool, text: &str) -> String {
        let mut tally = Tally::default();
        tally.scenarios("nbd", success, &text.lines().map(str::to_owned).collect::<Vec<_>>());
        tally.to_string()
    }

    #[test]
    fn a_suite_that_skips_everything_fails() {
        let output = "skip heal 0.0 no program `mkfs.btrfs`\n0 passed, 0 failed, 1 skipped";
        for success in [true, false] {
            assert_eq!(count(success, output), "0 passed, 1 failed, 1 skipped");
        }
    }

    #[test]
    fn scenarios_are_counted_and_compared_with_the_summary() {
        let good = "booting\nok info 0.1\nskip fio 0.0 no fio\n\n1 passed, 0 failed, 1 skipped\n";
        assert_eq!(count(true, good), "1 passed, 0 failed, 1 skipped");
        assert_eq!(
            count(false, "FAIL info 0.1\n0 passed, 1 failed, 0 skipped"),
            "0 passed, 1 failed, 0 skipped"
        );
        // A crash, a wrong summary, or status 1 after only successes is a failure.
        assert_eq!(count(false, "ok info 0.1"), "1 passed, 1 failed, 0 skipped");
        assert_eq!(
            count(true, "ok info 0.1\n2 passed, 0 failed, 0 skipped"),
            "1 passed, 1 failed, 0 skipped"
        );
        assert_eq!(count(false, "ok a 0.1\n1 passed, 0 failed, 0 skipped"), "1 passed, 1 failed, 0 skipped");
        assert_eq!(count(true, ""), "0 passed, 1 failed, 0 skipped");
    }
}
