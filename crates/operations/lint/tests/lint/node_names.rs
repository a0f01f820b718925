//! DRBD hosts whose names are not those of the cluster's nodes.

use lint::{Code, Severity};

use crate::scratch::{Scratch, assert_clean};

const LINBITS_HANDLER: &str = "/usr/lib/drbd/crm-fence-peer.sh";
const OWN_HANDLER: &str = "/usr/bin/lockstep cluster fence-peer";

/// The node bob is the host srv2.
fn renamed(handler: &str) -> Scratch {
    let root = Scratch::of("pair");
    root.replace("global_common.conf", LINBITS_HANDLER, handler);
    root.replace("r0.res", "on bob", "on srv2");
    root
}

#[track_caller]
fn assert_cannot_fail_over(root: &Scratch, section: &str, advice: &str) {
    let finding = root.expect(Code::DrbdPeerUnknownToCluster, section);
    assert_eq!(finding.severity, Severity::Error);
    assert!(finding.mend.contains(advice), "{finding:#?}");
}

#[test]
fn a_node_attribute_tells_either_handler_which_host_a_node_is() {
    for handler in [OWN_HANDLER, LINBITS_HANDLER] {
        let root = renamed(handler);
        assert_cannot_fail_over(&root, "on srv2", "--name drbd-host --update srv2`");
        root.replace("crm.conf", "node 2: bob", "node 2: bob attributes drbd-host=srv2");
        assert_clean(&root.lint());
        root.replace("r0.res", "on srv2", "on bob");
        assert_cannot_fail_over(&root, "on bob", "--update bob`");
    }
}

#[test]
fn only_locksteps_handler_finds_a_host_by_its_cluster_link() {
    for (handler, is_found) in [(OWN_HANDLER, true), (LINBITS_HANDLER, false)] {
        let root = renamed(handler);
        root.replace("r0.res", "10.0.1.", "10.0.0.");
        assert_eq!(root.find(Code::DrbdPeerUnknownToCluster).is_none(), is_found, "{handler}");
    }
}

#[test]
fn a_script_with_its_own_attribute_gets_a_warning() {
    let root = renamed(&format!("{LINBITS_HANDLER} --fencing-attribute site"));
    assert_eq!(root.expect(Code::DrbdHostNotInCluster, "on srv2").severity, Severity::Warning);
}

#[test]
fn locksteps_agent_must_have_recorded_the_host_once_the_cluster_has_it() {
    let mut root = renamed(OWN_HANDLER);
    root.replace("crm.conf", "ocf:linbit:drbd", "ocf:lockstep:drbd");
    assert_clean(&root.lint());

    std::fs::remove_file(root.file("crm.conf")).unwrap();
    root.write(
        "var/lib/pacemaker/cib/cib.xml",
        r#"<cib><configuration><nodes><node id="1" uname="alice"/><node id="2" uname="bob">
           <instance_attributes id="n"><nvpair id="h" name="site" value="srv2"/></instance_attributes></node></nodes>
           <resources><master id="disks"><primitive id="disk" class="ocf" provider="lockstep" type="drbd">
           <instance_attributes id="p"><nvpair id="r" name="drbd_resource" value="r0"/></instance_attributes>
           </primitive></master></resources></configuration></cib>"#,
    );
    assert_cannot_fail_over(&root, "on srv2", "--update srv2`");
    root.replace("cib.xml", r#"name="site""#, r#"name="drbd-host""#);
    assert!(root.find(Code::DrbdPeerUnknownToCluster).is_none());
}

#[test]
fn crossed_names_need_the_attribute() {
    let root = renamed(OWN_HANDLER);
    root.replace("r0.res", "on alice", "on bob");
    root.replace("r0.res", "on srv2", "on alice");
    root.replace("hostname", "alice", "bob");
    assert_cannot_fail_over(&root, "on alice", "--update alice`");
    root.replace("crm.conf", "node 1: alice", "node 1: alice attributes drbd-host=bob");
    root.replace("crm.conf", "node 2: bob", "node 2: bob attributes drbd-host=alice");
    assert!(root.find(Code::DrbdPeerUnknownToCluster).is_none());
}

#[test]
fn two_nodes_must_not_be_the_same_host() {
    let root = renamed(OWN_HANDLER);
    root.replace(
        "corosync.conf",
        "nodelist {",
        "nodelist {\nnode {\nname: srv2\nnodeid: 3\nring0_addr: 10.0.0.3\n}",
    );
    root.replace("crm.conf", "node 2: bob", "node 2: bob attributes drbd-host=srv2");
    assert_cannot_fail_over(&root, "on srv2", "for each");
}

#[test]
fn a_floating_address_needs_an_attribute() {
    let root = renamed(OWN_HANDLER);
    root.replace("r0.res", "on alice { address 10.0.1.1:7788; }", "floating 10.0.1.1:7788;");
    root.replace("r0.res", "on srv2 { address 10.0.1.2:7788; }", "floating 10.0.1.2:7788;");
    root.replace("crm.conf", "node 1: alice", "node 1: alice attributes drbd-address-r0=10.0.1.1");
    assert_cannot_fail_over(&root, "10.0.1.2", "--name drbd-address-r0 --update 10.0.1.2`");
}
