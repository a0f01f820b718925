//! Each edit to a correct configuration causes one finding, which shows that undoing it is a working fix.

use lint::{Code, Severity};

use crate::scratch::Scratch;

/// Defines one test for each fixture with a correct configuration. Each row gives a file, an edit that breaks
/// it, and the severity, code and line text of the finding that lint must then report.
macro_rules! cases {
    ($($test:ident $root:literal { $($file:literal: $old:literal => $new:literal, $severity:ident $code:ident $line:literal;)* })*) => {
        $(#[test]
        fn $test() {
            let right = Scratch::of($root).lint().findings;
            $(
                assert!(right.iter().all(|finding| finding.code != Code::$code), "{right:#?}");
                let root = Scratch::of($root);
                root.replace($file, $old, $new);
                println!("{} => {}", $old, $new);
                assert_eq!(root.expect(Code::$code, $line).severity, Severity::$severity);
            )*
        })*
    };
}

cases! {
    drbd "pair" {
        "r0.res": "protocol C" => "protocol A", Error DrbdDualPrimaryProtocol "protocol A";
        "r0.res": "protocol C" => "protocl C", Error Invalid "protocl";
        "r0.res": "internal;" => "internal", Error Syntax "internal";
        "r0.res": "\"hunter2\"" => "x;hunter2", Error Invalid "shared-secret";
        "r0.res": "cram-hmac-alg sha256;" => "", Warning DrbdUnauthenticated "shared-secret";
        "r0.res": "10.0.1.1" => "10.0.1.11", Warning DrbdAddressNotLocal "on alice";
        "r0.res": "net {" => "startup { become-primary-on both; } net {", Note DrbdPromotedTwice "both";
        "r0.res": "primaries yes" => "primaries no", Warning ClusterFsOnSinglePrimary "fstype=gfs2";
        "r0.res": "primaries yes" => "primaries no", Error CrmDrbdMismatch "master-max";
        "global_common.conf": "and-stonith" => "only", Error DrbdDualPrimaryNoFencing "allow-two";
        "global_common.conf": "handlers" => "#", Warning DrbdFenceHandlerMissing "fencing";
        "drbd.conf": "*.res" => "*.resource", Warning DrbdFileNotIncluded "resource r0";
        "r0.res": "on bob" => "on rob", Error DrbdPeerUnknownToCluster "on rob";
        "r0.res": "10.0.1.2" => "100.0.1.2", Warning DrbdAddressMistyped "on bob";
        "r0.res": "net {" => "disk { no-disk-flushes; } net {", Note DrbdFlushesDisabled "flushes";
        "hostname": "alice" => "alicia", Warning DrbdHostNotListed "on alice";
    }
    cluster "pair" {
        "corosync.conf": "two_node: 1" => "", Warning TwoNodeMissing "quorum {";
        "corosync.conf": "two_node" => "two_nodes", Note CorosyncUnknownKey "two_nodes";
        "corosync.conf": "crypto_" => "# ", Warning CorosyncUnauthenticated "totem";
        "corosync.conf": "sha256" => "none", Error Invalid "aes256";
        "corosync.conf": "nodeid: 2" => "nodeid: 1", Error Invalid "node {";
        "corosync.conf": "version: 2" => "token: 3s", Error Invalid "3s";
        "corosync.conf": "totem" => "\u{feff}totem", Error Invalid "totem";
        "crm.conf": "enabled=true" => "enabled=false", Warning FencingDisabled "stonith-enabled";
        "crm.conf": "primitive power" => "#", Warning FencingMissing "primitive";
        "crm.conf": "alice bob" => "alice", Warning FencingMissing "power";
        "crm.conf": "2: bob" => "2: robert", Warning CrmUnknownNode "robert";
        "crm.conf": "=r0" => "=r1", Error CrmDrbdMismatch "=r1";
        "crm.conf": "order dlm-first" => "#", Warning CrmConstraintMissing "primitive fs";
        "crm.conf": "dlms mounts" => "dlms mounts web", Warning CrmUnknownResource "dlm-first";
        "crm.conf": "pacemaker:controld" => "pacemaker:Dummy", Note CrmLockManagerMissing "primitive fs";
        "fstab": "drbd0" => "drbd7", Note DrbdUnknownDevice "drbd7";
        "crm.conf": "order disk-first" => "#", Warning CrmConstraintMissing "primitive fs";
        "crm.conf": "=gfs2" => "=xfs", Error LocalFsOnDualPrimary "xfs";
        "crm.conf": " password" => "\npassword", Error Syntax "password";
    }
    server "pair" {
        "fstab": "noauto" => "_netdev", Warning FstabClusterManaged "/srv";
        "fstab": "noauto" => "noauto, noatime", Error Invalid "/srv";
        "fstab": "noauto" => "lockproto=lock_nolock", Error LocalFsOnDualPrimary "/srv";
        "fstab": "/dev/drbd0" => "/dev/vdb", Error BackingDiskMounted "/dev/vdb";
        "hosts": "10.0.0.2" => "10.0.0.22", Error HostsWrongAddress "bob";
        "hosts": "10.0.0.2" => "100.0.0.2", Error HostsWrongAddress "bob";
        "hosts": "10.0.0.2" => "192.168.7.2", Note HostsOtherNetwork "bob";
        "hosts": "10.0.0.2" => "10.0.0.256", Warning HostsMalformed "bob";
        "rules.v4": "7788:" => "7789:", Error FirewallBlocksPort ":INPUT DROP";
        "rules.v4": "-i eth1" => "-i eth0", Error FirewallBlocksPort ":INPUT DROP";
        "rules.v4": "-p udp" => "-p tcp", Error FirewallBlocksPort ":INPUT DROP";
        "rules.v4": "10.0.0.2/" => "10.0.0.1/", Error FirewallBlocksPort ":INPUT DROP";
        "rules.v4": "21064 -j ACCEPT" => "21064 -j REJECT", Error FirewallBlocksPort "21064";
        "keys.conf": " no" => " yes", Warning SshdRootPassword "PermitRootLogin";
        "keys.conf": " no" => "=yes\npermitrootlogin no", Note SshdPasswords "=yes";
        "keys.conf": "PasswordAuthentication no" => "PermitEmptyPasswords yes", Warning SshdEmptyPasswords "Empty";
        "sshd_config": "PermitRootLogin" => "GSSAPIAuthentication", Note SshdGssapi "GSSAPI";
    }
    single_primary "single-primary" {
        "cib.xml": "fence_apc" => "fence_dummy", Error FencingTestAgent "fence_dummy";
        "cib.xml": "enabled\" value=\"true" => "enabled\" value=\"false", Warning FencingDisabled "false";
        "cib.xml": "rsc=\"site\"" => "rsc=\"power\"", Warning CrmConstraintMissing "Filesystem";
        "cib.xml": "hunter2" => "&hunter2;", Error Syntax "password";
        "drbd.conf": "resource-and-stonith" => "dont-care", Note SplitBrain "resource r0";
        "fstab": "noauto" => "defaults", Warning FstabDrbdAtBoot "/mnt";
        "nftables.conf": "7788" => "7789", Error FirewallBlocksPort "policy drop";
        "nftables.conf": "eth1" => "eth0", Error FirewallBlocksPort "policy drop";
        "nftables.conf": "iif lo" => "iif { lo, eth1 }", Warning FirewallOpenInterface "iif {";
        "storage.yaml": "10.0.1.2/" => "10.0.1.3/", Warning DrbdAddressNotLocal "on bob";
    }
    three_nodes "three-nodes" {
        "corosync.conf": "quorum {" => "quorum {\ntwo_node: 1", Warning TwoNodeMisused "two_node";
        "corosync.conf": "quorum {" => "quorum {\nexpected_votes: 5", Warning QuorumFragile "quorum {";
        "corosync.conf": "version: 2" => "consensus: 3600", Note CorosyncTimeoutShort "consensus";
        "corosync.conf": "version: 2" => "token: 200", Note CorosyncTimeoutShort "token";
        "crm.conf": "=stop" => "=ignore", Warning QuorumIgnored "ignore";
        "drbd.conf": "protocol C" => "protocol A", Note DrbdAsynchronous "protocol A";
        "hosts": "10.0.0.3" => "127.0.1.1", Error HostsLoopback "carol";
        "hosts": "carol" => "carol\n10.9.9.3 carol", Warning HostsAmbiguous "10.9.9.3";
        "hosts": "carol" => "caroline", Note HostsMissingName "ring0_addr: carol";
        "user.rules": "-j" => "-p udp -j", Error FirewallBlocksPort "*filter";
    }
    gluster "gluster" {
        "replica/info": "carol" => "robert", Warning GlusterReplicasOnOneServer "robert";
        "replica/info": "type=2" => "cluster.quorum-type=none", Note GlusterSplitBrain "none";
        "replica/info": "replica_count=3" => "replica_count=2", Error Invalid "type";
        "replica/info": "password=" => "password ", Error Syntax "password";
        "replica/info": "10.0.0.*" => "*", Note GlusterOpenVolume "auth.allow";
        "replica/info": "10.0.0.*" => "11.0.0.*", Warning GlusterAllowUnknownNetwork "auth.allow";
        "replica/info": "-bricks-replica" => "/bricks", Note GlusterBrickIsMountPoint "brick-0";
        "replica/info": "password=" => "secondary1=1:ssh://far::copy:2\npassword=", Note GlusterGeoAccess "secondary1";
        "peers/bob": "state=3" => "state=6", Warning GlusterPeerRejected "state";
        "fstab": "_netdev," => "", Warning FstabNetdevMissing "/srv";
        "fstab": ",backup-volfile-servers=bob:carol" => "", Note GlusterNoBackupServer "/srv";
        "fstab": ":/replica" => ":/bricks/replica", Warning GlusterUnknownVolume "/srv";
        "public.xml": "49152-60999" => "111", Error FirewallBlocksPort "<zone>";
        "public.xml": "<zone>" => "<zone target='ACCEPT'><interface name='eth1'/>", Warning FirewallOpenInterface "eth1";
    }
    script "script" {
        "setup.sh": "\nEND" => "\nEND ", Warning HeredocUnterminated "END ";
        "setup.sh": "web:srv" => "www:srv", Error MkfsMismatch "mkfs";
        "setup.sh": " -j2" => "", Error MkfsMismatch "mkfs";
        "setup.sh": "-y apt" => "-y \\\n  apt install", Error InstallRepeated "sudo";
        "setup.sh": "--network site-storage" => "--network site-storge", Warning NetworkNameUnknown "storge";
        "setup.sh": "10.0.0.2 bob" => "10.0.0.1 bob", Error HostsWrongAddress "tee";
        "setup.sh": "fence_apc" => "null", Error FencingTestAgent "null";
        "setup.sh": "lose two" => "lose any two", Warning RedundancyOverstated "any two";
        "setup.sh": "b:/b" => "a:/c", Warning GlusterReplicasOnOneServer "a:/c";
        "setup.sh": "944" => "118", Warning ThroughputUnits "measured";
    }
}

