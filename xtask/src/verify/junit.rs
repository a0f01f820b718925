//! Reads cargo-nextest's JUnit report.

use roxmltree::{Document, Node};

use super::tally::Outcome;

/// The result of one test.
#[derive(Debug, Eq, PartialEq)]
pub struct TestCase {
    /// The name of the test binary and the name of the test in it, separated by a space.
    pub name: String,
    /// Whether the test passed, failed or was skipped. A successful test that printed `skip NAME: reason`
    /// counts as skipped.
    pub outcome: Outcome,
}

pub fn test_cases(report: &str) -> Result<Vec<TestCase>, roxmltree::Error> {
    let document = Document::parse(report)?;
    Ok(document.descendants().filter(|node| node.has_tag_name("testcase")).map(test_case).collect())
}

fn test_case(case: Node<'_, '_>) -> TestCase {
    let failed = case.children().any(|child| child.has_tag_name("failure") || child.has_tag_name("error"));
    let skipped = case.children().filter_map(|output| output.text()).find_map(skip_reason);
    let [binary, test] = ["classname", "name"].map(|name| case.attribute(name).unwrap_or_default());
    TestCase {
        name: format!("{binary} {test}"),
        outcome: if failed { Outcome::Failed } else { skipped.map_or(Outcome::Passed, Outcome::Skipped) },
    }
}

/// Finds the first line of the form `skip NAME: reason` in a test's output, with which a test says that it
/// skipped itself, and returns the reason.
fn skip_reason(output: &str) -> Option<String> {
    output.lines().find_map(|line| {
        let (name, reason) = line.strip_prefix("skip ")?.split_once(": ")?;
        (!name.contains(' ')).then(|| reason.to_owned())
    })
}

#[cfg(test)]
mod tests {
    use super::{Outcome, TestCase, test_cases};

    #[test]
    fn skips_and_failures_are_read_from_a_nextest_report() {
        let report = r#"<?xml version="1.0" encoding="UTF-8"?>
<testsuites name="nextest-run" tests="3" failures="1" errors="0">
    <testsuite name="units" tests="3" disabled="0" errors="0" failures="1">
        <testcase name="range::ends" classname="units" timestamp="2026-11-22T15:40:00.000+00:00" time="0.004">
            <system-out>
running 1 test
test range::ends ... ok
</system-out>
            <system-err></system-err>
        </testcase>
        <testcase name="needs_root" classname="lab::boot" time="0.004">
            <system-out>
running 1 test
skip needs_root: no /dev/fuse &amp; no root
test needs_root ... ok
</system-out>
        </testcase>
        <testcase name="first_line" classname="lab::boot" time="0.004">
            <system-err>skip first_line: not root</system-err>
        </testcase>
        <testcase name="breaks" classname="units" time="0.004">
            <failure message="thread panicked" type="test failure">skip breaks: a failure is a failure</failure>
        </testcase>
    </testsuite>
</testsuites>"#;
        let case = |name: &str, outcome| TestCase { name: name.to_owned(), outcome };
        assert_eq!(
            test_cases(report).unwrap(),
            [
                case("units range::ends", Outcome::Passed),
                case("lab::boot needs_root", Outcome::Skipped("no /dev/fuse & no root".to_owned())),
                case("lab::boot first_line", Outcome::Skipped("not root".to_owned())),
                case("units breaks", Outcome::Failed),
            ]
        );
    }
}
