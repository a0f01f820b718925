//! Correct configurations give nothing above notes.

use std::fs;
use std::path::Path;
use std::process::Command;

use lint::Code;

use crate::scratch::{Scratch, assert_clean};
use crate::tutorial;

pub const RIGHT: [&str; 5] = ["pair", "single-primary", "three-nodes", "gluster", "script"];

#[test]
fn correct_roots_and_their_subsets_are_clean() {
    assert_eq!(Scratch::empty().lint().findings, []);
    for root in RIGHT.map(Scratch::of) {
        let report = root.lint();
        assert_clean(&report);
        assert_eq!(report.files.len(), root.files.len(), "{:#?}", report.files);
        assert_eq!(root.find(Code::SplitBrain), None);
        for entry in fs::read_dir(root.path("etc")).into_iter().flatten().map(|entry| entry.unwrap().path()) {
            // drbd.conf needs what it includes.
            if !entry.ends_with("drbd.d") {
                fs::rename(&entry, root.path("aside")).unwrap();
                assert_clean(&root.lint());
                fs::rename(root.path("aside"), &entry).unwrap();
            }
        }
    }
}

#[test]
fn valid_variants_are_clean() {
    for (name, file, old, new) in [
        ("pair", "crm.conf", "=freeze", "=ignore"),
        ("pair", "crm.conf", "primitive power", "property stonith-watchdog-timeout=10\n#"),
        ("pair", "crm.conf", "power stonith", "power @apc\nrsc_template apc stonith"),
        ("pair", "crm.conf", "disks:promote mounts:start", "[ disks:promote dlms ] mounts"),
        ("pair", "crm.conf", "dlms mounts", "( dlms disks sequential=true ) mounts symmetrical=false"),
        ("pair", "crm.conf", "dlms mounts", "base mounts\ntag base dlms disks"),
        ("pair", "crm.conf", "dlms mounts", "dlms mounts\ncolocation c inf: mounts dlms node-attribute=site"),
        ("pair", "corosync.conf", "two_node", "auto_tie_breaker"),
        ("pair", "hosts", "10.0.0.2", "198.51.100.2"),
        ("pair", "hosts", "10.0.0.", "10.0.1."),
        ("pair", "hosts", "10.0.0.3 carol", "172.168.16.4 elsewhere"),
        ("pair", "hostname", "alice", "alice.example.org"),
        ("pair", "r0.res", "net {", "syncer { al-extents 17; } net {"),
        ("pair", "r0.res", "address 10.0.1.2", "address ssocks 10.0.1.2"),
        ("pair", "rules.v4", "-i eth1", "! -i eth0"),
        ("pair", "rules.v4", "-s 10.0.0.2/32", "-m set --match-set peers src"),
        ("pair", "rules.v4", "-i lo", "-i docker0"),
        ("single-primary", "nftables.conf", "7788", "$drbd"),
        ("single-primary", "drbd.conf", "protocol C;", "allow-two-primaries;"),
        ("gluster", "public.xml", r#"port protocol="tcp" port="49152-60999""#, r#"service name="glusterfs""#),
        ("gluster", "replica/info", "10.0.0.*", "192.168.9.0/24,*.example.org,/sub(10.1.*|web)"),
    ] {
        let root = Scratch::of(name);
        root.replace(file, old, new);
        assert_clean(&root.lint());
    }
}

#[test]
fn keys_that_pcs_writes_are_known() {
    let root = Scratch::of("pair");
    root.replace("corosync.conf", "totem {", "totem {\ncluster_uuid: e592f61f916943978bdf7c046a195980");
    assert_eq!(root.find(Code::CorosyncUnknownKey), None);
}

#[test]
fn linbits_agent_and_rules_over_node_attributes_are_supported() {
    for name in ["pair", "single-primary"] {
        let findings = Scratch::of(name).lint().findings;
        let mut of_cluster = findings
            .iter()
            .filter(|finding| ["crm.conf", "cib.xml"].iter().any(|name| finding.file.ends_with(name)));
        assert!(of_cluster.all(|finding| finding.code != Code::Unsupported), "{findings:?}");
    }
}

#[test]
fn a_primitive_is_checked_with_its_template() {
    let root = Scratch::of("single-primary");
    let template = r#"<resources><template id="mirror" class="ocf" provider="linbit" type="drbd"><instance_attributes id="t">
        <nvpair id="t1" name="drbd_resource" value="r0"/></instance_attributes></template>"#;
    root.replace("cib.xml", r#"<nvpair id="drbd-drbd_resource" name="drbd_resource" value="r0"/>"#, "");
    root.replace("cib.xml", r#"class="ocf" provider="linbit" type="drbd""#, r#"template="mirror""#);
    root.replace("cib.xml", "<resources>", template);
    assert_clean(&root.lint());
    root.replace("cib.xml", r#"value="r0""#, r#"value="r9""#);
    root.expect(Code::CrmDrbdMismatch, "r9");
}

#[test]
fn what_lockstep_lacks_is_a_note() {
    let root = Scratch::of("three-nodes");
    root.replace("crm.conf", "external/sbd", "external/ipmi");
    root.expect(Code::Unsupported, "stonith:external/ipmi");
    root.replace("crm.conf", "external/ipmi", "external/sbd");
    root.expect(Code::Unsupported, "quorum majority");
    let root = Scratch::of("pair");
    root.replace("crm.conf", "-inf: not_defined pingd", "$role=Mastr -inf: not_defined pingd");
    assert!(
        root.lint().findings.iter().any(|finding| finding.line == 13 && finding.reason.contains("Mastr"))
    );
    let root = Scratch::of("gluster");
    assert!(root.lint().findings.iter().all(|finding| !finding.reason.contains("disperse_count")));
    root.replace("var/lib/glusterd/vols/disperse/info", "type=4", "type=5");
    root.expect(Code::Unsupported, "type=5");
}

#[test]
fn the_documented_examples_are_clean() {
    let top = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../..");
    for example in [
        "docs/quick-failover.md",
        "docs/quick-gfs2.md",
        "docs/quick-gluster.md",
        "README.md",
        "examples/failover",
        "examples/gfs2",
        "examples/gluster",
        "examples/mirror",
        "examples/nfs",
        "examples/ganesha",
        "examples/smb",
    ] {
        assert_clean(&lint::check(&top.join(example)));
    }
}

#[test]
fn debians_stock_files() {
    let Ok(status) = fs::read_to_string("/var/lib/dpkg/status") else {
        return println!("skip debians_stock_files: this is not Debian");
    };
    let mut root = Scratch::empty();
    for path in [
        "/etc/drbd.conf",
        "/etc/drbd.d/global_common.conf",
        "/etc/corosync/corosync.conf",
        "/etc/glusterfs/glusterd.vol",
    ] {
        let sum = Command::new("md5sum").arg(path).output().unwrap().stdout;
        if !sum.get(..32).is_some_and(|sum| status.contains(&*String::from_utf8_lossy(sum))) {
            return println!("skip debians_stock_files: {path} is missing or changed");
        }
        root.write(&path[1..], fs::read(path).unwrap());
    }
    assert_eq!(root.lint().findings, []);
}

#[test]
fn the_originals_accept_the_right_roots() {
    let programs = [
        "/lib/drbd/drbdadm-83",
        "/lib/drbd/drbdadm-84",
        "/usr/sbin/drbdadm",
        "/usr/sbin/corosync",
        "/usr/sbin/crm_verify",
    ];
    if let Some(missing) = programs.iter().find(|program| !Path::new(program).exists()) {
        return println!("skip the_originals_accept_the_right_roots: {missing} is missing");
    }
    let [drbd_83, drbd_84, drbd_9, corosync, crm_verify] = programs;
    let accepts = |program, options: &[&str], file: &Path| {
        let output =
            Command::new(program).args(options).arg(file).env("__DRBD_NODE__", "alice").output().unwrap();
        assert!(output.status.success(), "{program} {}: {output:?}", file.display());
    };
    let old = tutorial::mended(tutorial::DRBD);
    old.replace("r0.res", "on drbd0", "on alice");
    old.replace("global_common.conf", "global {", "global { disable-ip-verification;");
    accepts(drbd_83, &["dump", "-c"], old.file("drbd.conf"));
    accepts(crm_verify, &["-x"], Scratch::of("single-primary").file("cib.xml"));
    for (name, drbdadm) in [("pair", drbd_84), ("single-primary", drbd_84), ("three-nodes", drbd_9)] {
        let mut root = Scratch::of(name);
        accepts(drbdadm, &["dump", "-c"], root.file("drbd.conf"));
        // corosync wants a key, addresses that resolve, and one that is this machine's.
        root.write("authkey", [7; 256]);
        root.replace(
            "corosync.conf",
            "totem {",
            &format!("totem {{\nkeyfile: {}", root.path("authkey").display()),
        );
        let text = fs::read_to_string(root.file("corosync.conf")).unwrap();
        root.write(
            "local.conf",
            text.replace("addr: carol", "addr: 10.0.0.3").replace("10.0.0.", "127.0.0."),
        );
        accepts(corosync, &["-t", "-c"], root.file("local.conf"));
    }
}
