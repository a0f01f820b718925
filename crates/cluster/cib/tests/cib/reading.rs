//! Values, references and files as people save them.

use std::collections::BTreeMap;
use std::time::Duration;

use cluster_cib::{Element, crm, unpack};
use cluster_resources::{Operation, Primitive, Role};

use crate::{cib, statements};

fn primitive(text: &str, id: &str) -> Primitive {
    let unpacked = unpack(&cib(text));
    assert!(unpacked.findings.is_empty(), "{:?}", unpacked.findings);
    unpacked.configuration.on_node("b").primitive(id).unwrap().clone()
}

fn listed(pairs: &BTreeMap<String, String>) -> String {
    pairs.iter().map(|(name, value)| format!("{name}={value}")).collect::<Vec<_>>().join(" ")
}

#[test]
fn parameters_come_from_references_scores_and_groups() {
    let text = "primitive x Dummy params shared: port=1 nic=shared
        primitive y Dummy params nic=first params $id-ref=shared params user=low params 5: user=high
        group g y params port=2 home=group";
    assert_eq!(listed(&primitive(text, "y").parameters), "home=group nic=first port=1 user=high");
}

#[test]
fn operations_take_pacemakers_values() {
    let text = "op_defaults timeout=1min
        primitive x Dummy operations $id=ops op monitor interval=PT10S OCF_CHECK_LEVEL=10 op stop op_meta timeout=3s
        primitive y Dummy meta target-role=#default operations $id-ref=ops";
    let y = primitive(text, "y");
    let interval = Duration::from_secs(10);
    assert_eq!((y.monitors[0].interval, y.monitors[0].timeout), (interval, Duration::from_secs(60)));
    assert_eq!(listed(&y.operations[&(Operation::Monitor, interval)].parameters), "OCF_CHECK_LEVEL=10");
    assert_eq!((y.timeouts[&Operation::Stop], y.target), (Duration::from_secs(3), Role::Promoted));
}

#[test]
fn an_agent_gets_its_clones_meta_attributes() {
    let text = "node a\nnode b\nnode c\nprimitive x Dummy\nms xs x meta master-max=2\nprimitive y Dummy meta clone-max=2";
    assert_eq!(
        listed(&primitive(text, "x").meta),
        "clone=1 clone_max=3 clone_node_max=1 globally_unique=false master_max=2 master_node_max=1 notify=false \
         on_node=b promotable=true promoted_max=2 promoted_node_max=1"
    );
    assert_eq!(listed(&primitive(text, "y").meta), "on_node=b");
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
fn crm_text_that_cannot_be_read_is_refused_by_name() {
    for (text, named) in [
        ("rsc_ticket t site: x", "`rsc_ticket` is unsupported"),
        ("primitive x @t", "`@t` is unsupported"),
        ("primitive x Dummy params rule #uname eq a nic=1", "`rule` is unsupported"),
        ("location l x rule inf: date lt 2030-01-01", "`date` is unsupported"),
        ("primitive 1x Dummy", "`1x` is an invalid id"),
        ("primitive x Dummy\nprimitive x nginx", "`x` is a duplicate"),
        ("primitive x Dummy params a=1 a=2", "`a` is given twice"),
        ("primitive x Dummy params a=r\u{fffd}seau", "not UTF-8"),
    ] {
        let why = statements(text).expect_err(text);
        assert!(why.contains(named), "{why}");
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
