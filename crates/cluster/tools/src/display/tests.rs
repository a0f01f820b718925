//! The display of a daemon's status.

use cluster_cib::Element;
use cluster_manager_api::{Instance, Level, Report, Status, fingerprint};
use jiff::ZonedDateTime;

use super::{Options, Section, Snapshot, Source, pacemaker_1_1, status_text};

/// The resources for which Pacemaker 2.1.5 printed the files in tests/crm_mon.
const RESOURCES: &str = include_str!("../../tests/crm_mon/resources.xml");

const A: (&str, &str) = ("a", "one ping disk p1 p2");
const B: (&str, &str) = ("b", "ip web ping disk=Promoted p1 p2");
const C: (&str, &str) = ("c", "ping p1 p2");

fn cib(change: impl Fn(&mut Element)) -> Element {
    let mut cib = cluster_cib::empty();
    *cib.child_mut("configuration").child_mut("resources") = Element::parse(RESOURCES).unwrap();
    change(cib.child_mut("configuration"));
    cib
}

/// `("a", "one disk=Promoted")` means that node `a` is a member, runs `one` and has promoted `disk`.
fn status(cib: &Element, nodes: &[(&str, &str)]) -> Status {
    let configuration = cluster_cib::read(cib, &ZonedDateTime::now()).configuration;
    let report = |words: &str| -> Report {
        let instance = |primitive: &cluster_model::Primitive| {
            let level = match words.split(' ').find(|word| word.split('=').next() == Some(&primitive.id)) {
                Some(word) if word.ends_with("=Promoted") => Level::Promoted,
                Some(_) => Level::Started,
                None => Level::Stopped,
            };
            (
                primitive.id.clone(),
                Instance { level, fingerprint: fingerprint(primitive), ..Instance::default() },
            )
        };
        configuration.primitives().map(instance).collect()
    };
    Status {
        cib: cib.to_string(),
        coordinator: Some("a".to_owned()),
        has_quorum: true,
        reports: nodes.iter().map(|(node, words)| ((*node).to_owned(), report(words))).collect(),
        nodes: ["a", "b", "c"].map(str::to_owned).into(),
        ..Status::default()
    }
}

fn snapshot(status: Status) -> Snapshot {
    Source::from_daemon(status).read(&ZonedDateTime::now()).unwrap()
}

/// Compares from the line with the node count onwards, without the section that Pacemaker lacks.
fn assert_same(status: Status, shows_inactive: bool, golden: &str) {
    let mut options = Options { shows_inactive, ..Options::full() };
    options.sections.remove(&Section::Reasons);
    let part = |text: &str| {
        let lines = text.lines().skip_while(|line| !line.ends_with("nodes configured"));
        lines.map(str::trim_end).collect::<Vec<_>>().join("\n")
    };
    assert_eq!(part(&status_text(&snapshot(status), &options)), part(golden));
}

#[test]
fn output_matches_pacemaker() {
    let plain = cib(|_| {});
    assert_same(status(&plain, &[A, B, C]), true, include_str!("../../tests/crm_mon/normal.txt"));
    assert_same(status(&plain, &[A, B]), true, include_str!("../../tests/crm_mon/lost.txt"));
    assert_same(status(&plain, &[A, B]), false, include_str!("../../tests/crm_mon/lost-active.txt"));
    let standby = cib(|configuration| {
        let mut node = Element::new("node").with("id", "3").with("uname", "c");
        node.set_pair("instance_attributes", "standby", Some("on"));
        configuration.child_mut("nodes").children.push(node);
    });
    assert_same(status(&standby, &[A, B, ("c", "")]), true, include_str!("../../tests/crm_mon/standby.txt"));
    let maintenance = cib(|configuration| {
        configuration.child_mut("crm_config").set_pair(
            "cluster_property_set",
            "maintenance-mode",
            Some("true"),
        );
    });
    assert_same(status(&maintenance, &[A, B, C]), true, include_str!("../../tests/crm_mon/maintenance.txt"));
}

#[test]
fn resources_on_an_unclean_node_wait_for_fencing() {
    let mut status = status(&cib(|_| {}), &[A, B, C]);
    status.unclean.extend(status.reports.remove_entry("b"));
    status.awaiting_fencing.extend(["ip", "web"].map(str::to_owned));
    let text = status_text(&snapshot(status), &Options::full());
    for line in
        ["Node b: UNCLEAN (offline)", "Started b (UNCLEAN)", "* ip, web: it waits for the fencing of b\n"]
    {
        assert!(text.contains(line), "{line} is missing in\n{text}");
    }
}

#[test]
fn the_daemons_reason_comes_before_the_schedulers() {
    let mut status = status(&cib(|_| {}), &[("a", "ping disk p1 p2"), B]);
    let text = status_text(&snapshot(status.clone()), &Options::full());
    assert!(text.contains("Why Resources Are Not Running:\n  * one: about to start on "), "{text}");
    status.obstacles.insert("one".to_owned(), "its agent is missing".to_owned());
    let text = status_text(&snapshot(status), &Options::full());
    assert!(text.ends_with("Why Resources Are Not Running:\n  * one: its agent is missing\n"), "{text}");
}

#[test]
fn a_forming_cluster_shows_its_nodes() {
    let status = Status { nodes: vec!["a".to_owned()], ..Status::default() };
    let text = status_text(&snapshot(status), &Options::full());
    assert!(text.contains("Current DC: NONE") && text.contains("Node a: UNCLEAN (offline)"), "{text}");
}

#[test]
fn the_tutorial_gets_the_format_of_2013() {
    let snapshot = snapshot(status(&cib(|_| {}), &[A, B, C]));
    let options = Options::full();
    let text = pacemaker_1_1::status(&snapshot, &snapshot.view(&options));
    let expected = [
        "3 Nodes configured, 3 expected votes\n8 Resources configured.\n============\nOnline: [ a b c ]\n\n",
        " one\t(ocf::pacemaker:Dummy):\tStarted a\n",
        " Resource Group: site\n     ip\t(ocf::pacemaker:Dummy):\tStarted b\n",
        " Master/Slave Set: disks [disk]\n     Masters: [ b ]\n     Slaves: [ a ]\n     Stopped: [ c ]\n",
    ];
    for part in expected {
        assert!(text.contains(part), "{part} is missing in\n{text}");
    }
}

#[test]
fn a_unique_instance_that_joins_another_has_a_reason() {
    let unique = cib(|configuration| {
        let clone =
            configuration.child_mut("resources").children.iter_mut().find(|own| own.id() == "everywhere");
        let clone = clone.unwrap();
        clone.set_pair("meta_attributes", "globally-unique", Some("true"));
        clone.set_pair("meta_attributes", "clone-node-max", Some("3"));
    });
    let mut status = status(&unique, &[A]);
    let report = status.reports.get_mut("a").unwrap();
    let instance = report.remove("ping").unwrap();
    report.insert("ping:0".to_owned(), instance);
    let text = status_text(
        &snapshot(status),
        &Options { resources: Some(vec!["ping".to_owned()]), ..Options::full() },
    );
    assert!(text.contains("* ping: about to start on a\n"), "{text}");
}
