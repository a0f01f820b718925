//! How sets, tags, templates and patterns expand.

use cluster_model::{Configuration, LocationScore, OrderKind, Role, Rule, components};

use crate::{accepted, cib, with_xml};

/// The tag `ab` names `a` and `b`, and `t` is the template of `e`.
fn configuration(constraint: &str) -> Configuration {
    let text =
        "primitive a Dummy\nprimitive b Dummy\nprimitive c Dummy meta critical=false\nprimitive d Dummy
        primitive db-1 Dummy\nclone dbs db-1 meta globally-unique=true";
    let mut cib = with_xml(text, "constraints", constraint);
    for (section, xml) in [
        ("tags", "<tag id='ab'><obj_ref id='a'/><obj_ref id='b'/></tag>"),
        ("resources", "<template id='t' class='lsb' type='x'/>"),
        ("resources", "<primitive id='e' template='t'/>"),
    ] {
        cib.child_mut("configuration")
            .child_mut(section)
            .children
            .push(cluster_cib::Element::parse(xml).unwrap());
    }
    accepted(&cib)
}

/// Each set is written as its members, and its attributes after a comma.
fn sets(sets: &[&str]) -> String {
    let set = |set: &&str| {
        let (members, attributes) = set.split_once(',').unwrap_or((set, ""));
        let members: String = members.split(' ').map(|id| format!("<resource_ref id='{id}'/>")).collect();
        format!("<resource_set {attributes}>{members}</resource_set>")
    };
    sets.iter().map(set).collect()
}

#[test]
fn colocated_sets() {
    for (score, listed, expected) in [
        ("1", &["a b c"][..], "b>a c>b"),
        ("1", &["a b c, ordering='listed'"], "a>b b>c"),
        ("-1", &["a b c"], "b>a c>a c>b"),
        ("1", &["a b", "c d"], "b>a d>c a>d"),
        ("1", &["ab, sequential='false'", "c t, sequential='false'"], "a>c a>e b>c b>e"),
        ("0", &["a b, score='5'", "c d"], "b>a"),
    ] {
        let xml = format!("<rsc_colocation id='k' score='{score}'>{}</rsc_colocation>", sets(listed));
        let colocations = configuration(&xml).colocations;
        let pairs =
            colocations.iter().map(|own| format!("{}>{}", own.dependent.resource, own.primary.resource));
        assert_eq!(pairs.collect::<Vec<_>>().join(" "), expected, "{xml}");
        assert!(colocations.iter().all(|own| own.has_influence == (own.dependent.resource != "c")), "{xml}");
    }
}

#[test]
fn ordered_sets() {
    for (listed, expected) in [
        (&["a b c"][..], "a>b b>c"),
        (&["a b c, kind='Serialize'"], "a>b a>c b>c"),
        (&["a b, sequential='true'", "c d, sequential='true'"], "a>b c>d b>c"),
        (&["ab, sequential='false'", "t"], "a>e b>e"),
        (&["a b, sequential='false' require-all='false'", "c d"], "c>d a|b>c a|b>d"),
        (&["a b, sequential='false' require-all='false' action='stop'", "c"], "a>c b>c"),
    ] {
        let xml = format!("<rsc_order id='o'>{}</rsc_order>", sets(listed));
        let orders = configuration(&xml).orders;
        let pairs = orders.iter().map(|order| {
            let first: Vec<&str> = order.first.iter().map(|first| &*first.resource).collect();
            format!("{}>{}", first.join("|"), order.then.resource)
        });
        assert_eq!(pairs.collect::<Vec<_>>().join(" "), expected, "{xml}");
        assert!(
            orders.iter().all(|order| order.is_symmetrical == (order.kind != OrderKind::Serialize)),
            "{xml}"
        );
    }
}

#[test]
fn what_a_location_names() {
    for (attribute, expected) in [
        ("rsc='ab'", "a b"),
        ("rsc='t'", "e"),
        ("rsc='db-1'", "dbs"),
        ("rsc='db-1:1'", "db-1:1"),
        ("rsc-pattern='^d'", "d dbs"),
        ("rsc-pattern='![a-d]'", "e"),
    ] {
        let locations =
            configuration(&format!("<rsc_location id='l' {attribute} node='n' score='1'/>")).locations;
        assert_eq!(
            locations.iter().map(|own| &*own.resource).collect::<Vec<_>>().join(" "),
            expected,
            "{attribute}"
        );
    }
}

#[test]
fn submatches_name_node_attributes() {
    let xml =
        "<rsc_location id='l' rsc-pattern='^db(.)'><rule id='r' score-attribute='%0-%1%2%x' role='Master'>
        <expression attribute='has-%1' operation='defined'/></rule></rsc_location>";
    let location = configuration(xml).locations.remove(0);
    let LocationScore::Attribute { rule: Rule::Attribute(test), attribute, .. } = location.score else {
        panic!()
    };
    assert_eq!((&*attribute, &*test.attribute, location.role), ("dbs-s%x", "has-s", Some(Role::Promoted)));
}

#[test]
fn a_constraint_ends_with_its_lifetime() {
    for (end, count) in [("2031-001", 1), ("2029-001", 0)] {
        let xml = format!(
            "<rsc_order id='o' first='a' then='dbs' then-instance='0'><lifetime><rule score='0'>
             <date_expression operation='lt' end='{end}'/></rule></lifetime></rsc_order>"
        );
        assert_eq!(
            configuration(&xml).orders.iter().filter(|order| order.then.resource == "db-1:0").count(),
            count
        );
    }
}

#[test]
fn constraints_and_utilization_join_components() {
    let text = "primitive a Dummy\nprimitive b Dummy\nprimitive c Dummy\nprimitive d Dummy\nprimitive e Dummy
        group g a b\nclone cs c\ncolocation k -5: d cs\norder o Optional: b d\nlocation l e 1: n";
    let found = components(&accepted(&cib(text)));
    assert!(["g", "b", "c", "cs", "d"].iter().all(|id| found[*id] == found["a"]) && found["e"] != found["a"]);
    let found = components(&accepted(&cib(&format!("{text}\nproperty placement-strategy=balanced"))));
    assert_eq!(found["e"], found["a"]);
}
