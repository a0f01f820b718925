//! The cluster properties that the controller and the executors act on.

use crate::harness::{Cluster, at};

const TWO: &str =
    "primitive x ocf:test:vm meta allow-migrate=true\nprimitive y ocf:test:vm meta allow-migrate=true";

#[test]
fn the_batch_limit_bounds_the_actions_in_progress() {
    let rounds = |limit: u32| Cluster::new(&format!("{TWO}\nproperty batch-limit={limit}")).settle().len();
    assert_eq!([rounds(0), rounds(1)], [1, 2]);
}

#[test]
fn the_migration_limit_bounds_the_migrations_in_progress() {
    for (limit, expected) in [(-1, 2), (1, 1)] {
        let on =
            |node: &str| format!("{TWO}\nlocation l {{ x y }} inf: {node}\nproperty migration-limit={limit}");
        let mut cluster = Cluster::new(&on("a"));
        cluster.settle();
        cluster.configure(&on("b"));
        assert_eq!(cluster.settle()[0].matches("migrate_to").count(), expected);
    }
}

#[test]
fn an_idle_controller_schedules_again_after_the_recheck_interval() {
    for (interval, due_s) in [("0", None), ("2min", Some(120))] {
        let mut cluster = Cluster::new(&format!("{TWO}\nproperty cluster-recheck-interval={interval}"));
        cluster.settle();
        assert_eq!(cluster.controller.deadline(), due_s.map(|due_s| at(due_s).monotonic));
    }
}

#[test]
fn a_failed_start_is_repeated_on_its_node_unless_it_is_fatal() {
    for (is_fatal, node) in [(true, "b"), (false, "a")] {
        let text =
            format!("primitive x ocf:test:a\nlocation l x 5: a\nproperty start-failure-is-fatal={is_fatal}");
        let mut cluster = Cluster::new(&text);
        cluster.settle_except("start x on a");
        cluster.finish("start x on a", Some(1));
        assert_eq!(cluster.settle(), ["stop x on a", &format!("start x on {node}")]);
    }
}
