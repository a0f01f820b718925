//! Parses the subset of the Test Anything Protocol that GlusterFS's test scripts print.

use std::fmt;

/// The result of running one of GlusterFS's regression test scripts, parsed from its TAP output.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct Outcome {
    /// The number of tests that the script announced in its TAP plan line (`1..N`).
    pub planned: usize,
    /// The number of tests that passed.
    pub passed: usize,
    /// The line of the first failed test, or another reason why the script failed.
    pub fault: Option<String>,
}

impl Outcome {
    /// Derives the result of a GlusterFS regression test script from its TAP output and exit status.
    pub fn read(output: &str, status: Option<i32>) -> Self {
        let planned = output.lines().find_map(|line| line.strip_prefix("1..")?.trim().parse().ok());
        let planned = planned.unwrap_or_default();
        let passed = output.lines().filter(|line| line.starts_with("ok ")).count();
        let failed = output.lines().find(|line| line.starts_with("not ok ")).map(without_times);
        let fault = failed.or_else(|| match status {
            Some(0) if planned > 0 && passed == planned => None,
            // The exit statuses of timeout(1).
            Some(124 | 137) => Some(format!("timed out after {passed} tests")),
            Some(0) => Some(format!("{passed} tests of {planned}")),
            status => Some(format!("exited with {status:?} after {passed} tests")),
        });
        Self { planned, passed, fault }
    }
}

/// Removes the timings, which vary, from a line such as `not ok   4 [     41/     14] <  17> 'COMMAND' ->
/// 'WHY'`.
fn without_times(line: &str) -> String {
    let (number, rest) = line.split_once('[').unwrap_or((line, ""));
    let (_, rest) = rest.split_once(']').unwrap_or(("", rest));
    number.split_whitespace().chain(rest.split_whitespace()).collect::<Vec<_>>().join(" ")
}

impl fmt::Display for Outcome {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.passed, self.planned)
    }
}

#[cfg(test)]
mod tests {
    use super::Outcome;

    #[test]
    fn scripts_pass_only_with_all_their_tests() {
        let fault = |output, status| Outcome::read(output, status).fault;
        assert_eq!(fault("1..2\nok   1 [ 1/ 2] < 3> 'a'\nok   2 [ 1/ 2] < 4> 'b'\n", Some(0)), None);
        assert_eq!(fault("1..2\nok   1 [ 1/ 2] < 3> 'a'\n", Some(0)).as_deref(), Some("1 tests of 2"));
        assert_eq!(fault("", Some(0)).as_deref(), Some("0 tests of 0"));
        assert_eq!(fault("1..2\nok 1\n", Some(124)).as_deref(), Some("timed out after 1 tests"));
        let output = "1..2\nnot ok   1 [     41/     14] <  17> 'MKFS /dev/loop4' -> 'why'\nok   2\n";
        assert_eq!(fault(output, Some(0)).as_deref(), Some("not ok 1 < 17> 'MKFS /dev/loop4' -> 'why'"));
    }
}
