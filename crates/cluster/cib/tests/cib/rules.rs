//! Rules in sets of attributes.

use cluster_model::{Attributes, Score, evaluate};

use crate::{accepted, now, set, with_xml};

#[test]
fn date_expressions_hold_until_their_next_change() {
    const HOUR_S: i64 = 3600;
    for (attributes, inner, holds, lasts_s) in [
        ("operation='lt' end='2030-01-16 13:00'", "", true, Some(HOUR_S)),
        ("operation='lt' end='2030-01-16 11:00Z'", "", false, None),
        ("operation='gt' start='2030-016T12'", "", false, Some(1)),
        ("operation='gt' start='2030-015'", "", true, None),
        ("operation='in_range' start='2030-016T12' end='2030-016T12'", "", true, Some(1)),
        ("operation='in_range' start='2030-017'", "", false, Some(12 * HOUR_S)),
        (
            "operation='in_range' start='2029-12-16'",
            "<duration months='1' hours='13'/>",
            true,
            Some(HOUR_S + 1),
        ),
        ("operation='in_range' start='2030-001'", "<duration weeks='2'/>", false, None),
        (
            "operation='date_spec'",
            "<date_spec hours='9-16' weekdays='3' weeks='3' years='2030-'/>",
            true,
            Some(900),
        ),
        ("operation='date_spec'", "<date_spec minutes='1-30' months='1'/>", false, Some(60)),
    ] {
        let rule = format!("<date_expression {attributes}>{inner}</date_expression>");
        let xml = set("cluster_property_set", &rule, "maintenance-mode=true");
        let configuration = accepted(&with_xml("", "crm_config", &xml));
        let left_s = configuration.valid_until_s.map(|until_s| until_s - now().timestamp().as_second());
        assert_eq!((configuration.options.is_in_maintenance, left_s), (holds, lasts_s), "{rule}");
    }
}

#[test]
fn defaults_depend_on_the_agent_and_the_operation() {
    let text = "primitive ip IPaddr2 op monitor interval=5 op monitor interval=9\nprimitive web lsb:web";
    let is_address = "<rsc_expression class='ocf' provider='heartbeat' type='IPaddr2'/>";
    let xml = set("meta_attributes score='1'", is_address, "priority=2")
        + &set("meta_attributes", "", "priority=1");
    let configuration = accepted(&with_xml(text, "rsc_defaults", &xml));
    assert_eq!(
        Vec::from_iter(configuration.primitives().map(|own| own.options.priority)),
        [2, 1].map(Score::new)
    );

    let xml = set("meta_attributes", "<op_expression name='monitor' interval='9s'/>", "timeout=1")
        + &set("meta_attributes", "<op_expression name='stop'/><rsc_expression class='lsb'/>", "timeout=2");
    let configuration = accepted(&with_xml(text, "op_defaults", &xml));
    let operations = configuration.primitives().flat_map(|own| own.operations.iter().map(|op| (&own.id, op)));
    let changed = operations.filter(|(_, op)| op.timeout.as_secs() != 20);
    let changed: Vec<String> =
        changed.map(|(id, op)| format!("{id} {} {:?} {:?}", op.name, op.interval, op.timeout)).collect();
    assert_eq!(changed, ["ip monitor 9s 1s", "web stop 0ns 2s"]);
}

#[test]
fn only_parameters_depend_on_the_node() {
    let rule = "<expression attribute='#uname' operation='ne' value='a'/>";
    let xml = format!(
        "<primitive id='x' class='lsb' type='x'>{}{}{}</primitive>",
        set("instance_attributes score='2'", rule, "nic=other"),
        set("instance_attributes score='1'", "", "nic=usual"),
        set("meta_attributes", rule, "priority=1"),
    );
    let configuration = accepted(&with_xml("", "resources", &xml));
    let x = configuration.primitive("x").unwrap();
    let nic = |node: &str| {
        evaluate(&x.parameters, &configuration.node_attributes(node, &Attributes::new(), false))["nic"]
            .clone()
    };
    assert_eq!((nic("a"), nic("b"), x.options.priority), ("usual".into(), "other".into(), Score::ZERO));
}
