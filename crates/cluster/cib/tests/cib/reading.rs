//! Values, references and files as people save them.

use std::collections::BTreeMap;
use std::time::Duration;

use cluster_cib::{Element, crm, repair};
use cluster_model::{Attributes, OnFail, Primitive, Requires, Score, TargetRole, evaluate};

use crate::{accepted, cib, read, set, with_xml};

fn primitive(text: &str, id: &str) -> Primitive {
    accepted(&cib(text)).primitive(id).unwrap().clone()
}

fn listed(pairs: &BTreeMap<String, String>) -> String {
    pairs.iter().map(|(name, value)| format!("{name}={value}")).collect::<Vec<_>>().join(" ")
}

fn parameters(primitive: &Primitive) -> String {
    listed(&evaluate(&primitive.parameters, &Attributes::new()))
}

#[test]
fn parameters_come_from_references_scores_and_groups() {
    let text = "primitive x Dummy params shared: port=1 nic=shared
        primitive y Dummy params 5: user=high params $id-ref=shared params user=low nic=last
        group g y params port=2 home=group";
    assert_eq!(parameters(&primitive(text, "y")), "home=group nic=last port=1 user=high");
}

#[test]
fn operations_take_pacemakers_values() {
    let text = "op_defaults timeout=1min
        primitive x Dummy operations $id=ops op monitor interval=PT10S OCF_CHECK_LEVEL=10 op stop op_meta timeout=3s \
            op start timeout=5 enabled=false op monitor interval=1h interval-origin=02:20
        primitive y Dummy meta target-role=#default operations $id-ref=ops";
    let y = primitive(text, "y");
    let operation = |name: &str, interval_s: u64| y.operation(name, Duration::from_secs(interval_s)).unwrap();
    let timeouts_s = [("monitor", 10), ("stop", 0), ("start", 0), ("promote", 0)]
        .map(|(name, at)| operation(name, at).timeout.as_secs());
    assert_eq!(timeouts_s, [60, 3, 60, 60]);
    assert_eq!(listed(&operation("monitor", 10).parameters[0].values), "OCF_CHECK_LEVEL=10");
    assert_eq!(operation("monitor", 3600).start_delay, Duration::from_secs(20 * 60));
    assert_eq!(y.options.target_role, TargetRole::Unrestricted);
}

#[test]
fn the_nearest_meta_attribute_counts() {
    let text = "rsc_defaults priority=1 resource-stickiness=1 migration-threshold=1 failure-timeout=1
        primitive x Dummy meta priority=4
        group g x meta priority=3 resource-stickiness=3
        ms c g meta priority=2 resource-stickiness=2 migration-threshold=2 target-role=Slave master-max=2";
    let reading = read(&cib(text));
    let options = &reading.configuration.primitive("x").unwrap().options;
    assert_eq!(
        [options.priority, options.stickiness.unwrap(), options.migration_threshold],
        [4, 3, 2].map(Score::new)
    );
    assert_eq!((options.failure_timeout.as_secs(), options.target_role), (1, TargetRole::Unpromoted));
    assert_eq!(reading.configuration.orphan_options.priority, Score::new(1));
    assert!(reading.needs_fencing);
}

#[test]
fn a_primitive_overrides_its_template() {
    let xml = format!(
        "<template id='t' class='lsb' type='db'>{}{}{}<operations><op name='monitor' interval='5'/>
           <op name='stop' timeout='7'/></operations></template>
         <primitive id='x' template='t'>{}<operations><op name='monitor' interval='9'/></operations></primitive>",
        set("instance_attributes", "", "a=template b=template"),
        set("meta_attributes", "", "priority=3"),
        set("utilization", "", "cpu=2"),
        set("instance_attributes", "", "a=own"),
    );
    let configuration = accepted(&with_xml("", "resources", &xml));
    let [x] = configuration.primitives().collect::<Vec<_>>()[..] else {
        panic!("a template is not a resource")
    };
    assert_eq!((x.agent.to_string(), parameters(x)), ("lsb:db".into(), "a=own b=template".into()));
    assert_eq!((x.options.priority.value(), listed(&x.utilization[0].values)), (3, "cpu=2".into()));
    let own = x.operations.iter().filter(|operation| operation.id.is_some());
    let own: Vec<_> = own.map(|op| (&*op.name, op.interval.as_secs(), op.timeout.as_secs())).collect();
    assert_eq!(own, [("monitor", 9, 20), ("stop", 0, 7)]);
}

