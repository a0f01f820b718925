//! The language of crm shell, judged by crm shell itself.

use std::path::Path;
use std::process::Command;

use cluster_cib::crm::{self, Position};
use cluster_cib::{EditError, Element, empty};

use crate::{cib, is_installed, statements, updated};

const CRMSH: &str = "/usr/lib/python3/dist-packages/crmsh";

/// Every form of every statement.
const EVERYTHING: &str = include_str!("everything.crm");

fn base() -> Element {
    let mut base = empty().with("validate-with", "pacemaker-3.9");
    base.child_mut("status");
    base
}

/// The CIB that crm shell makes of a text.
fn loaded_by_crmsh(text: &str) -> Element {
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("cib.xml");
    let script = directory.path().join("text.crm");
    std::fs::write(&file, base().to_string()).unwrap();
    std::fs::write(&script, text).unwrap();
    let main = "import sys; from crmsh import log; log.setup_logging(); from crmsh import main; sys.exit(main.run())";
    let mut command = Command::new("/usr/bin/python3");
    command.args(["-c", main, "--force", "configure", "load", "update"]).arg(&script);
    let output = command.env("CIB_file", &file).env("HOME", directory.path()).output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    parse_file(&file)
}

fn parse_file(path: &Path) -> Element {
    Element::parse(&std::fs::read_to_string(path).unwrap()).unwrap()
}

/// The statements of a CIB, in any order. `show` falls back to XML for whatever its words would lose.
fn meaning(cib: &Element) -> Vec<String> {
    let mut lines: Vec<String> =
        crm::show(cib, &[]).replace(" \\\n\t", " ").lines().map(str::to_owned).collect();
    lines.sort();
    lines
}

#[test]
fn crmsh_gives_the_same_text_the_same_meaning_and_reads_what_is_shown() {
    if !is_installed("crmsh_gives_the_same_text_the_same_meaning_and_reads_what_is_shown", CRMSH) {
        return;
    }
    let ours = updated(base(), EVERYTHING);
    for text in [EVERYTHING, &crm::show(&ours, &[])] {
        let theirs = meaning(&loaded_by_crmsh(text));
        for (ours, theirs) in meaning(&ours).iter().zip(&theirs) {
            assert_eq!(ours, theirs);
        }
        assert_eq!(meaning(&ours).len(), theirs.len());
    }
}

#[test]
fn everything_is_shown_in_words_and_read_back() {
    let ours = updated(base(), EVERYTHING);
    let shown = crm::show(&ours, &[]);
    assert_eq!(shown.lines().filter(|line| line.starts_with("xml")).count(), 0, "{shown}");
    assert_eq!(meaning(&updated(base(), &shown)), meaning(&ours));
    let mut replaced = ours.clone();
    crm::replace(&mut replaced, statements(&shown).unwrap()).unwrap();
    assert_eq!(meaning(&replaced), meaning(&ours));
    crm::replace(&mut replaced, crm::statements_of(&ours)).unwrap();
    assert_eq!(meaning(&replaced), meaning(&ours));
}

#[test]
fn what_crmsh_has_no_words_for_is_shown_as_xml() {
    for text in [
        "colocation x inf: a b influence=false",
        "location x a rule 1: date in end=2030-01-01",
        "location x a rule 1: site eq ''",
        "xml <rsc_order id='x' first='a' then='b' require-all='false'/>",
        "xml <rsc_location id='x' rsc='a'><rule id='r' score='1'><rule id-ref='s'/></rule></rsc_location>",
        "primitive x Dummy params fake='two\nlines'",
    ] {
        let shown = crm::show(&cib(text), &["x"]);
        assert!(shown.starts_with("xml <"), "{shown}");
        assert_eq!(cib(&shown), cib(text));
    }
}

