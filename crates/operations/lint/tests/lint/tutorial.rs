//! Each mistake of the 2013 tutorial is named at its line, and its fix removes the finding.

use lint::Code;

use crate::scratch::{Scratch, assert_clean};

/// Defines a test for each mistake in the tutorial fixtures. A row gives the test's name, the fixture, the
/// finding's code, text expected in the reported line and in the reason, and the edits that fix the mistake.
macro_rules! mistakes {
    ($($test:ident: $root:ident, $code:ident, $line:literal, $reason:literal $(, $file:literal: $old:literal => $new:literal)+;)*) => {
        $(#[test]
        fn $test() {
            let root = Scratch::of($root);
            let finding = root.expect(Code::$code, $line);
            assert!(finding.reason.contains($reason), "{finding:#?}");
            $(root.replace($file, $old, $new);)+
            assert!(root.find(Code::$code).is_none_or(|left| left.severity < finding.severity));
        })*

        /// A copy of the test fixture `name`, with all of its known configuration mistakes fixed.
        pub fn mended(name: &str) -> Scratch {
            let root = Scratch::of(name);
            $(if name == $root { $(root.replace($file, $old, $new);)+ })*
            root
        }
    };
}

pub const DRBD: &str = "tutorial-drbd";
const GLUSTER: &str = "tutorial-gluster";
const RUNBOOK: &str = "tutorial-runbook";

mistakes! {
    hosts_has_172_168: DRBD, HostsWrongAddress, "172.168.16.4 drbd0", "172.16.16.4",
        "hosts": "172.168." => "172.16.";
    global_common_lacks_conf: DRBD, DrbdFileNotIncluded, "common {", "global_common",
        "global_common": "common {\n    syncer { rate 30M; }\n}" => "",
        "global_common.conf": "syncer { }" => "syncer { rate 30M; }";
    cluster_conf_lacks_two_node: DRBD, TwoNodeMissing, "<cman/>", "loses quorum",
        "cluster.conf": "<cman" => r#"<cman two_node="1" expected_votes="1""#;
    stonith_is_null: DRBD, FencingTestAgent, "stonith:null", "st-null",
        "crm.conf": "stonith:null" => "stonith:fence_openstack";
    quorum_is_ignored: DRBD, QuorumIgnored, "no-quorum-policy", "nothing fences",
        "crm.conf": "ignore" => "freeze";
    dual_primary_lacks_fencing: DRBD, DrbdDualPrimaryNoFencing, "allow-two-primaries", "diverges",
        "r0.res": "net {" => "disk { fencing resource-and-stonith; } handlers { fence-peer crm-fence-peer.sh; } net {";
    cman_ignores_corosync_conf: DRBD, CorosyncConfIgnored, "totem", "token is 10000, not 3000",
        "cluster.conf": "</cluster>" => r#"<totem token="3000" consensus="3600"/></cluster>"#;
    secauth_is_off: DRBD, CorosyncUnauthenticated, "secauth: off", "forge",
        "corosync.conf": "secauth: off" => "secauth: on";
    timeout_exceeds_ping_int: DRBD, DrbdTimeoutOrder, "timeout 180", "3.9 s",
        "r0.res": "timeout 180" => "timeout 20";
    order_is_advisory: DRBD, CrmAdvisoryOrder, "ordDLMGFSD", "cgfsd from running without cdlm",
        "crm.conf": " 0: " => " Mandatory: ";
    cman_has_no_key: DRBD, CmanDefaultKey, "<cman/>", "name",
        "cluster.conf": "<cman" => r#"<cman keyfile="/etc/cluster/corosync.key""#;
    eth2_and_eth3_accept_everything: GLUSTER, FirewallOpenInterface, "-i eth2", "eth2",
        "iptables": "-i eth2" => "-i eth2 -p tcp --dport 24007:24020",
        "iptables": "-i eth3" => "-i eth3 -p tcp --dport 24007:24020";
    volume_attach_has_one_uuid_twice: RUNBOOK, AttachSameId, "/dev/xvdb", "f91ffd0e",
        "runbook.md": "f91ffd0e-5894-4ab6-a8e7-17c50c45ef54 /dev" => "cf5e1aae-3e96-4aa1-a69b-412c9339fac8 /dev";
    partition_of_1_gb_is_the_whole_disk: RUNBOOK, PartitionSizeMismatch, "+1GB", "100 GiB",
        "runbook.md": "209715199   104856576" => "1955172   976562";
    sync_takes_22_hours: RUNBOOK, SyncSlow, "oos:104832604", "22.5 h",
        "runbook.md": "oos:104832604" => "oos:955000";
    apt_get_install_is_doubled: RUNBOOK, InstallRepeated, "gfs2-utils", "twice",
        "runbook.md": "install apt-get install" => "install";
    storage_clients_becomes_gluster_clients: RUNBOOK, NetworkNameUnknown, "glusterClients", "storageClients",
        "runbook.md": "glusterClients" => "storageClients";
    three_servers_cannot_be_lost: RUNBOOK, RedundancyOverstated, "lose 3", "any one server",
        "runbook.md": "lose 3" => "lose any 1";
    megabytes_are_not_ten_megabits: RUNBOOK, ThroughputUnits, "60Mb/s", "6.15 MB/s is 49 Mb/s",
        "runbook.md": "60Mb/s" => "49 Mb/s";
    hosts_is_typed_with_172_168: RUNBOOK, HostsWrongAddress, "172.168.16.4", "172.16.16.0",
        "runbook.md": "172.168." => "172.16.";
    global_common_is_edited: RUNBOOK, DrbdFileNotIncluded, "Edit", "global_common",
        "runbook.md": "global_common" => "global_common.conf";
    rpm_comes_over_http: RUNBOOK, InstallUnverified, "rpm -Uvh", "HTTP",
        "runbook.md": "http:" => "https:";
    sleep_does_not_spread_servers: RUNBOOK, BootNoAntiAffinity, "nova boot", "hypervisor",
        "runbook.md": "--flavor 2" => "--flavor 2 --hint group=apart";
}

#[test]
fn all_mends_together_leave_only_notes() {
    for (name, status) in [(DRBD, 2), (GLUSTER, 1), (RUNBOOK, 2)] {
        assert_eq!(Scratch::of(name).lint().exit_status(), status, "{name}");
        assert_clean(&mended(name).lint());
    }
    assert_eq!(mended(DRBD).find(Code::SplitBrain), None);
}

#[test]
fn listings_in_a_document_are_checked_like_files() {
    let root = Scratch::of(DRBD);
    let mut document = Scratch::empty();
    let listing =
        |name| format!("Write {name}:\n\n```\n{}```\n\n", std::fs::read_to_string(root.file(name)).unwrap());
    document.write("guide.md", ["r0.res", "cluster.conf", "corosync.conf", "crm.conf"].map(listing).concat());
    document.expect(Code::DrbdDualPrimaryNoFencing, "allow-two-primaries");
    document.expect(Code::TwoNodeMissing, "<cman/>");
    document.expect(Code::CorosyncUnauthenticated, "secauth");
    document.expect(Code::QuorumIgnored, "no-quorum-policy");
}
