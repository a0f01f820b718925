//! Reading, judging and editing CIBs.

mod alerts;
mod constraints;
mod crm_syntax;
mod editing;
mod findings;
mod limits;
mod lists;
mod reading;
mod rules;
mod status;
mod takeover;
mod verify;
mod versions;

use std::path::Path;

use cluster_cib::{Element, Reading, crm, empty};
use cluster_model::Configuration;
use conf::Sources;
use jiff::ZonedDateTime;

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

/// Noon on a Wednesday.
fn now() -> ZonedDateTime {
    "2030-01-16T12:00:00+01:00[+01:00]".parse().unwrap()
}

fn read(cib: &Element) -> Reading {
    cluster_cib::read(cib, &now())
}

/// The configuration of a CIB that must have no finding.
fn accepted(cib: &Element) -> Configuration {
    let reading = read(cib);
    assert!(reading.findings.is_empty(), "{:?}", reading.findings);
    reading.configuration
}

/// A set of `name=value` pairs as XML. `start` is its tag and attributes, and `rule` the contents of its rule, if any.
fn set(start: &str, rule: &str, pairs: &str) -> String {
    let pair = |pair: &str| {
        pair.split_once('=').map(|(name, value)| format!("<nvpair name='{name}' value='{value}'/>"))
    };
    let pairs: String = pairs.split(' ').filter_map(pair).collect();
    let rule = if rule.is_empty() { String::new() } else { format!("<rule score='0'>{rule}</rule>") };
    format!("<{start}>{rule}{pairs}</{}>", start.split(' ').next().unwrap())
}

/// False, with the line that the test runner counts, if a file of Pacemaker's is missing.
fn is_installed(test: &str, path: &str) -> bool {
    let exists = Path::new(path).exists();
    if !exists {
        println!("skip {test}: {path} is not installed");
    }
    exists
}
