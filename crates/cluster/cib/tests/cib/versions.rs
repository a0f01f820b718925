//! Defaults and syntax follow the release of Pacemaker that wrote a CIB.

use cluster_cib::{Element, empty, repair, validate_change};
use cluster_model::{Attributes, LocationScore, Score, TargetRole};

use crate::{accepted, read, set, updated, with_xml};

/// The feature set and the schema of a CIB from release 0.2.0 and from Pacemaker 2.1.5, 2.1.7, 2.1.8 and 3.0. The last
/// is one that Pacemaker 3 has taken over.
const WRITERS: [(&str, &str); 6] = [
    ("3.0.11", "3.0"),
    ("3.16.2", "3.9"),
    ("3.19.0", "3.9"),
    ("3.19.5", "3.10"),
    ("3.20.0", "4.0"),
    ("3.20.0", "3.9"),
];

fn for_each_writer<T>(cib: &Element, result: impl Fn(&Element) -> T) -> [T; 6] {
    WRITERS.map(|(features, schema)| {
        result(
            &cib.clone()
                .with("crm_feature_set", features)
                .with("validate-with", format!("pacemaker-{schema}")),
        )
    })
}

fn with_schema(version: &str) -> Element {
    updated(empty().with("validate-with", format!("pacemaker-{version}")), "node n\nprimitive a Dummy")
}

#[test]
fn a_resource_expression_needs_no_provider_since_2_1_8() {
    let defaults = set("meta_attributes", "<rsc_expression type='Dummy'/>", "target-role=Stopped");
    let applies = for_each_writer(&with_xml("primitive a Dummy", "rsc_defaults", &defaults), |cib| {
        let reading = read(cib);
        let applies = reading.configuration.resources[0].options().target_role == TargetRole::Stopped;
        assert_eq!(reading.warnings.is_empty(), applies, "{:?}", reading.warnings);
        applies
    });
    assert_eq!(applies, [false, false, false, true, true, true]);
}

#[test]
fn several_instances_on_a_node_make_a_clone_unique_in_pacemaker_3() {
    let node_max = |meta: &str| {
        for_each_writer(&crate::cib(&format!("primitive a Dummy\nclone c a meta {meta}")), |cib| {
            let reading = read(cib);
            let clone = reading.configuration.resources[0].as_clone().unwrap();
            assert_eq!(
                (clone.is_unique, reading.findings.is_empty()),
                (clone.node_max > 1, clone.node_max > 1)
            );
            clone.node_max
        })
    };
    assert_eq!(node_max("clone-node-max=2"), [1, 1, 1, 1, 2, 2]);
    assert_eq!(node_max("clone-node-max=2 globally-unique=false"), [1; 6]);
}

#[test]
fn pacemaker_3_ignores_a_negative_threshold() {
    let cib = crate::cib("primitive a Dummy meta migration-threshold=-1");
    let is_ignored =
        |cib: &Element| accepted(cib).resources[0].options().migration_threshold == Score::INFINITY;
    assert_eq!(for_each_writer(&cib, is_ignored), [false, false, false, false, true, true]);
}

#[test]
fn pacemaker_3_does_not_apply_a_rule_where_its_score_attribute_is_missing() {
    let cib = crate::cib("primitive a Dummy\nlocation l a rule ping: not_defined disk");
    let applies = |cib: &Element| match &accepted(cib).locations[0].score {
        LocationScore::Attribute { rule, .. } => rule.matches(&Attributes::new(), &|_, _| None),
        other => panic!("{other:?}"),
    };
    assert_eq!(for_each_writer(&cib, applies), [true, true, true, true, false, false]);
}

