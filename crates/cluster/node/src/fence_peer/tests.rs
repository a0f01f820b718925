use std::time::Duration;

use cluster_api::membership::{NodeStatus, NodeTimes, Status};
use cluster_cib::Element;
use cluster_manager_api::{Instance, Level, Report};
use drbd_conf::cluster_nodes::HostIdentity;

use super::is_overdue;
use super::peer::{Peer, Resources, Verdict, is_clean_down};

/// A cluster as its first node sees it. Each node is `NAME STATE`, or `NAME STATE HOST` if it has recorded its host
/// name. The state is `absent`, or that of the resource r0 on a member: `running`, `stopped` or `unreported`.
struct Cluster<'a>(&'a [&'a str]);

impl Cluster<'_> {
    fn nodes(&self) -> impl Iterator<Item = (u32, Vec<&str>)> {
        (0..).zip(self.0.iter().map(|node| node.split(' ').collect()))
    }

    fn status(&self) -> Status {
        let node = |(id, words): (u32, Vec<&str>)| NodeStatus {
            id,
            name: words[0].to_owned(),
            links: vec![(format!("10.0.0.{id}"), true)],
            votes: 1,
            is_member: words[1] != "absent",
            is_reachable: words[1] != "absent",
            times: NodeTimes::default(),
        };
        Status { nodes: self.nodes().map(node).collect(), write_lease_ms: Some(1), ..Status::default() }
    }

    fn cib(&self) -> Element {
        let mut nodes = String::new();
        let mut states = String::new();
        for (id, words) in self.nodes() {
            let name = words[0];
            let host =
                words.get(2).map(|host| format!(r#"<nvpair id="h{id}" name="drbd-host" value="{host}"/>"#));
            nodes += &format!(
                r#"<node id="{id}" uname="{name}"><instance_attributes id="n{id}">{}</instance_attributes></node>"#,
                host.unwrap_or_default()
            );
            if words[1] == "absent" {
                states += &format!(
                    r#"<node_state uname="{name}" in_ccm="0" crmd="0" join="down" expected="down"/>"#
                );
            }
        }
        let text = format!(
            r#"<cib have-quorum="1"><configuration><nodes>{nodes}</nodes><resources><master id="disks">
               <primitive id="disk" class="ocf" provider="lockstep" type="drbd"><instance_attributes id="p">
               <nvpair id="r" name="drbd_resource" value="r0"/></instance_attributes></primitive>
               </master></resources></configuration><status>{states}</status></cib>"#
        );
        Element::parse(&text).unwrap()
    }

    fn resources(&self) -> Resources {
        let report = |(_, words): (u32, Vec<&str>)| {
            let level = match words[1] {
                "running" => Level::Started,
                "stopped" => Level::Stopped,
                _ => return None,
            };
            let instance = Instance { level, ..Instance::default() };
            Some((words[0].to_owned(), Report::from([("disk".to_owned(), instance)])))
        };
        Resources::new(&self.cib(), self.nodes().filter_map(report))
    }
}

fn peer(names: &str, address: &str) -> Peer {
    let names = names.split_whitespace().map(str::to_owned).collect();
    Peer::new(HostIdentity { resource: "r0".to_owned(), names, address: address.parse().ok() })
}

/// `unknown`, `fenced`, or the nodes that may write.
fn judge(peer: &mut Peer, status: &Status, resources: &Resources) -> String {
    match peer.judge(status, resources) {
        Verdict::Unknown => "unknown".to_owned(),
        Verdict::CannotWrite => "fenced".to_owned(),
        Verdict::MayWrite(nodes) => nodes.iter().map(|node| &*node.name).collect::<Vec<_>>().join(" "),
    }
}

#[test]
fn the_peer_is_found_under_any_node_name() {
    let cases: &[(&[&str], &str)] = &[
        (&["srv1 running", "SRV2 absent"], "fenced"),
        (&["alpha running srv1", "beta absent srv2.example.org"], "fenced"),
        (&["alpha running srv1", "beta stopped srv2.example.org"], "fenced"),
        (&["alpha running srv1", "beta running srv2.example.org"], "beta"),
        (&["alpha running srv1", "beta unreported srv2.example.org"], "beta"),
        (&["srv1 running", "beta absent srv2", "voter unreported"], "fenced"),
        (&["srv1 running", "beta running srv2", "voter absent"], "beta"),
        // Crossed names.
        (&["srv2 running srv1", "srv1 absent srv2"], "fenced"),
        (&["srv1 running", "beta unreported srv2", "srv2 absent voter"], "beta"),
        // Nothing is recorded.
        (&["srv1 running", "beta running", "srv2 absent"], "beta"),
        (&["alpha running", "beta running"], "beta"),
        // The peer may be outside the cluster.
        (&["alpha running", "beta absent"], "unknown"),
        (&["srv1 running", "beta stopped srv3"], "unknown"),
        (&["srv2 running", "srv1 absent"], "unknown"),
    ];
    for (nodes, expected) in cases {
        let cluster = Cluster(nodes);
        let verdict =
            judge(&mut peer("srv2.example.org", "192.168.9.2"), &cluster.status(), &cluster.resources());
        assert_eq!(verdict, *expected, "{nodes:?}");
    }
}

#[test]
fn every_host_of_the_peers_section_must_be_out() {
    let cluster = Cluster(&["a running", "b absent", "c unreported"]);
    assert_eq!(judge(&mut peer("b c", ""), &cluster.status(), &cluster.resources()), "c");
}

#[test]
fn a_missing_report_does_not_clear_a_member() {
    let mut peer = peer("srv2", "");
    for (beta, expected) in [("beta running", "beta"), ("beta unreported", "beta"), ("beta absent", "fenced")]
    {
        let cluster = Cluster(&["srv1 running", beta, "srv2 absent"]);
        assert_eq!(judge(&mut peer, &cluster.status(), &cluster.resources()), expected);
    }
}

#[test]
fn the_peer_counts_as_fenced_only_under_a_write_lease() {
    let status = || Cluster(&["a running", "b absent"]).status();
    for mut peer in [peer("b", ""), peer("", "10.0.0.1"), peer("B.example.org", "10.0.1.1")] {
        for (status, expected) in [
            (status(), "fenced"),
            (Status { write_lease_ms: None, ..status() }, "b"),
            (Status { awaits_startup_fencing: true, ..status() }, "b"),
        ] {
            assert_eq!(judge(&mut peer, &status, &Resources::default()), expected);
            assert_eq!(peer.is_out_with_all_others(&status), expected == "fenced");
        }
    }
    assert!(!peer("web", "").is_out_with_all_others(&status()));
    assert!(!peer("a.example.org", "").is_out_with_all_others(&status()));
    assert!(
        !peer("b", "").is_out_with_all_others(&Cluster(&["a running", "b absent", "c running"]).status())
    );
}

#[test]
fn the_higher_node_id_fences_a_member_later() {
    let is_overdue = |status: &Status, waited_s| {
        is_overdue(status, &status.nodes[1 - status.node as usize], Duration::from_secs(waited_s))
    };
    let status = || Cluster(&["a running", "b running"]).status();
    assert_eq!([29, 30].map(|waited_s| is_overdue(&status(), waited_s)), [false, true]);
    assert_eq!([44, 45].map(|waited_s| is_overdue(&Status { node: 1, ..status() }, waited_s)), [false, true]);
    assert!(!is_overdue(&Status { write_lease_ms: None, ..status() }, 60));
    assert!(!is_overdue(&Cluster(&["a running", "b absent"]).status(), 60));
}

#[test]
fn the_peer_is_found_in_pacemakers_cib() {
    let is_down = |nodes: &[&str]| peer("srv2.example.org", "").is_down_in(&Cluster(nodes).cib());
    assert_eq!(is_down(&["srv1 running", "srv2 absent"]), Some(true));
    assert_eq!(is_down(&["alpha running", "beta absent srv2.example.org"]), Some(true));
    assert_eq!(is_down(&["alpha running", "beta running srv2", "srv2 absent voter"]), Some(false));
    assert_eq!(is_down(&["alpha running", "beta absent"]), None);
}

#[test]
fn a_lost_pacemaker_node_is_not_cleanly_down() {
    let is_down = |text: &str| is_clean_down(&Element::parse(text).unwrap(), "drbd1");
    let cib = |quorum: u8, rest: &str| {
        let state = format!("<node_state id=\"2\" uname=\"drbd1\" {rest}/>");
        format!("<cib have-quorum=\"{quorum}\"><status><node_state uname=\"w\"/>{state}</status></cib>")
    };
    let state = |rest: &str| cib(1, rest);
    assert!(is_down(&state(r#"in_ccm="false" crmd="offline" join="down" expected="down""#)));
    assert!(is_down(&state(r#"in_ccm="0" crmd="0" join="down" expected="down""#)));
    assert!(!is_down(&cib(0, r#"in_ccm="false" crmd="offline" join="down" expected="down""#)));
    assert!(!is_down(&state(r#"in_ccm="false" crmd="offline" join="down" expected="member""#)));
    assert!(!is_down(&state(r#"in_ccm="true" crmd="online" join="member" expected="member""#)));
}