#[test]
fn invalid_values_have_pacemakers_fallback() {
    let text = "property symmetric-cluster=maybe no-quorum-policy=panic
        primitive x Dummy meta is-managed=maybe priority=7x migration-threshold=-1 requires=luck op start timeout=soon
        clone c x meta clone-node-max=2";
    let configuration = read(&cib(text)).configuration;
    let defaults = accepted(&cib("")).options;
    assert_eq!(configuration.options, defaults);
    let Primitive { options, operations, .. } = configuration.primitive("x").unwrap();
    assert_eq!((options.is_managed, options.requires), (false, None));
    assert_eq!([options.priority, options.migration_threshold], [7, 1].map(Score::new));
    assert_eq!(
        (operations[0].timeout.as_secs(), configuration.resources[0].as_clone().unwrap().node_max),
        (20, 1)
    );
}

#[test]
fn a_cib_of_pacemaker_1_is_upgraded() {
    let properties = "default-resource-stickiness=5 is_managed_default=false default-action-timeout=9 stonith_enabled=false \
                      default-resource-failure-stickiness=-INFINITY";
    let text = format!(
        "<cib validate-with='pacemaker-1.2'><configuration><crm_config>{}</crm_config><rsc_defaults>{}</rsc_defaults>
         <resources><primitive id='x' class='lsb' type='x'><operations><op name='start' requires='nothing'>{}</op>
         </operations></primitive></resources></configuration></cib>",
        set("cluster_property_set", "", properties),
        set("meta_attributes", "", "resource-stickiness=6"),
        set("instance_attributes", "", "on-fail=block"),
    );
    let mut old = Element::parse(&text).unwrap();
    let configuration = accepted(&old);
    let Primitive { options, operations, .. } = configuration.primitive("x").unwrap();
    assert!(!configuration.options.is_fencing_enabled && !options.is_managed);
    assert_eq!([options.stickiness.unwrap(), options.migration_threshold], [6, 1].map(Score::new));
    assert_eq!(options.requires, Some(Requires::Nothing));
    assert_eq!((operations[0].timeout.as_secs(), operations[0].on_fail), (9, Some(OnFail::Block)));

    let newer = Element::parse("<rsc_location id='l' rsc='x' node='a' score='1' role='Promoted'/>").unwrap();
    old.child_mut("configuration").child_mut("constraints").children.push(newer);
    repair(&mut old);
    assert_eq!(old.get("validate-with"), Some("pacemaker-3.7"));
    assert_eq!(accepted(&old).primitive("x").unwrap().options, *options);
}

#[test]
fn saved_forms_of_crm_text_give_the_clean_result() {
    let clean = cib(
        "primitive x Dummy params a='1 \"2\"' op monitor interval=9 depth=0\nclone xs x meta clone-max=2\n",
    );
    for saved in [
        &b"\xef\xbb\xbf# r\xe9seau \\\r\nprimitive x Dummy \\\r\n params a='1 \"2\"' \\ \r\n op monitor interval=9 depth=0\r\nclone xs x meta clone-max=2"[..],
        b"# CR\rprimitive x Dummy params a='1 \"2\"' \\\r op monitor interval=9 depth=0\rclone xs x meta clone-max=2\r",
        b"clone xs x clone-max=2\nprimitive x Dummy a=\"1 \\\"2\\\"\"\\\n op monitor interval=9 op_params depth=0\ncommit\n",
    ] {
        assert_eq!(crm::show(&cib(&conf::decode(saved)), &[]), crm::show(&clean, &[]));
    }
}

#[test]
fn saved_forms_of_xml_give_the_clean_result() {
    let clean = Element::parse("<cib><node uname='é'/></cib>").unwrap();
    for saved in [
        &b"\xef\xbb\xbf<cib>\r\n<!-- r\xe9seau -->\r\n<node uname='\xc3\xa9'/></cib>"[..],
        b"<?xml version='1.0' encoding='ISO-8859-1'?><cib><node uname='\xe9'/></cib>",
        b"\n<?xml version='1.0'?><cib><node uname='\xc3\xa9'/></cib>",
    ] {
        assert_eq!(Element::from_bytes(saved).unwrap(), clean);
    }
    assert_eq!(Element::from_bytes(b"<cib>\n<node uname='\xe9'/></cib>").unwrap_err().line, 2);
}

#[test]
fn an_invalid_utilization_counts_by_its_leading_digits_with_a_warning() {
    let text = "node a utilization cpu=1.5 disk=7; primitive x Dummy utilization cpu=many memory=4G";
    let reading = crate::read(&crate::cib(&text.replace("; ", "\n")));
    let configuration = &reading.configuration;
    assert_eq!(listed(&configuration.nodes[0].utilization), "cpu=1 disk=7");
    assert_eq!(listed(&configuration.primitive("x").unwrap().utilization[0].values), "cpu=0 memory=4");
    assert!(reading.findings.is_empty(), "{:?}", reading.findings);
    assert_eq!(reading.warnings.iter().filter(|text| text.contains("whole number")).count(), 3);
}

#[test]
fn a_score_of_any_length_is_infinite() {
    let scores = ["99999999999999999999", "-99999999999999999999"].map(cluster_cib::score);
    assert_eq!(scores, [Some(1_000_000), Some(-1_000_000)]);
}
