//! Every name in Pacemaker's own lists has a class.

use std::collections::{BTreeMap, BTreeSet};
use std::process::Command;

use cluster_cib::table::{self, Row, Scope};
use roxmltree::{Document, Node, ParsingOptions};
use support::Support;

use crate::is_installed;

const SCHEMAS: &str = "/usr/share/pacemaker";

struct Walk<'a> {
    files: &'a BTreeMap<&'a str, Document<'a>>,
    seen: BTreeSet<(&'a str, usize, &'a str, Option<&'a str>)>,
    classified: BTreeSet<String>,
    missing: BTreeSet<String>,
}

impl<'a> Walk<'a> {
    /// Records a name, and says whether what is below it needs rows of its own.
    fn check(&mut self, name: String, row: Option<&Row>) -> bool {
        if row.is_some() { &mut self.classified } else { &mut self.missing }.insert(name);
        row.is_some_and(|row| row.support() == Support::Implemented)
    }

    fn pattern(
        &mut self,
        file: &'a str,
        node: Node<'a, 'a>,
        mut element: &'a str,
        mut attribute: Option<&'a str>,
    ) {
        if !self.seen.insert((file, node.id().get_usize(), element, attribute)) {
            return;
        }
        let name = node.attribute("name").unwrap_or_default().trim();
        let mut inner: Vec<Node<'a, 'a>> =
            node.children().filter(|child| !child.has_tag_name("define")).collect();
        match node.tag_name().name() {
            "element" if element.is_empty() => element = name,
            "element" => {
                let is_read =
                    self.check(format!("<{name}> in <{element}>"), table::find(Scope::Child(element), name));
                if !is_read && element != "configuration" {
                    return;
                }
                element = name;
            }
            "attribute" => {
                let is_read = self
                    .check(format!("{name} of <{element}>"), table::find(Scope::Attribute(element), name));
                if !is_read || ["score", "validate-with"].contains(&name) || element == "nvpair" {
                    return;
                }
                attribute = Some(name);
            }
            "value" => {
                let name = attribute.unwrap();
                let value = node.text().unwrap();
                self.check(format!("{name}={value} of <{element}>"), table::find_value(element, name, value));
            }
            "ref" => {
                let defines = |other: &Node<'_, '_>| {
                    other.has_tag_name("define") && other.attribute("name") == Some(name)
                };
                inner = node.document().descendants().filter(defines).collect();
                assert!(!inner.is_empty(), "{file}: {name} is not defined");
            }
            // An include overrides only the names that a pair may have, and the kinds of its rule.
            // One that stands beside a start only brings in definitions.
            "include" if node.parent().unwrap().children().any(|other| other.has_tag_name("start")) => return,
            "externalRef" | "include" => {
                let file = node.attribute("href").unwrap();
                return self.pattern(file, self.files[file].root_element(), element, attribute);
            }
            _ => {}
        }
        inner.into_iter().for_each(|child| self.pattern(file, child, element, attribute));
    }
}

#[test]
fn the_schemas_are_classified() {
    if !is_installed("the_schemas_are_classified", &format!("{SCHEMAS}/pacemaker-3.0.rng")) {
        return;
    }
    let names =
        std::fs::read_dir(SCHEMAS).unwrap().map(|entry| entry.unwrap().file_name().into_string().unwrap());
    let read = |name: String| (std::fs::read_to_string(format!("{SCHEMAS}/{name}")).unwrap(), name);
    let texts: Vec<(String, String)> = names.filter(|name| name.ends_with(".rng")).map(read).collect();
    let files = texts.iter().map(|(text, name)| (name.as_str(), Document::parse(text).unwrap())).collect();
    let mut walk =
        Walk { files: &files, seen: BTreeSet::new(), classified: BTreeSet::new(), missing: BTreeSet::new() };
    let is_current =
        |name: &str| ["pacemaker-3.", "pacemaker-4."].iter().any(|start| name.starts_with(start));
    for (name, document) in files.iter().filter(|(name, _)| is_current(name)) {
        walk.pattern(name, document.root_element(), "", None);
    }
    assert!(walk.missing.is_empty(), "without a class: {:#?}", walk.missing);
    for deep in
        ["on-fail=block of <op>", "<date_expression> in <rule>", "name of <nvpair>", "<alert> in <alerts>"]
    {
        assert!(walk.classified.contains(deep), "the walk does not reach {deep}");
    }
}

#[test]
fn the_options_of_the_daemons_are_classified() {
    for (daemon, scope) in [
        ("schedulerd", Scope::Property),
        ("controld", Scope::Property),
        ("based", Scope::Property),
        ("fenced", Scope::FenceParameter),
    ] {
        let program = format!("/usr/lib/pacemaker/pacemaker-{daemon}");
        if !is_installed("the_options_of_the_daemons_are_classified", &program) {
            return;
        }
        let text = String::from_utf8(Command::new(program).arg("metadata").output().unwrap().stdout).unwrap();
        let metadata =
            Document::parse_with_options(&text, ParsingOptions { allow_dtd: true, ..Default::default() })
                .unwrap();
        let parameters: Vec<Node<'_, '_>> =
            metadata.descendants().filter(|node| node.has_tag_name("parameter")).collect();
        assert!(!parameters.is_empty(), "{daemon} lists no options");
        for parameter in parameters {
            let name = parameter.attribute("name").unwrap();
            let row = table::find(scope, name).unwrap_or_else(|| panic!("{name} of {daemon} has no class"));
            let values = parameter.descendants().filter_map(|option| option.attribute("value"));
            for value in values.filter(|_| row.support() == Support::Implemented) {
                assert!(table::find_value("nvpair", name, value).is_some(), "{name}={value} has no class");
            }
            // Tools write defaults out, which must not get a configuration refused.
            let default =
                parameter.children().find_map(|content| content.attribute("default")).unwrap_or_default();
            let text = match scope {
                Scope::Property => format!("property {name}='{default}'"),
                _ => format!("primitive x stonith:fence_x params {name}='{default}'"),
            };
            let reading = crate::read(&crate::cib(&text));
            assert!(
                reading.findings.is_empty() && reading.warnings.is_empty(),
                "{text}: {:?} {:?}",
                reading.findings,
                reading.warnings
            );
        }
    }
}
