//! Counts the results of GlusterFS's test scripts by directory, and judges the run.

use std::collections::BTreeMap;
use std::fmt;

/// The share of the scripts that pass on GlusterFS that must also pass on Lockstep.
const PASSED_PERCENT_MIN: usize = 90;

/// The result of one script.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Verdict {
    /// The script needs an unsupported feature or more than a shell.
    Excluded,
    FailsOnOriginal,
    /// The script fails on Lockstep, and the developer's book gives the reason.
    KnownFailure,
    Failed,
    Passed,
}

/// The verdicts of a run.
#[derive(Default)]
pub struct Totals {
    by_directory: BTreeMap<String, Vec<Verdict>>,
}

impl Totals {
    /// Counts `script` for the first two levels of its directory.
    pub fn add(&mut self, script: &str, verdict: Verdict) {
        let directories = script.rsplit_once('/').map_or(".", |(directory, _)| directory).split('/');
        let directory = directories.take(2).collect::<Vec<&str>>().join("/");
        self.by_directory.entry(directory).or_default().push(verdict);
    }

    /// Whether enough scripts passed, and each failure is a known one.
    pub fn is_success(&self) -> bool {
        let all = self.all();
        let [.., judged, passed] = columns(&all);
        passed > 0 && !all.contains(&Verdict::Failed) && passed * 100 >= judged * PASSED_PERCENT_MIN
    }

    fn all(&self) -> Vec<Verdict> {
        self.by_directory.values().flatten().copied().collect()
    }
}

/// Returns the number of scripts, of those that ran, that passed on GlusterFS, and that passed on both.
fn columns(verdicts: &[Verdict]) -> [usize; 4] {
    let count = |verdict: Verdict| verdicts.iter().filter(|other| **other == verdict).count();
    let ran = verdicts.len() - count(Verdict::Excluded);
    [verdicts.len(), ran, ran - count(Verdict::FailsOnOriginal), count(Verdict::Passed)]
}

/// Formats the table of the manual, and the summary line that all suites end with.
impl fmt::Display for Totals {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(
            f,
            "| Directory | Scripts | Run | Pass on GlusterFS | Pass on both |\n|---|---|---|---|---|"
        )?;
        for (directory, verdicts) in &self.by_directory {
            let [scripts, ran, judged, passed] = columns(verdicts);
            if ran > 0 {
                writeln!(f, "| `{directory}` | {scripts} | {ran} | {judged} | {passed} |")?;
            }
        }
        let [scripts, ran, judged, passed] = columns(&self.all());
        writeln!(f, "| All | {scripts} | {ran} | {judged} | {passed} |\n")?;
        write!(f, "{passed} passed, {} failed, {} skipped", judged - passed, scripts - judged)
    }
}

#[cfg(test)]
mod tests {
    use super::Totals;
    use super::Verdict::{self, Excluded, Failed, FailsOnOriginal, KnownFailure, Passed};

    fn totals(passed: usize, others: &[Verdict]) -> Totals {
        let mut totals = Totals::default();
        vec![Passed; passed].iter().chain(others).for_each(|verdict| totals.add("a/b/c/d.t", *verdict));
        totals
    }

    #[test]
    fn a_run_needs_nine_in_ten_and_a_reason_for_each_failure() {
        assert!(totals(9, &[KnownFailure, Excluded, FailsOnOriginal]).is_success());
        assert!(!totals(8, &[KnownFailure]).is_success());
        assert!(!totals(99, &[Failed]).is_success());
        assert!(!totals(0, &[Excluded]).is_success());
        assert!(
            totals(2, &[Failed, Excluded, FailsOnOriginal]).to_string().contains("| `a/b` | 5 | 4 | 3 | 2 |")
        );
    }
}
