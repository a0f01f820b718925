//! The exposition and the files in monitoring/, checked by promtool and against each other.

use std::io::{Seek, Write};
use std::process::Command;

use observe::{Kind, Severity, Status, Subject, condition, metric};
use serde_json::{Value, json};

use crate::exposition::{Format, families, render, sample_name_and_type};

const ALERTS: &str = include_str!("../../../../monitoring/alerts.yml");
const DASHBOARD: &str = include_str!("../../../../monitoring/dashboard.json");
const DOCS: &str = include_str!("../../../../docs/metrics.md");

/// Test data: a status with every metric, on a DRBD mirror whose name needs escaping.
fn status() -> Status {
    let mut subject = Subject::new(Kind::Mirror, "a\"b\\c\nd", "");
    metric::ALL.iter().for_each(|metric| subject.measure(metric, u64::MAX));
    subject.raise(&condition::MIRROR_SPLIT_BRAIN, "");
    let (host, time, daemons) = Default::default();
    Status { schema_version: 1, host, time, severity: Severity::Critical, subjects: vec![subject], daemons }
}

#[test]
fn openmetrics_names_a_counter_family_without_total() {
    let text = render(&status(), Format::Openmetrics);
    let expected = r#"
# TYPE lockstep_mirror_sent_bytes counter
# UNIT lockstep_mirror_sent_bytes bytes
lockstep_mirror_sent_bytes_total{mirror="a\"b\\c\nd"} 18446744073709551615
"#;
    assert!(
        text.contains(expected) && text.contains("\nlockstep_severity 4\n") && text.ends_with("\n# EOF\n"),
        "{text}"
    );
}

#[test]
fn times_are_exported_in_seconds() {
    let mut status = status();
    status.subjects[0].samples.clear();
    status.subjects[0].measure(&metric::MIRROR_REQUEST_MICROSECONDS, 1_500_002_u64);
    let text = render(&status, Format::Openmetrics);
    assert!(
        text.contains("# UNIT lockstep_mirror_request_seconds seconds\n") && text.contains("} 1.500002\n"),
        "{text}"
    );
}

/// Converts the queries of the shipped dashboard into Prometheus recording rules, so that promtool can check
/// them.
fn dashboard_rules() -> String {
    let dashboard: Value = DASHBOARD.replace("$__rate_interval", "1m").parse().unwrap();
    let targets =
        dashboard["panels"].as_array().unwrap().iter().filter_map(|panel| panel["targets"].as_array());
    let rule =
        |(number, target): (usize, &Value)| json!({"record": format!("q{number}"), "expr": target["expr"]});
    let rules: Vec<_> = targets.flatten().enumerate().map(rule).collect();
    assert_eq!(rules.len(), DASHBOARD.matches("\"expr\"").count());
    json!({"groups": [{"name": "dashboard", "rules": rules}]}).to_string()
}

#[test]
fn promtool_accepts_everything() {
    if Command::new("promtool").arg("--version").output().is_err() {
        eprintln!("skip promtool_accepts_everything: no promtool");
        return;
    }
    for (arguments, input) in [
        ("check metrics", render(&status(), Format::Prometheus)),
        ("check config prometheus.yml", String::new()),
        ("check rules --lint-fatal alerts.yml /dev/stdin", dashboard_rules()),
        ("test rules alerts.test.yml", String::new()),
    ] {
        let mut stdin = tempfile::tempfile().unwrap();
        stdin.write_all(input.as_bytes()).and_then(|()| stdin.rewind()).unwrap();
        let status = Command::new("promtool")
            .args(arguments.split(' '))
            .current_dir("../../../monitoring")
            .stdin(stdin)
            .status();
        assert!(status.unwrap().success(), "promtool {arguments}");
    }
}

/// Compares docs/metric-names.md with the metric definitions. The lab test `lab_monitoring` checks
/// that real daemons export every metric on that page.
#[test]
fn the_documented_metrics_are_the_defined_ones() {
    let row = |family| {
        let (name, kind) = sample_name_and_type(family);
        format!("| `{name}` | {kind} | {} |\n", family.help)
    };
    let table: String = families().map(row).collect();
    let page = format!(
        "# Metric names\n\n<!-- Generated from the definitions of the metrics. -->\n\n\
         A daemon's [metrics](metrics.md) are labelled with their subject, as in `mirror=\"r0/0\"` or `volume=\"www\"`.\n\
         `lockstep status --json` has only whole numbers, so it gives total times in microseconds, and names them accordingly.\n\n\
         | Metric | Type | Meaning |\n|---|---|---|\n{table}"
    );
    let path = concat!(env!("CARGO_MANIFEST_DIR"), "/../../../docs/metric-names.md");
    if std::env::var_os("UPDATE_GOLDENS").is_some() {
        std::fs::write(path, &page).unwrap();
    }
    let is_current = std::fs::read_to_string(path).is_ok_and(|found| found == page);
    assert!(is_current, "run `UPDATE_GOLDENS=1 cargo test -p metrics`");
}

#[test]
fn only_defined_metrics_and_conditions_are_used() {
    let words = [ALERTS, DASHBOARD, DOCS]
        .into_iter()
        .flat_map(|text| text.split(|c: char| c != '_' && !c.is_alphanumeric()));
    for name in words.filter(|word| word.starts_with("lockstep_")) {
        assert!(families().any(|family| sample_name_and_type(family).0 == name), "{name}");
    }
    for matcher in ALERTS.split("{code").skip(1) {
        for code in matcher.split('"').nth(1).unwrap().split('|') {
            assert!(condition::ALL.iter().any(|known| known.code == code), "{code}");
        }
    }
}

#[test]
fn every_alert_is_tested_and_documented() {
    let tests = include_str!("../../../../monitoring/alerts.test.yml");
    for (_, alert) in ALERTS.lines().filter_map(|line| line.split_once("- alert: ")) {
        assert!(tests.contains(alert) && DOCS.contains(alert), "{alert}");
    }
}
