//! The generated documents, and a daemon with its reader in one process.

use std::collections::BTreeMap;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use schemars::generate::SchemaSettings;

use crate::condition::{self, VOLUME_BRICK_DOWN, VOLUME_UNAVAILABLE};
use crate::journal::EVENTS_MAX;
use crate::{Endpoint, Event, EventType, Kind, Program, Severity, Status, Subject, metric};

#[track_caller]
fn assert_current(name: &str, text: &str) {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../../docs").join(name);
    if std::env::var_os("UPDATE_GOLDENS").is_some() {
        std::fs::write(&path, text).unwrap();
    }
    let is_current = std::fs::read_to_string(path).is_ok_and(|found| found == text);
    assert!(is_current, "docs/{name} is out of date: run `UPDATE_GOLDENS=1 cargo test -p observe`");
}

fn schema<T: schemars::JsonSchema>() -> String {
    let schema = SchemaSettings::draft2020_12().for_serialize().into_generator().into_root_schema_for::<T>();
    let mut value = schema.to_value();
    value.sort_all_objects();
    format!("{value:#}\n")
}

#[test]
fn the_json_schemas_are_current() {
    assert_current("status.schema.json", &schema::<Status>());
    assert_current("event.schema.json", &schema::<Event>());
}

#[test]
fn the_page_of_conditions_is_current() {
    let mut page = "# Conditions\n\n<!-- Generated from crates/platform/observe/src/condition.rs. -->\n\n\
        Every problem that [`lockstep status`](status.md) and [`lockstep events`](events.md) report has one of these codes.\n\
        `lockstep status --explain CODE` prints the same text. In a real report the names in capitals are filled in,\n\
        except for FILE, which is your choice.\n".to_owned();
    for code in condition::ALL {
        let severity = code.severity;
        let action = code.general_action();
        page +=
            &format!("\n## {}\n\n*{severity}.* {}\n\n**What to do:** {action}\n", code.code, code.meaning);
    }
    assert_current("conditions.md", &page);
}

#[test]
fn reports_of_one_subject_merge_without_duplicates_and_worst_first() {
    let [mut first, mut second] = ["", "Started"].map(|state| Subject::new(Kind::Volume, "www", state));
    for part in [&mut first, &mut second] {
        part.raise_for(&VOLUME_BRICK_DOWN, "a:/b", "down");
        part.measure(&metric::VOLUME_STARTED, true);
    }
    second.raise(&VOLUME_UNAVAILABLE, "no brick");
    let [merged] = &Subject::merged(vec![first, second])[..] else { panic!("one volume") };
    assert_eq!((&*merged.state, merged.severity, merged.samples.len()), ("Started", Severity::Critical, 1));
    let codes = Vec::from_iter(merged.conditions.iter().map(|condition| &condition.code));
    assert_eq!(codes, ["volume-unavailable", "volume-brick-down"]);
}

#[test]
fn a_reader_is_told_of_lost_events_and_is_served_while_reports_hang() {
    const IS_CHILD: &str = "OBSERVE_TEST_CHILD";
    if std::env::var_os(IS_CHILD).is_none() {
        // The daemon's end is global to a process, and finds its directory in the environment.
        let run = tempfile::tempdir().unwrap();
        let mut child = Command::new(std::env::current_exe().unwrap());
        child.arg(std::thread::current().name().unwrap()).env(IS_CHILD, "1").env("LOCKSTEP_RUN", run.path());
        return assert!(child.status().unwrap().success() && run.path().join("observe").exists());
    }
    let registration = crate::serve(Program::GlusterMount, &"/long".repeat(99), || {
        loop {
            std::thread::park();
        }
    });
    let endpoint = Endpoint::list().unwrap().remove(0);
    // More than the socket has connections.
    for _ in 0..128 {
        assert!(endpoint.report(Duration::from_millis(20)).is_err());
    }
    for state in 0..EVENTS_MAX + 9 {
        // The second one changes nothing, and is no event.
        (0..2).for_each(|_| crate::publish(Subject::new(Kind::Volume, "www", state.to_string())));
    }
    let events = crate::resume(BTreeMap::new()).unwrap();
    let next = || events.recv_timeout(Duration::from_secs(30)).unwrap();
    assert_eq!(next().message, "10 events were lost");
    (9..EVENTS_MAX + 9).for_each(|state| assert_eq!(next().message, state.to_string()));
    crate::publish_all(Kind::Volume, Vec::new());
    assert_eq!(next().event, EventType::Removed);
    drop(registration);
    assert_eq!(next().event, EventType::DaemonStopped);
    assert!(Endpoint::list().unwrap().is_empty());
}
