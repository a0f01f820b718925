//! Classifies every element and attribute of cman's cluster.conf as implemented, without effect, or
//! unsupported.

use conf::Span;
use roxmltree::Node as Element;
use support::{Risk, Unsupported};

use crate::table::{self, ANY, Finding, Keys, implemented, no_effect, unsupported};

const UNICAST: &str = "heartbeats go by unicast UDP to the nodes' names";
const CMAN: &str = "it tunes a daemon of cman's that Lockstep replaces";
const LOCKS: &str = "it tunes the kernel's lock manager or its daemons";
const RGMANAGER: &str = "rgmanager's services are not run; define them with crm";

/// The support table for cluster.conf. A section is an element, and its keys are the attributes.
#[rustfmt::skip]
pub const CMAN_KEYS: &[Keys] = &[
    implemented("cluster", "name", "The cluster's name"),
    no_effect("cluster", "config_version alias", "nodes whose membership settings differ refuse each other"),
    implemented("cluster.clusternodes.clusternode", "name nodeid votes", "A node's name and address, its id, and its votes (default 1)"),
    no_effect("cluster.clusternodes.clusternode", "weight", LOCKS),
    implemented("cluster.clusternodes.clusternode.altname", "name", "The node's address on a second link"),
    no_effect("cluster.clusternodes.clusternode.altname", "port mcast ttl", UNICAST),
    no_effect("cluster.clusternodes.clusternode.multicast", ANY, UNICAST),
    implemented("cluster.clusternodes.clusternode.fence.method", "name", "One way to fence the node; methods are tried in order"),
    implemented("cluster.clusternodes.clusternode.fence.method.device", ANY, "A fence device and this node's options; all devices of a method must succeed"),
    unsupported("cluster.clusternodes.clusternode.unfence.device", ANY, &[], "a fenced node's access to storage is not restored when it returns"),
    implemented("cluster.fencedevices.fencedevice", ANY, "A fence device's name, agent and options"),
    implemented("cluster.cman", "keyfile", "Turns authentication on, with this key"),
    implemented("cluster.cman", "expected_votes port", "Accepted if corosync.conf and the node list give the same result"),
    no_effect("cluster.cman", "two_node", "one of two nodes always goes on once the other is fenced"),
    unsupported("cluster.cman", "transport", &["udp", "udpb", "udpu"], UNICAST),
    no_effect("cluster.cman", "broadcast cluster_id hash_cluster_id", UNICAST),
    no_effect("cluster.cman", "quorum_dev_poll shutdown_timeout ccsd_poll debug_mask upgrading disallowed disable_openais", CMAN),
    no_effect("cluster.cman", "nodename", "a node finds itself by its addresses"),
    no_effect("cluster.cman.multicast", ANY, UNICAST),
    no_effect("cluster.cman.altmulticast", ANY, UNICAST),
    implemented("cluster.totem", "secauth", "`on` turns authentication on"),
    implemented("cluster.totem", "keyfile", "Turns authentication on, with this key"),
    no_effect("cluster.totem", ANY, "it tunes Corosync's protocol; Lockstep's timeouts come from corosync.conf"),
    unsupported("cluster.quorumd", ANY, &[], "cman's quorum disk gives no votes; configure a witness in corosync.conf"),
    unsupported("cluster.fence_daemon", "post_fail_delay", &["0"], "a lost node is fenced without delay"),
    no_effect("cluster.fence_daemon", "post_join_delay clean_start override_path override_time skip_undefined", CMAN),
    unsupported("cluster.fence_xvmd", ANY, &[], "fence_xvmd is not started"),
    no_effect("cluster.dlm", ANY, LOCKS),
    no_effect("cluster.gfs_controld", ANY, LOCKS),
    no_effect("cluster.group", ANY, CMAN),
    no_effect("cluster.logging", ANY, "the daemon logs to the journal, as configured for all of Lockstep"),
    no_effect("cluster.uidgid", ANY, "the groups lockstep-* give access to the daemon"),
    unsupported("cluster.clvmd", ANY, &[], "there is no clvmd"),
    unsupported("cluster.rm.service", ANY, &[], RGMANAGER),
    unsupported("cluster.rm.vm", ANY, &[], RGMANAGER),
    no_effect("cluster.rm", ANY, "it configures rgmanager, and starts nothing without a service"),
];

/// Checks the attributes of a cluster.conf element and its descendants, and appends the unsupported ones to
/// `findings`. `parent` is the path of the element's parent. cman validates the file, so a name that Lockstep
/// does not know is one that cman acts on. Findings omit the values, which can be passwords.
pub fn review(
    parent: &str,
    element: Element<'_, '_>,
    span: &impl Fn(Element<'_, '_>) -> Span,
    findings: &mut Vec<Finding>,
) {
    let tag = element.tag_name().name();
    let path = table::join(parent, tag);
    let unknown = |setting: String| {
        let reason = "Lockstep does not know it".to_owned();
        Finding { unsupported: Unsupported { setting, reason, risk: Risk::Degraded }, span: span(element) }
    };
    if let Some(keys) = table::covering(CMAN_KEYS, &path) {
        if let Some(finding) = keys.check(format!("<{tag}>"), "", span(element)) {
            return findings.push(finding);
        }
    } else if !table::subsections(CMAN_KEYS, parent).contains(&tag) {
        return findings.push(unknown(format!("<{tag}>")));
    }
    for attribute in element.attributes() {
        let setting = format!("{} of <{tag}>", attribute.name());
        findings.extend(match table::find(CMAN_KEYS, &path, attribute.name()) {
            Some(keys) => keys.check(setting, attribute.value(), span(element)),
            None => Some(unknown(setting)),
        });
    }
    // The table has no deeper rows, and the limit bounds the recursion.
    if path.matches('.').count() < DEPTH_MAX {
        element.children().filter(Element::is_element).for_each(|child| review(&path, child, span, findings));
    }
}

/// How many levels of XML elements below `<cluster>` are checked for unsupported settings.
const DEPTH_MAX: usize = 8;
