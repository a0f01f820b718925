//! Compares Lockstep's outcome of a test with the original's, and counts the verdicts.

use std::collections::BTreeMap;
use std::fmt;

use super::catalog::Test;
use super::limits;
use super::records::Records;
use super::target::Target;
use super::transcript::Outcome;

/// What the outcomes of one test mean for Lockstep.
#[derive(Debug, Eq, PartialEq)]
pub enum Verdict {
    Passed,
    /// This limit of FUSE keeps Lockstep from passing.
    Known(&'static str),
    /// The original does not pass either. Holds the original's outcome.
    NotOnOriginal(Outcome),
    /// Only the original passes. Holds Lockstep's outcome.
    Failed(Outcome),
    /// Lockstep has not passed, and the original has not finished the test. Holds Lockstep's outcome.
    Unjudged(Outcome),
}

impl Verdict {
    /// Judges a test whose outcome on Lockstep has been recorded.
    pub fn of(target: &Target, test: &Test, ours: &Records, original: &Records) -> Self {
        let outcome = ours.get(test).expect("the test has run on Lockstep").clone();
        if outcome == Outcome::Passed {
            return Self::Passed;
        }
        match (original.conclusive(test), limits::find(target, test, &outcome)) {
            (Some(theirs), _) if *theirs != Outcome::Passed => Self::NotOnOriginal(theirs.clone()),
            (_, Some(limit)) => Self::Known(limit),
            (Some(_), None) => Self::Failed(outcome),
            // The reason names a requirement of this test, which the original has failed to meet in another.
            (None, None) if matches!(outcome, Outcome::Declined(_)) && original.contains(&outcome) => {
                Self::NotOnOriginal(outcome)
            }
            (None, None) => Self::Unjudged(outcome),
        }
    }

    /// The verdict on the case `name`, with any details indented below.
    pub fn line(&self, name: &str) -> String {
        let text = match self {
            Self::Passed => format!("ok {name}"),
            Self::Known(limit) => format!("known {name} {limit}"),
            Self::NotOnOriginal(Outcome::Failed(_)) => format!("skip {name} fails on the original"),
            Self::NotOnOriginal(theirs) => format!("skip {name} on the original, {theirs}"),
            Self::Failed(ours) => format!("FAIL {name} {ours}"),
            Self::Unjudged(ours) => format!("FAIL {name} (no result from the original) {ours}"),
        };
        text.replace('\n', "\n    ")
    }
}

#[derive(Default)]
struct Counts {
    passed: usize,
    known: usize,
    skipped: usize,
    failed: usize,
    unjudged: usize,
}

/// The number of verdicts of each kind, by target.
#[derive(Default)]
pub struct Totals(BTreeMap<&'static str, Counts>);

impl Totals {
    pub fn add(&mut self, target: &Target, verdict: &Verdict) {
        let counts = self.0.entry(target.name).or_default();
        *match verdict {
            Verdict::Passed => &mut counts.passed,
            Verdict::Known(_) => &mut counts.known,
            Verdict::NotOnOriginal(_) => &mut counts.skipped,
            Verdict::Failed(_) => &mut counts.failed,
            Verdict::Unjudged(_) => &mut counts.unjudged,
        } += 1;
    }

    /// Whether a test has passed, and none has failed or lacks a verdict.
    pub fn is_success(&self) -> bool {
        self.0.values().any(|counts| counts.passed > 0)
            && self.0.values().all(|counts| counts.failed + counts.unjudged == 0)
    }
}

impl fmt::Display for Totals {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "target       passed  limit of FUSE  not passed by the original  failed  not compared")?;
        for (name, Counts { passed, known, skipped, failed, unjudged }) in &self.0 {
            write!(f, "\n{name:12} {passed:6} {known:14} {skipped:27} {failed:7} {unjudged:13}")?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::super::catalog::HostCaches;
    use super::super::target::TARGETS;
    use super::super::transcript::TIMED_OUT;
    use super::{Outcome, Records, Test, Verdict};

    #[test]
    fn only_the_original_or_a_limit_excuses_a_test() {
        let directory = tempfile::tempdir().unwrap();
        let open = |name| Records::open(directory.path().join(name)).unwrap();
        let declined = |reason: &str| Outcome::Declined(reason.to_owned());
        let failed = || Outcome::Failed("broken".to_owned());
        let test = |number| Test::new(number, "", HostCaches::Kept);
        let rows = [
            ("901", "1s", None, Verdict::Passed),
            ("902", "broken", Some("1s"), Verdict::Failed(failed())),
            ("903", "broken", Some("broken"), Verdict::NotOnOriginal(failed())),
            ("904", "broken", None, Verdict::Unjudged(failed())),
            ("905", "[not run] a", Some("[not run] a"), Verdict::NotOnOriginal(declined("a"))),
            ("906", "[not run] a", None, Verdict::NotOnOriginal(declined("a"))),
            ("907", "[not run] a", Some("1s"), Verdict::Failed(declined("a"))),
            ("908", "broken", Some(TIMED_OUT), Verdict::Unjudged(failed())),
            ("909", "[not run] b", None, Verdict::Unjudged(declined("b"))),
        ];
        for (number, ours, original, _) in &rows {
            open("ours").add(&test(*number), ours).unwrap();
            if let Some(original) = original {
                open("original").add(&test(*number), original).unwrap();
            }
        }
        for (number, _, _, expected) in rows {
            let verdict = Verdict::of(&TARGETS[0], &test(number), &open("ours"), &open("original"));
            assert_eq!(verdict, expected, "{number}");
        }
    }
}
