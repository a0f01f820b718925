//! The status section.

use cluster_cib::{Element, check_schedulable, read_status, write_status};
use cluster_model::{ExecutionStatus, Join};

use crate::{cib, with_xml};

const RECORDED: &str = r#"<cib have-quorum="true" dc-uuid="1"><status>
<node_state id="1" uname="a" in_ccm="true" crmd="online" join="member" expected="member">
  <transient_attributes><instance_attributes><nvpair name="fail-count-x#start_0" value="1"/></instance_attributes></transient_attributes>
  <lrm><lrm_resources><lrm_resource id="x" class="lsb" type="x">
    <lrm_rsc_op id="x_last_failure_0" operation="start" call-id="2" rc-code="1" op-status="2" transition-key="4:7:0:u" exit-reason="late"/>
    <lrm_rsc_op id="x_start_0" operation="start" call-id="5" op-digest="d" op-force-restart=" a b " op-restart-digest="r"/>
    <lrm_rsc_op id="x_last_0" operation="migrate_to" call-id="-1" rc-code="193" op-status="-1" migrate_source="a" migrate_target="b"/>
    <lrm_rsc_op id="x_monitor_9000" operation="monitor" interval="9000" call-id="6" transition-key="5:8:8:u" last-rc-change="77"/>
  </lrm_resource></lrm_resources></lrm></node_state>
<node_state id="2" uname="b" in_ccm="0" crmd="1700000000"/>
<node_state id="far" uname="far" remote_node="true"/>
</status></cib>"#;

#[test]
fn a_status_is_read() {
    let status = read_status(&Element::parse(RECORDED).unwrap()).unwrap();
    assert_eq!(
        (status.has_quorum, status.has_lost_quorum, status.dc_id.as_deref()),
        (true, false, Some("1"))
    );
    let nodes: Vec<_> =
        status.nodes.iter().map(|node| (node.is_member, node.has_controller, node.join)).collect();
    assert_eq!(nodes, [(Some(true), true, Some(Join::Member)), (Some(false), true, None)]);
    assert_eq!(status.nodes[0].attributes["fail-count-x#start_0"], "1");
    let [failure, start, pending, monitor] = &status.nodes[0].resources[0].operations[..] else { panic!() };
    assert!(failure.is_last_failure && !start.is_last_failure);
    assert_eq!((failure.execution, &failure.transition), (ExecutionStatus::Timeout, &Some((7, "u".into()))));
    assert_eq!(start.restart, Some((vec!["a".into(), "b".into()], "r".into())));
    assert_eq!((pending.call_id, &pending.migration), (-1, &Some(("a".into(), "b".into()))));
    assert_eq!((monitor.interval_ms, monitor.expected_code, monitor.changed_s), (9000, Some(8), Some(77)));
}

#[test]
fn a_written_status_reads_the_same_and_has_pacemakers_ids() {
    let mut status = read_status(&Element::parse(RECORDED).unwrap()).unwrap();
    for record in &mut status.nodes[0].resources[0].operations {
        record.feature_set = Some("3.16.1".into());
        record.transition.get_or_insert((1, "u".into()));
    }
    let mut written = cib("node 1: a");
    write_status(&mut written, &Default::default());
    write_status(&mut written, &status);
    assert_eq!(read_status(&Element::parse(&written.to_string()).unwrap()).unwrap(), status);
    let records = written.descendants().into_iter().filter(|element| element.name == "lrm_rsc_op");
    assert_eq!(
        Vec::from_iter(records.map(Element::id)),
        ["x_last_failure_0", "x_start_0", "x_last_0", "x_monitor_9000"]
    );
}

#[test]
fn a_damaged_record_is_named() {
    for (old, new, named) in [
        (r#"call-id="5""#, r#"call-id="five""#, "`x_start_0` in the status section is invalid: `call-id`"),
        (r#"op-status="2""#, r#"op-status="12""#, "`op-status`"),
        (r#"operation="monitor""#, "", "`operation`"),
    ] {
        let why = read_status(&Element::parse(&RECORDED.replace(old, new)).unwrap()).unwrap_err();
        assert!(why.to_string().contains(named), "{why}");
    }
}

#[test]
fn what_only_pacemaker_can_schedule_is_refused_by_name() {
    assert_eq!(check_schedulable(&cib("primitive x upstart:x meta container=y")), Ok(()));
    for (cib, named) in [
        (with_xml("", "resources", "<bundle id='b'/>"), "bundle `b`"),
        (with_xml("", "constraints", "<rsc_ticket id='k' rsc='x' ticket='site'/>"), "ticket `site`"),
        (with_xml("", "nodes", "<node id='9' uname='far' type='remote'/>"), "remote node `far`"),
        (cib("primitive far ocf:pacemaker:remote"), "remote node `far`"),
        (cib("primitive vm VirtualDomain meta remote-node=guest"), "guest node `guest`"),
    ] {
        let why = check_schedulable(&cib).unwrap_err().to_string();
        assert_eq!(why, format!("the {named} is unsupported: run this cluster under Pacemaker itself"));
    }
}