#[test]
fn the_sets_of_an_operation_rank_like_all_others_since_2_1_7() {
    let with_sets = |sets: String| {
        let op = format!("<operations><op name='monitor' interval='10'>{sets}</op></operations>");
        with_xml("", "resources", &format!("<primitive id='a' class='lsb' type='a'>{op}</primitive>"))
    };
    let ranked = with_sets(
        set("meta_attributes score='5'", "", "timeout=5") + &set("meta_attributes", "", "timeout=1"),
    );
    let timeout_s = |cib: &Element| accepted(cib).primitive("a").unwrap().operations[0].timeout.as_secs();
    assert_eq!(for_each_writer(&ranked, timeout_s), [1, 1, 5, 5, 5, 5]);
    let by_node =
        with_sets(set("meta_attributes", "<expression attribute='slow' operation='defined'/>", "timeout=5"));
    assert_eq!(for_each_writer(&by_node, |cib| read(cib).findings.len()), [0, 0, 1, 1, 1, 1]);
}

#[test]
fn no_change_adds_what_schema_4_has_dropped() {
    for (text, remedy) in [
        ("location l a rule 1: defined x rule 2: defined y", "one constraint for each rule"),
        ("node p:ping", "standby"),
        ("primitive b Dummy meta restart-type=restart", "mandatory order"),
        ("property crmd-transition-delay=1", "use transition-delay"),
        ("property remove-after-stop=false", "remove it"),
    ] {
        let change = |before: Element| validate_change(&before, &updated(before.clone(), text));
        assert!(change(with_schema("3.9")).is_ok(), "{text}");
        let error = change(with_schema("4.0")).expect_err(text).to_string();
        assert!(error.contains("pacemaker-4.0") && error.contains(remedy), "{error}");
    }
}

#[test]
fn schema_4_has_no_lifetimes_and_no_pairs_without_a_value() {
    let lifetime = "<rsc_location id='l' rsc='a' node='n' score='1'><lifetime/></rsc_location>";
    for (section, xml) in [
        ("constraints", lifetime),
        ("rsc_defaults", "<meta_attributes id='m'><nvpair id='p' name='x'/></meta_attributes>"),
    ] {
        let is_refused = |cib: &Element| read(cib).findings.iter().any(|own| own.to_string().contains("4.0"));
        let refusals = for_each_writer(&with_xml("primitive a Dummy", section, xml), is_refused);
        assert_eq!(refusals, [false, false, false, false, true, false], "{xml}");
    }
}

#[test]
fn what_an_earlier_release_has_added_to_schema_4_still_applies() {
    let stored = updated(with_schema("4.0"), "location l a rule 1: defined x rule 2: defined y");
    let configuration = read(&stored).configuration;
    assert_eq!(configuration.locations.len(), 2);
    assert!(!configuration.resources[0].options().is_held);
    assert!(validate_change(&stored, &updated(stored.clone(), "property maintenance-mode=true")).is_ok());
}

#[test]
fn a_master_becomes_a_promotable_clone_in_schema_4() {
    for (version, has_master) in [("3.9", true), ("4.0", false)] {
        let master = "<master id='m'><primitive id='a' class='ocf' type='Stateful'/></master>";
        let mut cib = with_xml("", "resources", master).with("validate-with", format!("pacemaker-{version}"));
        repair(&mut cib);
        assert_eq!(cib.to_string().contains("<master"), has_master, "{cib}");
        assert!(accepted(&cib).resources[0].as_clone().unwrap().is_promotable);
    }
}

#[test]
fn a_rule_without_a_node_sees_no_attribute_since_3() {
    for (operation, holds) in [("not_defined", true), ("ne", true), ("defined", false), ("eq", false)] {
        let expression = format!("<expression attribute='site' operation='{operation}' value='east'/>");
        let defaults = set("meta_attributes", &expression, "target-role=Stopped");
        let applies = for_each_writer(&with_xml("primitive a Dummy", "rsc_defaults", &defaults), |cib| {
            read(cib).configuration.resources[0].options().target_role == TargetRole::Stopped
        });
        assert_eq!(applies, [false, false, false, false, holds, holds], "{operation}");
    }
}
