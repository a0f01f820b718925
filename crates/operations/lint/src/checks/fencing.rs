//! Checks that two nodes that have lost contact cannot both write.

use cluster_model::{CloneSet, Takeover};
use os::host::is_same_host;

use crate::model::cib::{Cib, Primitive};
use crate::model::drbd::Resource;
use crate::model::network::is_address;
use crate::model::{System, Value};
use crate::text::list;
use crate::{Code, Report};

/// Fence agents for tests, which cannot power off a node that does not respond.
const TEST_AGENTS: &[&str] = &["null", "fence_dummy", "fence_null", "ssh", "external/ssh"];

pub fn check(system: &System, report: &mut Report) {
    let gap = node_fencing(system, report);
    let policy = system.cib.as_ref().and_then(|cib| cib.property("no-quorum-policy"));
    let ignored = policy.filter(|policy| policy.text == "ignore");
    if let Some(policy) = ignored {
        quorum_ignored(policy, gap.is_some(), system, report);
    }
    let mut causes: Vec<_> = gap.into_iter().collect();
    if !causes.is_empty() && ignored.is_some() {
        causes.push("no-quorum-policy=ignore lets each node go on alone".into());
    }
    for resource in system.drbd.iter().filter(|resource| resource.is_complete && !resource.has_quorum()) {
        resource_fencing(resource, &causes, system, report);
    }
}

/// Reports faults in node fencing. If the cluster certainly has no working fencing, returns the reason.
fn node_fencing(system: &System, report: &mut Report) -> Option<String> {
    let Some(cib) = &system.cib else { return cman_fencing(system, report) };
    let devices = cib.primitives.iter().filter(|own| own.class == "stonith" && own.agent != "fence_watchdog");
    let (fake, real): (Vec<_>, Vec<_>) = devices.partition(|device| TEST_AGENTS.contains(&&*device.agent));
    for device in &fake {
        let reason = format!(
            "{} uses stonith:{}, a test agent that cannot fence an unreachable node, so that node goes on writing",
            device.id, device.agent
        );
        report.add(Code::FencingTestAgent, &device.at, reason);
    }
    // The write lease protects DRBD even where other resources need a fence device.
    let has_lease = has_lease(system);
    let unleased = if has_lease { unleased(cib, system) } else { Vec::new() };
    let has_substitute = has_substitute(system) || has_lease && unleased.is_empty();
    let exposed = format!("the write lease does not cover {}", list(unleased.iter().copied()));
    let disabled =
        cib.property("stonith-enabled").or(cib.property("fencing-enabled")).filter(|value| !value.is_on());
    if let Some(disabled) = disabled {
        let mut reason: String =
            "fencing is disabled: the cluster takes over from a node that may still be writing".into();
        if !unleased.is_empty() {
            reason = format!("{reason}, and {exposed}");
        }
        report.add(Code::FencingDisabled, &disabled.at, reason).note_if(has_substitute);
        return (!has_substitute && !has_lease).then(|| "stonith-enabled is false".into());
    }
    if let Some(device) = fake.first() {
        return Some(format!("stonith:{} fences nothing", device.agent));
    }
    let has_watchdog = super::sbd::watchdog_timeout(system).is_some();
    if has_substitute || has_watchdog || cib.is_partial || system.is_excerpt {
        return None;
    }
    if !real.is_empty() {
        coverage(cib, &real, system, report);
        return None;
    }
    if let Some(first) = cib.primitives.iter().find(|primitive| unleased.contains(&&*primitive.id)) {
        let reason = format!(
            "there is no fence device, and {exposed}: a failover waits for `lockstep cluster confirm-off`"
        );
        report.add(Code::FencingMissing, &first.at, reason);
        return None;
    }
    let reason =
        "there is no fence device, so Pacemaker will not start resources or recover from the loss of a node";
    report.add(Code::FencingMissing, &cib.primitives.first()?.at, reason);
    Some("there is no fence device".into())
}

/// Whether Lockstep's write lease (a node's time-limited permission to write) protects against a lost node.
/// That takes Lockstep's cluster daemon and at least three votes.
fn has_lease(system: &System) -> bool {
    system.uses_lockstep() && system.cluster().is_some_and(|cluster| cluster.votes() > 2)
}

/// The cluster resources that cannot fail over without fencing, because Lockstep's write lease does not cover
/// their writes. Clones that run on every node are left out, as they never fail over.
fn unleased<'a>(cib: &'a Cib, system: &System) -> Vec<&'a str> {
    let Some(configuration) = &cib.configuration else { return Vec::new() };
    let needing_fencing = Takeover::new(configuration).needing_fencing();
    let nodes = system.node_names().len();
    let is_everywhere = |clone: &CloneSet| {
        !clone.is_promotable && !clone.is_unique && clone.max.is_none_or(|max| max >= nodes)
    };
    let moving =
        configuration.resources.iter().filter(|resource| !resource.as_clone().is_some_and(is_everywhere));
    let ids = moving.flat_map(|resource| resource.primitives()).map(|primitive| primitive.id.as_str());
    ids.filter(|id| needing_fencing.contains(id)).collect()
}

