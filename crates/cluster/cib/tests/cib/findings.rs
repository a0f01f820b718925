//! What is refused, and what a stored setting holds.

use cluster_cib::{Element, adjust, crm, redact, unpack, validate_change};
use cluster_resources::admin::Adjustment;

use crate::{cib, updated, with_xml};

/// `web` depends on `db`, and `other` on nothing.
const BASE: &str = "
node 1: a
node 2: b
primitive db Dummy
primitive web Dummy
primitive other Dummy
order db-first Mandatory: db web
";

const ALL: &str = "db other web";

/// Statements; what the refusal names; what is held if it is stored.
const STATEMENTS: &[(&str, &str, &str)] = &[
    (
        "location l db rule -inf: not_defined pingd or pingd lte 0",
        "attribute=pingd in rsc_location l is unsupported",
        "db web",
    ),
    ("location l web rule -inf: #uname gt a", "operation=gt", "web"),
    ("location l web rule pingd: defined #uname", "score-attribute", "web"),
    ("location l /d.*/ 5: a", "rsc-pattern", ALL),
    ("location l web resource-discovery=exclusive 5: a", "resource-discovery=exclusive", "web"),
    ("location l web role=Mastr 5: a", "role=Mastr", "web"),
    ("order o Mandatory: other:stop web:stop", "first-action=stop", "other web"),
    ("order o Serialize: other web", "kind=Serialize", "other web"),
    ("order o Mandatory: other web symetrical=false", "did you mean symmetrical?", "other web"),
    ("order o Mandatory: gone web", "there is no resource `gone`", "web"),
    ("colocation c inf: web other:Slave", "with-rsc-role=Slave", "other web"),
    ("colocation c inf: web other node-attribute=site", "node-attribute=site", "other web"),
    (
        "primitive db Dummy meta multiple-active=block",
        "multiple-active=block in primitive db is unsupported",
        "db web",
    ),
    ("primitive db Dummy meta target-role=Stoped", "target-role=Stoped", "db web"),
    ("primitive db Dummy meta is-managed=flase", "is-managed=flase", "db web"),
    ("primitive db Dummy meta target_role=Stopped", "did you mean target-role?", ""),
    ("primitive db Dummy meta allow-migrate=true", "allow-migrate=true", ""),
    ("primitive db Dummy params $id-ref=gone", "id-ref=gone", "db web"),
    (
        "primitive db Dummy op monitor interval=5s on-fail=ignore",
        "on-fail=ignore in op monitor in primitive db",
        "",
    ),
    ("primitive db Dummy op monitor interval=5s timout=9s", "did you mean timeout?", ""),
    ("primitive db Dummy op monitor interval=often", "interval=often", ""),
    ("primitive db Dummy op moniter interval=5s", "did you mean monitor?", ""),
    ("primitive db Dummy op monitor interval=5s op monitor interval=5", "the same name and interval", ""),
    ("primitive db upstart:db", "class=upstart", "db web"),
    ("primitive db ocf:pacemaker:ping", "ocf:pacemaker:ping", ""),
    ("primitive db mysql\nms dbs db", "ocf:heartbeat:mysql", "db web"),
    ("primitive db ocf:linbit:drbd", "use ocf:lockstep:drbd", "db web"),
    ("primitive db Dummy meta target-role=Master", "only a promotable clone", ""),
    ("primitive db Dummy op monitor op_params timeout=9", "timeout in op monitor", ""),
    ("property batch-limit=many", "batch-limit=many", ""),
    ("primitive f stonith:fence_scsi", "stonith:fence_scsi", "f"),
    ("primitive f stonith:fence_x params pcmk_hostlist=a", "did you mean pcmk_host_list?", "f"),
    ("clone dbs db meta globally-unique=true", "globally-unique=true", "db web"),
    ("clone dbs db meta clone-max=two", "clone-max=two", "db web"),
    ("clone dbs db\nclone webs web meta interleave=false", "interleave=false", ""),
    ("group g db other meta collocated=false", "collocated=false", ""),
    ("location db db 5: a", "duplicate", ""),
    ("rsc_defaults multiple-active=block", "multiple-active=block in rsc_defaults", ALL),
    ("property placement-strategy=balanced", "placement-strategy=balanced", ""),
    ("property maintenance-mode=maybe", "maintenance-mode=maybe", ALL),
    ("property maintainance-mode=true", "did you mean maintenance-mode?", ""),
    ("node 1: a attributes stanby=on", "did you mean standby?", ""),
];

