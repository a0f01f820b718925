//! Reading, judging and editing CIBs.

mod editing;
mod findings;
mod lists;
mod policy;
mod reading;
mod verify;

use std::path::Path;

use cluster_cib::{Element, crm, empty};
use conf::Sources;

fn statements(text: &str) -> Result<Vec<Element>, String> {
    let mut sources = Sources::new();
    let file = sources.add(Path::new("case"), text.to_owned()).unwrap();
    crm::read(&sources, file).map_err(|why| why.render(&sources, false))
}

fn updated(mut cib: Element, text: &str) -> Element {
    crm::update(&mut cib, statements(text).unwrap_or_else(|why| panic!("{why}"))).unwrap();
    cib
}

fn cib(text: &str) -> Element {
    updated(empty(), text)
}

/// A CIB from crm text, with further XML in a section of its configuration.
fn with_xml(text: &str, section: &str, xml: &str) -> Element {
    let mut cib = cib(text);
    let more = Element::parse(&format!("<more>{xml}</more>")).unwrap();
    cib.child_mut("configuration").child_mut(section).children.extend(more.children);
    cib
}

/// False, with the line that the test runner counts, if a file of Pacemaker's is missing.
fn is_installed(test: &str, path: &str) -> bool {
    let exists = Path::new(path).exists();
    if !exists {
        println!("skip {test}: {path} is not installed");
    }
    exists
}
