//! A cluster whose stored CIB has an unsupported constraint, and an id that Pacemaker rejects.

use std::time::Duration;

use fixtures::{TestLab, can_run, cluster};

const TIMEOUT: Duration = Duration::from_secs(30);

const NODES: [(&str, &str); 2] = [("a", "10.1.0.2"), ("b", "10.1.0.3")];

/// A resource agent that is active while /run/NAME exists, and saves the environment of each action.
const AGENT: &str = r#"#!/bin/sh
state=/run/$OCF_RESOURCE_INSTANCE
env > $state.new; mv $state.new $state.$1
case $1 in
    start) touch $state;;
    stop) rm -f $state;;
    monitor) test -e $state || exit 7;;
esac"#;

const CIB: &str = r#"<cib validate-with="pacemaker-3.0" epoch="5" num_updates="0" admin_epoch="0"><configuration>
<crm_config><cluster_property_set id="o"><nvpair id="o1" name="stonith-enabled" value="false"/></cluster_property_set></crm_config>
<nodes><node id="1" uname="a"><instance_attributes id="1-instance_attributes"/></node><node id="2" uname="b"/></nodes>
<resources>
  <primitive id="db" class="ocf" provider="test" type="file"/>
  <clone id="webs"><primitive id="web" class="ocf" provider="test" type="file">
    <operations><op id="m" name="monitor" interval="200ms" OCF_CHECK_LEVEL="10"/></operations></primitive></clone>
</resources>
<constraints><rsc_ticket id="granted" rsc="db" ticket="site"/></constraints>
</configuration></cib>"#;

#[test]
fn a_stored_unsupported_setting_holds_its_resource_until_it_is_deleted() {
    if !can_run("a_stored_unsupported_setting_holds_its_resource_until_it_is_deleted") {
        return;
    }
    let lab = TestLab::pair("cib");
    cluster::configure(&lab, &NODES, None, cluster::TOKEN_MS);
    for (server, _) in NODES {
        lab.inside(
            server,
            &format!(
                "rm -rf /var/lib/pacemaker; mkdir -p /var/lib/pacemaker/cib /usr/lib/ocf/resource.d/test
                 echo '{CIB}' > /var/lib/pacemaker/cib/cib.xml
                 cd /usr/lib/ocf/resource.d/test; echo '{AGENT}' > file; chmod +x file
                 printf '#!/bin/sh\\ngrep -q action=monitor && test ! -e /run/broken' > /usr/sbin/fence_test
                 chmod +x /usr/sbin/fence_test"
            ),
        );
        cluster::daemon(&lab, server, "cluster daemon");
    }
    let variables =
        "CRM_meta_interval=200 CRM_meta_clone=1 CRM_meta_clone_max=2 CRM_meta_on_node=b OCF_CHECK_LEVEL=10";
    lab.wait_until(
        TIMEOUT,
        "b",
        &format!("for v in {variables}; do grep -q \"$v$\" /run/web.monitor || exit 1; done"),
    );
    lab.inside("b", "! grep 1-instance_attributes /var/lib/pacemaker/cib/cib.xml");
    lab.inside(
        "a",
        "! crm configure verify 2> /run/said && grep 'rsc_ticket.*unsupported.*held as they are: db' /run/said",
    );
    lab.wait_until(TIMEOUT, "a", "lockstep status | grep rsc_ticket");

    lab.inside("a", "cibadmin -Q -n > /run/before; ! crm configure property enable-acl=true 2> /run/said");
    lab.inside("a", "grep 'enable-acl=true.*unsupported' /run/said && cibadmin -Q -n | cmp - /run/before");
    lab.inside("a", "crm -w node standby b && test ! -e /run/db");
    lab.inside("b", "test ! -e /run/web && test ! -e /run/db");
    lab.inside("a", "crm -w configure delete granted && test -e /run/db && crm configure verify");

    lab.inside("a", "crm -w configure primitive power stonith:fence_test op monitor interval=200ms");
    lab.inside("a", "crm status | grep 'power.*Started a' && touch /run/broken");
    lab.wait_until(TIMEOUT, "a", "crm status | grep 'power .* monitor on a returned'");
}