#[test]
fn a_certificate_needs_the_lock_managers_second_port() {
    let mut root = Scratch::of("pair");
    root.write("etc/lockstep/tls/node.pem", "");
    assert!(root.expect(Code::FirewallBlocksPort, ":INPUT DROP").reason.contains("21065"));
}

#[test]
fn network_managers_files_tell_which_interface_a_peer_uses() {
    let mut root = Scratch::of("pair");
    root.write("etc/network/interfaces", "");
    assert!(root.lint().findings.iter().all(|finding| finding.code != Code::FirewallBlocksPort));
    root.write(
        "etc/NetworkManager/system-connections/storage.nmconnection",
        "[connection]\ninterface-name=ens4\n[ipv4]\naddress1=10.0.1.1/24,10.0.1.254\n",
    );
    assert!(root.expect(Code::FirewallBlocksPort, ":INPUT DROP").reason.contains("7788"));
}

#[test]
fn the_fence_peer_handler_must_be_able_to_find_each_host() {
    let root = Scratch::of("pair");
    root.replace(
        "global_common.conf",
        "/usr/lib/drbd/crm-fence-peer.sh",
        "/usr/bin/lockstep cluster fence-peer",
    );
    root.replace("r0.res", "on bob", "on bob.example.org");
    root.replace("r0.res", "10.0.1.2", "10.9.1.2");
    assert!(root.lint().findings.iter().all(|finding| finding.code != Code::DrbdPeerUnknownToCluster));
    root.replace("r0.res", "on bob", "on rob");
    assert_eq!(root.expect(Code::DrbdPeerUnknownToCluster, "on rob").severity, Severity::Error);
}

#[test]
fn every_code_has_a_test() {
    let tests = [
        include_str!("mistakes.rs"),
        include_str!("node_names.rs"),
        include_str!("tutorial.rs"),
        include_str!("predictions.rs"),
        include_str!("inputs.rs"),
        include_str!("right.rs"),
        include_str!("takeover.rs"),
    ]
    .concat();
    let words: Vec<_> = tests.split(|c: char| !c.is_alphanumeric()).collect();
    for code in Code::ALL {
        assert!(words.contains(&format!("{code:?}").as_str()), "{code}");
    }
}