#[test]
fn mistakes_are_refused_by_name() {
    for (text, named) in [
        ("rsc_ticket t site: x", "`rsc_ticket` is unsupported"),
        ("modgroup g add x", "`modgroup` is a command"),
        ("primitve x Dummy", "did you mean `primitive`?"),
        ("primitive 1x Dummy", "`1x` is an invalid id"),
        ("primitive x Dummy\nrsc_template x nginx", "`x` is a duplicate"),
        ("primitive x Dummy parms a=1", "unexpected word `parms`"),
        ("primitive x Dummy params a=1 a=2", "`a` is given twice"),
        ("primitive x Dummy params a=1 $id-ref=y", "`$id-ref` is misplaced"),
        ("primitive x Dummy params a=r\u{fffd}seau", "not UTF-8"),
        ("primitive x Dummy params a=\x1b[31m1\x1b[0m", "colour codes"),
        ("location l x rule 1: a is b", "`is` is not a comparison"),
        ("location l x rule 1: a eq 1 and b eq 2 or c eq 3", "`and` and `or` in one rule"),
        ("location l x rule 1: a eq 1 and", "`and` without an expression"),
        ("location l x rule 1: date spec hour=1", "`spec` without a field"),
        ("location l x 1: a b", "unexpected word `b`"),
        ("order o ( a b ] c", "unexpected `]`"),
        ("order o ( a b c", "`(` is not closed"),
        ("order o ( a b ) sequential=true c", "`sequential` has no set"),
        ("tag t:", "`t` without a member"),
    ] {
        let why = statements(text).expect_err(text);
        assert!(why.contains(named), "{why}");
    }
}

#[test]
fn no_damaged_statement_causes_a_panic() {
    let text = EVERYTHING.replace("\\\n", " ");
    let lines: Vec<&str> = text.lines().collect();
    let vocabulary: Vec<&str> = text.split_whitespace().collect();
    let mut random = fastrand::Rng::with_seed(1);
    for _ in 0..3000 {
        let mut words: Vec<&str> = random.choice(&lines).unwrap().split(' ').collect();
        let at = random.usize(..words.len());
        match random.u8(..3) {
            0 => words.truncate(at),
            1 => drop(words.remove(at)),
            _ => words[at] = random.choice(&vocabulary).unwrap(),
        }
        let mut cib = empty();
        if statements(&words.join(" ")).is_ok_and(|read| crm::update(&mut cib, read).is_ok()) {
            let shown = crm::show(&cib, &[]);
            assert!(statements(&shown).is_ok(), "{words:?} is shown as {shown}");
        }
    }
}

#[test]
fn a_conditional_option_leaves_the_others_unconditional() {
    let shown =
        meaning(&cib("property stonith-enabled=true\nproperty rule date gt 2030-01-01 batch-limit=1"));
    assert_eq!(
        shown,
        [
            "property cib-bootstrap-options-0: rule date gt 2030-01-01 batch-limit=1",
            "property cib-bootstrap-options: stonith-enabled=true"
        ]
    );
}

#[test]
fn a_typed_node_keeps_its_other_attributes() {
    let mut cib = cib("node 1: a attributes standby=on");
    crm::define(&mut cib, statements("node a utilization cpu=4").unwrap()).unwrap();
    assert_eq!(meaning(&cib), ["node 1: a attributes standby=on utilization cpu=4"]);
}

#[test]
fn a_renamed_object_keeps_its_references() {
    let text = "node n\nprimitive old stonith:fence_x\nprimitive b Dummy\ntag t old\norder o b old b\nlocation l old 1: n
        fencing_topology b,old";
    let mut renamed = cib(text);
    crm::rename(&mut renamed, "old", "new").unwrap();
    assert_eq!(meaning(&renamed), meaning(&cib(&text.replace("old", "new"))));
    assert_eq!(crm::rename(&mut renamed, "new", "l"), Err(EditError::IdInUse("l".to_owned())));
}

#[test]
fn members_join_and_leave_a_group() {
    let mut cib = cib("primitive a A\nprimitive b B\nprimitive c C\ngroup g a meta priority=1\nclone all g");
    assert!(matches!(crm::remove_member(&mut cib, "g", "a"), Err(EditError::LastMember { .. })));
    crm::add_member(&mut cib, "g", "b", &Position::Last).unwrap();
    crm::add_member(&mut cib, "g", "c", &Position::Before("b".to_owned())).unwrap();
    assert!(crm::add_member(&mut cib, "g", "c", &Position::Last).is_err());
    crm::remove_member(&mut cib, "g", "a").unwrap();
    assert_eq!(crm::show(&cib, &["a", "g"]), "primitive a A\ngroup g c b \\\n\tmeta priority=1\n");
}

#[test]
fn selectors_choose_objects() {
    let cib =
        cib("primitive ip1 IPaddr2\nprimitive db D\nms dbs db\ntag t dbs\norder o dbs ip1\nproperty a=1");
    for (selector, expected) in [
        ("i*1", "ip1"),
        ("type:ms", "dbs"),
        ("type:order", "o"),
        ("tag:t", "dbs"),
        ("related:ip1", "ip1 o"),
        ("x*", ""),
    ] {
        assert_eq!(crm::select(&cib, &[selector]).join(" "), expected);
    }
}