/// Whether the cluster is safe without Pacemaker's fence devices: it has only one node, or Lockstep can use
/// the fence agents in cluster.conf, or every DRBD resource uses quorum and the DLM is not used.
fn has_substitute(system: &System) -> bool {
    let mut agents = system.cman.iter().flat_map(|cman| &cman.nodes).flat_map(|node| &node.fence_agents);
    system.node_names().len() == 1
        || system.uses_lockstep() && agents.any(|agent| agent != "fence_pcmk")
        || !system.drbd.is_empty() && system.drbd.iter().all(Resource::has_quorum) && !system.uses_dlm()
}

fn cman_fencing(system: &System, report: &mut Report) -> Option<String> {
    let nodes = &system.cman.as_ref().filter(|_| system.uses_cman())?.nodes;
    let node = nodes.iter().find(|node| node.fence_agents.is_empty() && nodes.len() > 1)?;
    let cause = format!("node {} has no fence device", node.name);
    report
        .add(
            Code::FencingMissing,
            &node.at,
            format!("{cause}: if it dies, locks and GFS2 hang until an operator steps in"),
        )
        .mend("give every <clusternode> a <fence> method with a device");
    Some(cause)
}

fn coverage(cib: &Cib, devices: &[&Primitive], system: &System, report: &mut Report) {
    let covers = |device: &&Primitive, node: &str| {
        // Without a list, Pacemaker asks the device.
        let Some(list) = device.parameter("pcmk_host_list").or(device.parameter("hostlist")) else {
            return true;
        };
        let lists = [list].into_iter().chain(device.parameter("pcmk_host_map"));
        lists.flat_map(|list| list.split([' ', ',', ';', ':', '='])).any(|name| is_same_host(name, node))
    };
    let own: Vec<_> = cib.nodes.iter().map(|node| node.text.as_str()).collect();
    for node in if own.is_empty() { system.node_names() } else { own } {
        if !is_address(node) && !devices.iter().any(|device| covers(device, node)) {
            let reason = format!("no fence device lists {node}: if it dies, nothing takes over from it");
            report
                .add(Code::FencingMissing, &devices[0].at, reason)
                .mend(format!("add a device for {node}, or add it to pcmk_host_list"));
        }
    }
}

/// Reports `no-quorum-policy=ignore`, except for two nodes with working fencing: before corosync 2 they
/// needed it.
fn quorum_ignored(policy: &Value, lacks_fencing: bool, system: &System, report: &mut Report) {
    let effect = match system.node_names().len() {
        _ if lacks_fencing => {
            "nothing fences it, so after a network failure both sides run the same resources"
        }
        3.. => "can fence the majority",
        _ => return,
    };
    let reason = format!("no-quorum-policy=ignore: a node that is cut off keeps running, and {effect}");
    report.add(Code::QuorumIgnored, &policy.at, reason);
}

/// Reports the ways in which a DRBD resource can get into a split brain. `of_cluster` lists the reasons why
/// the cluster manager would not stop a lost node.
fn resource_fencing(resource: &Resource, of_cluster: &[String], system: &System, report: &mut Report) {
    let name = &resource.name;
    let policy = resource.fencing();
    let mut gap = policy.is_none().then_some("DRBD has no fencing policy");
    if let Some(policy) = policy
        && resource.get("fence-peer").is_none()
    {
        let reason =
            format!("{name} has `fencing {}` but no fence-peer handler to carry it out", policy.text);
        report.add(Code::DrbdFenceHandlerMissing, &policy.at, reason);
        gap = Some("DRBD has no fence-peer handler");
    }
    let is_managed = system.cib.as_ref().is_some_and(|cib| cib.manager_of(name).is_some());
    let (at, writers) = match resource.dual_primary() {
        Some(allowed) => {
            if policy.is_none_or(|policy| policy.text != "resource-and-stonith") {
                let reason = format!(
                    "{name} allows two primaries without `fencing resource-and-stonith`: when the link fails, both go on \
                     writing and their data diverges"
                );
                report.add(Code::DrbdDualPrimaryNoFencing, &allowed.at, reason);
                gap = gap.or(Some("`fencing resource-only` does not suspend writes"));
            }
            (&allowed.at, "both nodes may be primary")
        }
        None if is_managed => (&resource.at, "the cluster promotes it automatically"),
        None => return,
    };
    let causes: Vec<_> = gap.into_iter().chain(of_cluster.iter().map(String::as_str)).collect();
    let Some((last, others)) = causes.split_last() else { return };
    let causes = [&[writers], others].concat().join(", ");
    let mut reason = format!("{name}: this pair can split brain, because {causes}, and {last}");
    if resource.get("after-sb-1pri").is_some_and(|policy| policy.text == "discard-secondary") {
        reason +=
            "; `after-sb-1pri discard-secondary` then silently drops the writes of a node that has restarted";
    }
    report.add(Code::SplitBrain, at, reason);
}
