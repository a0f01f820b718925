//! `shutdown-lock` and its limit.

use crate::cluster::{Cluster, NOW_S, label, summary};

#[test]
fn only_plain_resources_wait_for_a_node_that_shuts_down() {
    let resources =
        "primitive a Dummy; primitive b Dummy; group g a b; primitive c Dummy; clone cs c meta clone-max=1";
    let decide = |is_on: bool| {
        let cluster =
            Cluster::new(&format!("{resources}; property shutdown-lock={is_on}"), "a b c shutdown=9 |");
        summary(&cluster.schedule())
    };
    assert!(decide(false).contains("Move a n1 -> n2; Move b n1 -> n2; Move c n1 -> n2"), "{}", decide(false));
    assert!(decide(true).contains("Stop a n1; Stop b n1; Move c n1 -> n2"), "{}", decide(true));
}

#[test]
fn a_lock_holds_until_its_limit_or_a_start() {
    for (limit_s, status, actions, recheck_s) in [
        (0, "standby=on |", "", None),
        (10, "standby=on |", "", Some(NOW_S + 1)),
        (9, "standby=on |", "a start n2; a unlock n1", None),
        (0, "|", "a start n1", None),
        (0, "standby=on | a", "a unlock n1", None),
    ] {
        let text = format!(
            "primitive a Dummy; location l a 5: n2; property shutdown-lock=true shutdown-lock-limit={limit_s}"
        );
        let mut cluster = Cluster::new(&text, status);
        cluster.status.nodes[0].resources[0].locked_since_s = Some(NOW_S - 10);
        let transition = cluster.schedule();
        let mut labels: Vec<String> =
            transition.actions.iter().filter_map(|action| label(&action.kind)).collect();
        labels.sort();
        assert_eq!((&*labels.join("; "), transition.recheck_s), (actions, recheck_s), "{limit_s} {status}");
    }
}
