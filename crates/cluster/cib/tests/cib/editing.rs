//! Edits change what they name, and nothing else.

use cluster_cib::{Element, adjust, crm};
use cluster_manager_api::Adjustment;
use cluster_model::TargetRole;

use crate::{accepted, cib, statements, updated};

/// Much of it has no words in crm text, or no meaning to Lockstep.
const FOREIGN: &str = r##"<cib validate-with="pacemaker-3.0" epoch="1" num_updates="0" admin_epoch="0"><configuration>
<crm_config><cluster_property_set id="own"><nvpair id="o1" name="stonith-enabled" value="false"/></cluster_property_set></crm_config>
<nodes><node id="1" uname="a" type="member"><utilization id="u"><nvpair id="u1" name="cpu" value="2"/></utilization></node></nodes>
<resources>
<template id="t" class="lsb" type="x"/>
<primitive id="db" class="lsb" type="db" description="The database"><!-- Ask Ann first -->
  <instance_attributes id="s"><rule id="r" score="1"><expression id="e" attribute="#uname" operation="eq" value="a"/></rule>
  <nvpair id="s1" name="nic" value="it's &quot;0&quot;\"/></instance_attributes></primitive>
<primitive id="web" class="lsb" type="web"><instance_attributes id-ref="s"/></primitive>
</resources>
<constraints><rsc_ticket id="k" rsc="db" ticket="site"/></constraints>
<tags><tag id="both"><obj_ref id="db"/><obj_ref id="web"/></tag></tags>
<alerts><alert id="mail" path="/bin/true"/></alerts>
</configuration></cib>"##;

fn replaced(mut cib: Element, edit: impl Fn(String) -> String) -> Element {
    let text = edit(crm::show(&cib, &[]));
    crm::replace(&mut cib, statements(&text).unwrap_or_else(|why| panic!("{why}"))).unwrap();
    cib
}

#[test]
fn what_lockstep_does_not_know_survives_an_edit() {
    let before = Element::parse(FOREIGN).unwrap();
    assert_eq!(replaced(before.clone(), |text| text).to_string(), before.to_string());
    let after = replaced(before.clone(), |text| text.replace("lsb:x", "lsb:y"));
    assert_eq!(after.to_string(), before.to_string().replace("type=\"x\"", "type=\"y\""));
    assert!(after.to_string().contains("<!-- Ask Ann first -->"));
}

#[test]
fn an_edit_removes_what_it_leaves_out() {
    let before =
        cib("node a\nprimitive f stonith:fence_x\nfencing_topology f\nrsc_defaults resource-stickiness=1");
    assert_eq!(crm::show(&replaced(before, |_| "node a".to_owned()), &[]), "node a: a\n");
}

#[test]
fn an_option_is_changed_where_it_is() {
    let after = updated(
        cib("property own: stonith-enabled=false"),
        "property stonith-enabled=true\nproperty agent: x=1",
    );
    assert_eq!(
        crm::show(&after, &[]),
        "property own: \\\n\tstonith-enabled=true\nproperty agent: \\\n\tx=1\n"
    );
}

#[test]
fn deleting_a_resource_removes_the_references_to_it() {
    let mut cib = cib("primitive x Dummy\nprimitive y Dummy\nprimitive z Dummy\ngroup g x\nclone c g
        order o Mandatory: c y z\nlocation l g 1: a");
    crm::delete(&mut cib, &["x"]).unwrap();
    let configuration = accepted(&cib);
    assert_eq!((configuration.resources.len(), configuration.orders.len()), (2, 1));
}

#[test]
fn stopping_a_resource_overrides_members_and_other_sets() {
    let mut cib = cib("primitive x Dummy meta shared: target-role=Started
        primitive y Dummy meta $id-ref=shared
        primitive z Dummy meta a=1 meta 9: target-role=Started
        primitive m Dummy meta target-role=Started\ngroup g m");
    for id in ["y", "z", "g"] {
        adjust(&mut cib, &Adjustment::TargetRole(id.into(), Some("Stopped".into())), &[]).unwrap();
    }
    let configuration = accepted(&cib);
    let stopped: Vec<&str> = configuration
        .primitives()
        .filter(|p| p.options.target_role == TargetRole::Stopped)
        .map(|p| &*p.id)
        .collect();
    assert_eq!(stopped, ["y", "z", "m"]);
}

#[test]
fn what_crm_shell_reads_it_writes() {
    let text = "node 1: a \\
\tattributes standby=off
primitive fence stonith:null \\
\tparams hostlist=\"a b\"
primitive ip IPaddr2 \\
\tparams ip=10.0.0.9 nic=\"eth0 eth1\" \\
\tmeta target-role=Started
primitive disk ocf:lockstep:drbd \\
\tparams drbd_resource=r0 \\
\top monitor interval=10s role=Master
group site ip
ms disks disk \\
\tmeta notify=true
location l ip 100: a
location m disks rule $role=Master 50: #uname eq a
colocation c inf: site disks:Master
order o Mandatory: disks:promote site:start symmetrical=true
order p Mandatory: ip ( site fence ) disks:promote
property cib-bootstrap-options: \\
\tstonith-enabled=false
rsc_defaults rsc-options: \\
\tresource-stickiness=100
";
    let cib = cib(text);
    assert_eq!(crm::show(&cib, &[]), text);
    assert_eq!(Element::parse(&cib.to_string()).unwrap(), cib);
}
