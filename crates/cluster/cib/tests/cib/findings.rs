//! What is refused, and what a stored setting holds.

use cluster_cib::{Element, adjust, crm, redact, validate_change};
use cluster_manager_api::Adjustment;

use crate::{accepted, cib, read, updated, with_xml};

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
    ("location l /d(/ 5: a", "regular expression", ALL),
    ("location l web role=Mastr 5: a", "role=Mastr", "web"),
    ("order o Mandatory: web web", "after itself", ""),
    ("order o Mandatory: other web symetrical=false", "did you mean symmetrical?", "other web"),
    ("order o Mandatory: gone web", "there is no resource `gone`", "web"),
    ("tag t db gone", "there is no resource `gone`", ""),
    (
        "primitive db Dummy meta multiple-active=blok",
        "multiple-active=blok in primitive db is invalid",
        "db web",
    ),
    ("primitive db Dummy meta remote-node=guest", "under Pacemaker itself", "db web"),
    ("primitive db Dummy meta container=x\ncolocation c -inf: other db", "container=x", ALL),
    ("primitive db Dummy meta container=x\ncolocation c 5: other db", "container=x", "db web"),
    ("primitive db Dummy meta target-role=Stoped", "target-role=Stoped", "db web"),
    ("primitive db Dummy meta is-managed=flase", "is-managed=flase", "db web"),
    ("primitive db Dummy meta target_role=Stopped", "did you mean target-role?", ""),
    ("primitive db Dummy params $id-ref=gone", "id-ref=gone", "db web"),
    ("primitive db Dummy op stop on-fail=restart", "on-fail=restart in op stop in primitive db", ""),
    ("primitive db Dummy op monitor interval=5s timout=9s", "did you mean timeout?", ""),
    ("primitive db Dummy op monitor interval=often", "interval=often", ""),
    ("primitive db Dummy op moniter interval=5s", "did you mean monitor?", ""),
    ("primitive db Dummy op monitor interval=5s op monitor interval=5", "the same name and interval", ""),
    ("primitive db upstart:db", "class=upstart", "db web"),
    ("primitive db Dummy meta target-role=Master", "only a promotable clone", ""),
    ("primitive db Dummy op monitor op_params timeout=9", "timeout in op monitor", ""),
    ("property batch-limit=many", "batch-limit=many", ""),
    ("primitive f stonith:external/ipmi", "stonith:external/ipmi", "f"),
    ("property stonith-watchdog-timeout=soon", "a duration or -1", ""),
    ("primitive f stonith:fence_x params pcmk_hostlist=a", "did you mean pcmk_host_list?", "f"),
    ("clone dbs db meta clone-node-max=2", "globally-unique=true", ""),
    ("clone dbs db meta clone-max=two", "clone-max=two", "db web"),
    ("location db db 5: a", "duplicate", ""),
    ("rsc_defaults multiple-active=blok", "multiple-active=blok in rsc_defaults", ALL),
    ("property remove-after-stop=true", "remove-after-stop=true", ""),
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
        r#"<rsc_location id="l" rsc="web"><rule id="r" score="1"><date_expression operation="lt" end="soon"/></rule></rsc_location>"#,
        "end=soon",
        "web",
    ),
    (
        "constraints",
        r#"<rsc_location id="l" rsc="web"><rule id="r" score="1"><rule id-ref="r"/></rule></rsc_location>"#,
        "contains itself",
        "web",
    ),
    (
        "constraints",
        r#"<rsc_order id="o" first="other" first-instance="1" then="web"/>"#,
        "`other` is not a clone",
        "other web",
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
        r#"<template id="t" class="nagios" type="x"/><primitive id="p" template="t"/>"#,
        "class=nagios in template t",
        "p",
    ),
    ("resources", r#"<primitive id="p" template="db"/>"#, "there is no template", "p"),
    (
        "resources",
        r#"<group id="db"><primitive id="p" class="lsb" type="x"/></group>"#,
        "duplicate",
        "db p web",
    ),
    (
        "resources",
        r#"<primitive id="p" class="lsb" type="x"><meta_attributes><rule score="0"><date_expression operation="gt" start="2999-001"/></rule>
       <nvpair name="target-role" value="Stoped"/></meta_attributes></primitive>"#,
        "target-role=Stoped",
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
    ("alerts", r#"<alert id="mail" path="/bin/true"><filter/></alert>"#, "filter in alert mail", ""),
    ("novelties", "", "novelties", ALL),
];

fn check(stored: &Element, named: &str, held: &str) {
    let refusal = validate_change(&cib(BASE), stored).expect_err(named).to_string();
    assert!(refusal.contains(named), "{named}: {refusal}");
    let configuration = read(stored).configuration;
    let mut ids: Vec<&str> =
        configuration.primitives().filter(|p| p.options.is_held).map(|p| &*p.id).collect();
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
fn the_scheduler_leaves_held_resources_as_they_are() {
    let status = r#"<cib have-quorum="1"><status>
        <node_state id="1" uname="a" in_ccm="true" crmd="online" join="member" expected="member"><lrm><lrm_resources>
          <lrm_resource id="db" class="ocf" provider="heartbeat" type="Dummy">
          <lrm_rsc_op id="db_last_0" operation="start" call-id="1" transition-key="1:1:0:u"/></lrm_resource>
        </lrm_resources></lrm></node_state>
        <node_state id="2" uname="b" in_ccm="true" crmd="online" join="member" expected="member"/></status></cib>"#;
    let status = cluster_cib::read_status(&Element::parse(status).unwrap()).unwrap();
    let text = "property stonith-enabled=false\nnode 1: a attributes standby=on\nprimitive db Dummy meta container=x";
    let stored = updated(cib(BASE), text);
    let changes = |reading: cluster_cib::Reading| {
        let lines = cluster_scheduler::summary(
            &cluster_scheduler::schedule(&reading.configuration, &status, 0).changes,
        );
        lines
            .iter()
            .map(|line| line.split_whitespace().take(2).collect::<Vec<_>>().join(" "))
            .collect::<Vec<_>>()
    };
    assert_eq!(changes(read(&stored)), ["Start other"]);
    assert_eq!(
        changes(cluster_cib::read_without_holds(&stored, &crate::now())),
        ["Move db", "Start web", "Start other"]
    );
}

#[test]
fn ignoring_quorum_is_remarked_on_only_with_leased_storage() {
    for (agent, count) in [("ocf:lockstep:drbd", 1), ("ocf:linbit:drbd", 0)] {
        let text = format!("property no-quorum-policy=ignore\nprimitive disk {agent}\nms disks disk");
        assert_eq!(read(&cib(&text)).warnings.len(), count, "{agent}");
    }
}

#[test]
fn a_constraint_on_a_tag_holds_its_members() {
    let tag = "<tag id='t'><obj_ref id='db'/></tag>";
    check(&with_xml(&format!("{BASE}colocation c inf: t t"), "tags", tag), "only one side", "db web");
}

#[test]
fn only_a_doubt_about_a_device_or_the_topology_makes_it_unusable() {
    let base = "node a\nprimitive f stonith:fence_x\nprimitive g stonith:fence_x";
    let doubtful = |cib: Element| {
        let configuration = read(&cib).configuration;
        configuration.primitives().filter(|p| p.options.is_doubtful).map(|p| p.id.clone()).collect::<String>()
    };
    for (text, expected) in [
        ("primitive f stonith:fence_x params plug=1", "f"),
        ("primitive f stonith:fence_x params plug=1 pcmk_host_list=a", ""),
        ("primitive f stonith:fence_x params pcmk_host_map=a", "f"),
        ("primitive f stonith:fence_x params pcmk_off_action=status", "f"),
        ("primitive f stonith:fence_x params action=on", "f"),
        ("order o Mandatory: gone f", ""),
        ("property maintenance-mode=maybe", ""),
    ] {
        assert_eq!(doubtful(updated(cib(base), text)), expected, "{text}");
    }
    for (level, expected) in [
        ("index='1' target-pattern='^a'", ""),
        ("index='1' target-attribute='rack' target-value='1'", ""),
        ("index='1' target-attribute='rack'", "fg"),
        ("index='1' target-pattern='('", "fg"),
        ("index='10' target='a'", "fg"),
    ] {
        let xml = format!("<fencing-level devices='f' {level}/>");
        assert_eq!(doubtful(with_xml(base, "fencing-topology", &xml)), expected, "{level}");
    }
}

#[test]
fn resources_without_a_fence_device_are_accepted() {
    assert!(accepted(&cib(BASE)).options.is_fencing_enabled);
}

#[test]
fn a_second_use_of_a_stored_setting_is_refused() {
    let once = "primitive db Dummy op monitor interval=5s on-fail=restart-container";
    assert!(
        validate_change(
            &cib(once),
            &cib(&format!("{once} op monitor interval=9s on-fail=restart-container"))
        )
        .is_err()
    );
}

#[test]
fn commands_remove_a_stored_setting() {
    let mut stored = with_xml(&format!("{BASE}property enable-acl=true"), "alerts", r#"<alert id="mail"/>"#);
    crm::delete(&mut stored, &["mail"]).unwrap();
    assert!(read(&updated(stored, "property enable-acl=")).findings.is_empty());
}

#[test]
fn own_names_and_features_that_are_off_are_accepted() {
    let text = "node 1: a attributes site=north pgsql-data-status=LATEST utilization cpu=4
        primitive db Dummy meta owner=me allow-migrate=false op reload timeout=9 op monitor interval=9 start-delay=5 depth=0
        clone dbs db meta globally-unique=false clone-node-max=1 interleave=false
        property mysql_replication: db_REPL_INFO=a|b
        property remove-after-stop=no stonith-watchdog-timeout=0s";
    let reading = read(&cib(text));
    assert!(reading.findings.is_empty(), "{:?}", reading.findings);
    assert_eq!(
        reading.warnings,
        ["owner in primitive db: it is not an option of the cluster manager, and is only stored"]
    );
}

#[test]
fn findings_hold_no_secret_and_survive_redaction() {
    let mut stored = cib("node 1: a attributes maintenance=on
        primitive f stonith:fence_x params password=SECRET pcmk_password=SECRET pcmk_off_timeout=9 pcmk_host_check=none");
    let before = format!("{:?}", read(&stored).findings);
    assert!(before.contains("pcmk_password") && !before.contains("SECRET"), "{before}");
    redact(&mut stored);
    assert_eq!(format!("{:?}", read(&stored).findings), before);
}
