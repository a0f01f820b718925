//! For each cluster property that is classed as implemented, the test in which its value changes an outcome.

use std::collections::BTreeSet;
use std::path::Path;

use cluster_cib::table::{self, Row, Scope};
use support::Support;

use crate::cluster::Cluster;

const A: &str = "primitive a Dummy";
const FENCED: &str = "primitive a Dummy meta priority=5; primitive st stonith:fence_dummy";
const PROGRESSIVE: &str = "primitive a Dummy; property node-health-strategy=progressive";

/// A property's names, two of its values, and a configuration and a status for which they give different transitions.
#[rustfmt::skip]
const SCHEDULED: &[(&str, [&str; 2], &str, &str)] = &[
    ("maintenance-mode", ["false", "true"], A, "|"),
    ("symmetric-cluster", ["true", "false"], A, "|"),
    ("stop-all-resources", ["false", "true"], A, "a |"),
    ("no-quorum-policy", ["stop", "freeze"], A, "a | MINORITY"),
    ("enable-startup-probes", ["true", "false"], A, "a | NEW"),
    ("stop-orphan-resources stop-removed-resources", ["true", "false"], A, "a gone |"),
    ("stop-orphan-actions cancel-removed-actions", ["true", "false"], "primitive a Dummy op monitor interval=10 enabled=false", "a:start,monitor |"),
    ("placement-strategy", ["default", "utilization"], "primitive a Dummy utilization cpu=1", "|"),
    ("node-health-strategy", ["none", "migrate-on-red"], A, "a #health-disk=red |"),
    ("node-health-base", ["0", "-1"], PROGRESSIVE, "|"),
    ("node-health-green", ["0", "5"], PROGRESSIVE, "| #health-disk=green"),
    ("node-health-yellow", ["0", "-5"], PROGRESSIVE, "#health-disk=yellow |"),
    ("node-health-red", ["0", "-5"], PROGRESSIVE, "#health-disk=red |"),
    ("cluster-name", ["east", "west"], "primitive a Dummy; location l a rule -inf: #cluster-name eq west", "|"),
    ("stonith-enabled fencing-enabled", ["true", "false"], FENCED, "st | a LOST"),
    ("stonith-action fencing-action", ["reboot", "off"], FENCED, "st | a LOST"),
    ("priority-fencing-delay", ["0", "10s"], FENCED, "st | a LOST"),
    ("shutdown-lock", ["false", "true"], A, "a shutdown=9 |"),
    ("startup-fencing", ["true", "false"], FENCED, "st | UNSEEN"),
    ("stonith-watchdog-timeout fencing-watchdog-timeout", ["0", "10s"], "primitive a Dummy; property stonith-enabled=true", "| a LOST"),
];

const CONTROLLER: &str = "crates/cluster/controller/tests/controller/properties.rs";
const DAEMON: &str = "testing/lab/tests/lab_tests/cluster_properties.rs";
const LOCKS: &str = "crates/cluster/scheduler/tests/scheduler/shutdown_locks.rs";

/// Further properties, each with the file and the name of its test.
const TESTED_ELSEWHERE: &[(&str, &str, &str)] = &[
    ("start-failure-is-fatal", CONTROLLER, "a_failed_start_is_repeated_on_its_node_unless_it_is_fatal"),
    ("batch-limit", CONTROLLER, "the_batch_limit_bounds_the_actions_in_progress"),
    ("migration-limit", CONTROLLER, "the_migration_limit_bounds_the_migrations_in_progress"),
    ("cluster-recheck-interval", CONTROLLER, "an_idle_controller_schedules_again_after_the_recheck_interval"),
    ("shutdown-lock-limit", LOCKS, "a_lock_holds_until_its_limit_or_a_start"),
    ("stonith-timeout fencing-timeout", DAEMON, "a_fence_agent_gets_as_long_as_the_timeout_allows"),
    ("dc-deadtime", DAEMON, "an_unseen_node_is_fenced_after_the_dead_time"),
    ("accepts-data-loss", DAEMON, "two_primaries_without_fencing_need_the_acceptance_of_data_loss"),
];

#[test]
fn the_value_of_each_property_changes_the_transition() {
    for (names, values, configuration, status) in SCHEDULED {
        for name in names.split(' ') {
            let [one, other] = values.map(|value| {
                let text = format!("{configuration}; property {name}={value}");
                format!("{:?}", Cluster::new(&text, status).schedule().actions)
            });
            assert_ne!(one, other, "{name} changes nothing");
        }
    }
}

#[test]
fn every_implemented_property_has_a_row() {
    let workspace = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../..");
    for (names, file, test) in TESTED_ELSEWHERE {
        let text = std::fs::read_to_string(workspace.join(file)).unwrap();
        let (_, rest) =
            text.split_once(&format!("fn {test}()")).unwrap_or_else(|| panic!("{file} lacks {test}"));
        let body = rest.split("\n}\n").next().unwrap();
        assert!(names.split(' ').any(|name| body.contains(name)), "{test} does not set {names}");
    }
    let tested = SCHEDULED.iter().map(|row| row.0).chain(TESTED_ELSEWHERE.iter().map(|row| row.0));
    let implemented =
        table::rows().filter(|row| row.scope() == Scope::Property && row.support() == Support::Implemented);
    assert_eq!(
        BTreeSet::from_iter(tested.flat_map(|names| names.split(' '))),
        BTreeSet::from_iter(implemented.flat_map(Row::names))
    );
}
