//! Whatever Lockstep writes passes Pacemaker's `crm_verify`.

use std::io::Write;
use std::process::{Command, Stdio};

use cluster_cib::{Element, adjust, crm, repair, validate_change};
use cluster_manager_api::{Adjustment, Move};

use crate::{accepted, cib, is_installed, statements};

const CRM_VERIFY: &str = "/usr/sbin/crm_verify";

const SEEDS: u64 = 12;
const STEPS: usize = 60;

const NODES: [&str; 2] = ["a", "2b.example"];

/// Some of these equal ids that are generated for others.
const IDS: &[&str] = &["x", "y", "x-meta_attributes", "x-monitor-0", "nodes-1", "g", "c"];

/// `%` stands for a random id, and `&` for a node.
const STATEMENTS: &[&str] = &[
    "primitive % Dummy",
    "primitive % Dummy params a=1 params 'b/c=<&>' meta target-role=Started meta is-managed=true",
    "primitive % Dummy op monitor op monitor interval=1.5s role=promoted OCF_CHECK_LEVEL=10 enabled=yes op stop on-fail=BLOCK",
    "primitive % systemd:unit@1 utilization cpu=1 op monitor interval=PT1M op_meta timeout=9",
    "primitive f stonith:fence_x params pcmk_host_map=a:1,2\nfencing_topology f",
    "group g % %",
    "clone c % meta inf: clone-max=2",
    "ms c %",
    "location l % inf: &",
    "location m % rule $role=promoted -inf: #uname ne & and #uname ne w rule 5: defined #uname",
    "location n { % % } mandatory: &",
    "colocation with inf: % % influence=true",
    "colocation apart -inf: % ( % % )",
    "order o inf: % % symmetrical=no",
    "order p 0: % % %",
    "node & attributes #site=1 utilization cpu=2",
    "property cluster-infrastructure=cman expected-quorum-votes=2 stonith-action=poweroff",
    "property cib-bootstrap-options: maintenance-mode= batch-limit=9",
    "property 1st: x/y=1",
    "rsc_defaults resource-stickiness=1",
    "op_defaults timeout=9",
];

fn verify(cib: &Element, context: &str) {
    let mut command = Command::new(CRM_VERIFY);
    let mut child =
        command.args(["-VV", "--xml-pipe"]).stdin(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
    child.stdin.take().unwrap().write_all(cib.to_string().as_bytes()).unwrap();
    let output = child.wait_with_output().unwrap();
    assert!(output.status.success(), "{context}: {}\n{cib}", String::from_utf8_lossy(&output.stderr));
}

fn change(cib: &mut Element, random: &mut fastrand::Rng) -> Result<(), cluster_cib::EditError> {
    let mut pick = |from: &[&'static str]| from[random.usize(..from.len())];
    let id = pick(IDS).to_owned();
    let node = pick(&NODES).to_owned();
    let nodes = NODES.map(str::to_owned);
    match pick(&[
        "statement",
        "statement",
        "statement",
        "statement",
        "edit",
        "delete",
        "stop",
        "manage",
        "move",
        "standby",
    ]) {
        "statement" => {
            let template = pick(STATEMENTS).replace(" &", &format!(" {node}"));
            let text: String =
                template.chars().map(|c| if c == '%' { pick(IDS).to_owned() } else { c.into() }).collect();
            crm::update(cib, statements(&text).unwrap())
        }
        "edit" => crm::replace(cib, statements(&crm::show(cib, &[]).replace("a=1", "a=2")).unwrap()),
        "delete" => crm::delete(cib, &[&id]),
        "stop" => adjust(
            cib,
            &Adjustment::TargetRole(id, Some(pick(&["Stopped", "Started", "Master"]).into())),
            &nodes,
        ),
        "manage" => adjust(cib, &Adjustment::Managed(id, false), &nodes),
        "move" => adjust(cib, &Adjustment::Move(id, Some(Move::From(node))), &nodes),
        _ => adjust(cib, &Adjustment::Standby(node, true), &nodes),
    }
}

#[test]
fn random_changes_leave_a_valid_cib() {
    if !is_installed("random_changes_leave_a_valid_cib", CRM_VERIFY) {
        return;
    }
    let mut accepted = 0;
    for seed in 0..SEEDS {
        let mut random = fastrand::Rng::with_seed(seed);
        let mut current = cib("node 1: a\nnode 2: 2b.example\nproperty stonith-enabled=false");
        for step in 1..=STEPS {
            let mut next = current.clone();
            if change(&mut next, &mut random).is_ok() && validate_change(&current, &next).is_ok() {
                assert_eq!(repair(&mut next), Vec::<String>::new(), "seed {seed}, step {step}");
                current = next;
                accepted += 1;
            }
            if step % 15 == 0 {
                verify(&current, &format!("seed {seed}, step {step}"));
            }
        }
    }
    assert!(accepted > SEEDS as usize * STEPS / 3, "only {accepted} changes were accepted");
}

#[test]
fn a_cib_of_the_last_release_is_served_and_repaired() {
    let text = r#"<cib crm_feature_set="3.0.11" validate-with="pacemaker-3.0" epoch="7" num_updates="0" admin_epoch="0"><configuration>
        <crm_config><cluster_property_set id="o"><nvpair id="o1" name="stonith-enabled" value="false"/></cluster_property_set></crm_config>
        <nodes><node id="1" uname="a"><instance_attributes id="1-instance_attributes">
          <nvpair id="1-instance_attributes-standby" name="standby" value="on"/></instance_attributes></node></nodes>
        <resources><primitive id="x" class="ocf" provider="heartbeat" type="Dummy">
          <meta_attributes id="x-meta_attributes"/><meta_attributes id="x-meta_attributes"/>
          <operations><op name="monitor" interval="9" depth="0" id="x-monitor-9"/></operations></primitive>
          <primitive id="y" class="ocf" provider="heartbeat" type="Dummy"/></resources>
        <constraints><rsc_order id="order" score="INFINITY" first="x" then="y"/></constraints></configuration></cib>"#;
    let mut stored = Element::parse(text).unwrap();
    assert_eq!(accepted(&stored).nodes[0].attributes["standby"], "on");
    assert!(!repair(&mut stored).is_empty());
    assert!(stored.to_string().contains(r#"<nvpair id="nodes-1-standby""#), "{stored}");
    if is_installed("a_cib_of_the_last_release_is_served_and_repaired", CRM_VERIFY) {
        verify(&stored, "repaired");
    }
}
