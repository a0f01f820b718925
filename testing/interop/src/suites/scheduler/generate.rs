//! From a seed to a CIB with a status.

use cluster_cib::Element;

use super::cluster::{Cluster, NOW_S};
use super::events::{self, ONLINE};
use super::simulators::Simulators;
use super::{additions, placement};

/// The cluster begins empty, with its resources on random nodes, or as Pacemaker has started it. Then up to three
/// events happen. In some clusters Pacemaker reacts to them, and more events follow. Pacemaker 3 gets CIBs of its own
/// version, of which half are about placement alone, and a quarter about what is new since 2.1.5.
pub fn generate(seed: u64, simulators: &Simulators) -> anyhow::Result<Element> {
    let mut cluster = Cluster::new(seed);
    let mut kinds = events::EVENTS.to_vec();
    let is_pacemaker_3 = simulators.judge().is_pacemaker_3();
    if is_pacemaker_3 {
        cluster.cib.set("crm_feature_set", "3.20.0");
        cluster.cib.set("validate-with", "pacemaker-4.0");
        if seed % 4 == 2 {
            kinds = additions::EVENTS.to_vec();
        }
    }
    if is_pacemaker_3 && seed % 2 == 1 {
        cluster.configure_for_placement();
        kinds = placement::EVENTS.to_vec();
    } else {
        configure(&mut cluster);
    }
    for node in cluster.nodes.clone() {
        cluster.set_membership(&node, ONLINE);
        cluster.set_promotion_scores(&node);
        if cluster.random.chance(60) {
            let connectivity = cluster.random.pick(&["0", "1000", "1000"]);
            cluster.set_transient(&node, "pingd", connectivity);
        }
    }
    if cluster.random.chance(15) {
        cluster.take_node_down();
    }
    let mut events = cluster.random.between(0, 3);
    match cluster.random.between(0, 9) {
        0 => {}
        1..=4 => cluster.place_at_random(),
        _ => {
            run_transition(&mut cluster, simulators)?;
            events = events.max(1);
        }
    }
    (0..events).for_each(|_| cluster.disturb(&kinds));
    if cluster.random.chance(20) {
        run_transition(&mut cluster, simulators)?;
        (0..cluster.random.between(1, 2)).for_each(|_| cluster.disturb(&kinds));
    }
    drop_empty_lists(&mut cluster.cib);
    Ok(cluster.cib)
}

fn configure(cluster: &mut Cluster) {
    cluster.add_devices();
    let count = cluster.random.between(1, 6);
    (0..count).for_each(|_| cluster.add_resource());
    if cluster.option("symmetric-cluster").is_some() {
        cluster.opt_in();
    }
    (0..cluster.random.between(0, count + 1)).for_each(|_| cluster.add_constraint());
}

/// If Pacemaker cannot complete its transition, the cluster stays as it is.
fn run_transition(cluster: &mut Cluster, simulators: &Simulators) -> anyhow::Result<()> {
    if let Some(mut status) = simulators.status_after_transition(&cluster.cib)? {
        fix_times(&mut status);
        *cluster.cib.child_mut("status") = status;
    }
    Ok(())
}

/// `crm_simulate` stamps its results with the real time, but a seed must always give the same CIB.
fn fix_times(element: &mut Element) {
    for (name, value) in &mut element.attributes {
        if ["last-rc-change", "last-run"].contains(&name.as_str())
            && value.parse().is_ok_and(|at_s: i64| at_s > NOW_S)
        {
            *value = (NOW_S - 10).to_string();
        }
    }
    element.children.iter_mut().for_each(fix_times);
}

fn drop_empty_lists(element: &mut Element) {
    const LISTS: &[&str] = &[
        "instance_attributes",
        "meta_attributes",
        "utilization",
        "operations",
        "rsc_defaults",
        "op_defaults",
        "tags",
    ];
    element.children.iter_mut().for_each(drop_empty_lists);
    element.children.retain(|child| !child.children.is_empty() || !LISTS.contains(&child.name.as_str()));
}