/// The same with a section and XML.
const XML: &[(&str, &str, &str, &str)] = &[
    (
        "constraints",
        r#"<rsc_ticket id="t" rsc="db" ticket="site"/>"#,
        "rsc_ticket t is unsupported",
        "db web",
    ),
    ("constraints", r#"<rsc_novelty id="n" rsc="web"/>"#, "rsc_novelty", "web"),
    (
        "constraints",
        r#"<rsc_location id="l" rsc="web" node="a" score="1"><lifetime/></rsc_location>"#,
        "lifetime",
        "web",
    ),
    (
        "constraints",
        r#"<rsc_location id="l" rsc="web" node="a" score="1"><rule id="r"/></rsc_location>"#,
        "rule",
        "web",
    ),
    ("constraints", r#"<rsc_location id="l" rsc="web" node="a"/>"#, "`score` is missing", "web"),
    (
        "resources",
        r#"<group id="g"><primitive id="db" class="lsb" type="x"/></group>"#,
        "duplicate",
        "db web",
    ),
    (
        "resources",
        r#"<template id="t" class="lsb" type="x"/><primitive id="p" template="t"/>"#,
        "template=t",
        "p",
    ),
    ("resources", r#"<bundle id="b"><podman image="i"/></bundle>"#, "bundle b", ""),
    (
        "resources",
        r#"<primitive id="p" class="lsb" type="x"><instance_attributes id="s"><rule id="r"/></instance_attributes></primitive>
           <primitive id="q" class="lsb" type="x"><instance_attributes id-ref="s"/></primitive>"#,
        "rule in primitive p",
        "p q",
    ),
    (
        "resources",
        r#"<primitive id="p" class="lsb" type="x"><operations/><operations/></primitive>"#,
        "operations",
        "p",
    ),
    (
        "crm_config",
        r#"<cluster_property_set id="s"><rule id="r"/></cluster_property_set>"#,
        "rule in crm_config",
        ALL,
    ),
    ("alerts", r#"<alert id="mail" path="/bin/true"/>"#, "alert mail", ""),
    ("novelties", "", "novelties", ALL),
];

fn check(stored: &Element, named: &str, held: &str) {
    let refusal = validate_change(&cib(BASE), stored).expect_err(named).to_string();
    assert!(refusal.contains(named), "{named}: {refusal}");
    let primitives = unpack(stored).configuration.primitives;
    let mut ids: Vec<&str> =
        primitives.iter().filter(|p| p.is_held && !p.is_managed).map(|p| &*p.id).collect();
    ids.sort_unstable();
    assert_eq!(ids.join(" "), held, "{refusal}");
    let mut changed = updated(stored.clone(), "property maintenance-mode=true\nprimitive more Dummy");
    adjust(&mut changed, &Adjustment::Standby("a".into(), true), &[]).unwrap();
    assert_eq!(validate_change(stored, &changed), Ok(()), "{named}");
    assert_eq!(validate_change(stored, &cib(BASE)), Ok(()), "{named}");
}

#[test]
fn a_new_setting_is_refused_and_a_stored_one_holds_what_it_affects() {
    STATEMENTS.iter().for_each(|(text, named, held)| check(&updated(cib(BASE), text), named, held));
    XML.iter().for_each(|(section, xml, named, held)| check(&with_xml(BASE, section, xml), named, held));
}

#[test]
fn a_second_use_of_a_stored_setting_is_refused() {
    let once = "primitive db Dummy op monitor interval=5s on-fail=ignore";
    assert!(
        validate_change(&cib(once), &cib(&format!("{once} op monitor interval=9s on-fail=ignore"))).is_err()
    );
}

#[test]
fn commands_remove_a_stored_setting() {
    let mut stored =
        with_xml(&format!("{BASE}property enable-acl=true"), "alerts", r#"<alert id="mail" path="/x"/>"#);
    crm::delete(&mut stored, &["mail"]).unwrap();
    assert!(unpack(&updated(stored, "property enable-acl=")).findings.is_empty());
}

#[test]
fn own_names_and_features_that_are_off_are_accepted() {
    let text = "node 1: a attributes site=north pgsql-data-status=LATEST utilization cpu=4
        primitive db Dummy meta owner=me allow-migrate=false op reload timeout=9 op monitor interval=9 start-delay=5 depth=0
        clone dbs db meta globally-unique=false clone-node-max=1 interleave=false
        property mysql_replication: db_REPL_INFO=a|b
        property shutdown-lock=no stonith-watchdog-timeout=0s";
    let unpacked = unpack(&cib(text));
    assert!(unpacked.findings.is_empty(), "{:?}", unpacked.findings);
    assert_eq!(
        unpacked.warnings,
        ["owner in primitive db: it is not an option of the cluster manager, and is only stored"]
    );
}

#[test]
fn findings_hold_no_secret_and_survive_redaction() {
    let mut stored = cib("node 1: a attributes maintenance=on
        primitive f stonith:fence_x params password=SECRET pcmk_password=SECRET pcmk_off_timeout=9 pcmk_host_check=none");
    let before = format!("{:?}", unpack(&stored).findings);
    assert!(before.contains("pcmk_password") && !before.contains("SECRET"), "{before}");
    redact(&mut stored);
    assert_eq!(format!("{:?}", unpack(&stored).findings), before);
}
