//! From words to elements.

mod alerts;
mod attributes;
mod constraints;
mod resource_sets;
mod rules;

use std::collections::BTreeSet;

use conf::{Diagnostic, FileId, Sources};

use super::words::{Line, Word, lines};
use super::{MEMBER, section_of};
use crate::element::Element;
use attributes::{SECTIONS, sections, set};
pub(super) use rules::DATE_FIELDS;

/// The words with which statements begin.
pub const KEYWORDS: &[&str] = &[
    "node",
    "rsc_template",
    "primitive",
    "group",
    "clone",
    "ms",
    "master",
    "location",
    "colocation",
    "collocation",
    "order",
    "tag",
    "alert",
    "fencing_topology",
    "property",
    "rsc_defaults",
    "op_defaults",
    "xml",
];

/// The statements of crm shell for what Lockstep does not implement.
pub(super) const UNSUPPORTED: &[&str] = &["acl_group", "acl_target", "bundle", "role", "rsc_ticket", "user"];

/// The commands of `crm configure` that change objects instead of defining them.
pub(super) const EDITING: &[&str] = &["delete", "erase", "load", "modgroup", "monitor", "rename"];

/// What people type around the statements of a session. All statements are committed together at the end.
const SESSION: &[&str] = &["configure", "verify", "commit", "up", "end", "exit", "quit", "bye"];

/// Whether a statement of crm shell begins with this word, be it a supported one or not.
pub fn is_keyword(word: &str) -> bool {
    KEYWORDS.contains(&word) || UNSUPPORTED.contains(&word)
}

/// Reads the statements of a file.
///
/// # Errors
/// The first that cannot be understood.
pub fn read(sources: &Sources, file: FileId) -> Result<Vec<Element>, Diagnostic> {
    let mut lines = lines(sources.text(file), file)?;
    lines.retain(|line| !matches!(line.words(), [only] if SESSION.contains(&only.text.as_str())));
    read_lines(&lines)
}

/// Reads statements that define different objects. An OCF agent has a provider only if its statement names one.
///
/// # Errors
/// The first that cannot be understood.
pub fn read_lines(lines: &[Line]) -> Result<Vec<Element>, Diagnostic> {
    let mut elements: Vec<Element> = Vec::new();
    let mut ids: BTreeSet<String> = BTreeSet::new();
    for words in lines.iter().map(Line::words) {
        if let Some(word) = words.iter().find(|word| word.text.contains(conf::NOT_UTF8)) {
            return Err(word.error("a word that is not UTF-8", "only comments may have another encoding"));
        }
        if let Some(word) = words.iter().find(|word| word.text.contains("\x1b[")) {
            return Err(word.error("the text has a terminal's colour codes", "save it without them"));
        }
        let element = statement(words)?;
        let is_named =
            matches!(section_of(&element.name), Some("resources" | "constraints" | "tags" | "alerts"));
        if is_named && !ids.insert(element.id().to_owned()) {
            return Err(words[1]
                .error(format!("the id `{}` is a duplicate", element.id()), "an earlier statement has it"));
        }
        elements.push(element);
    }
    Ok(elements)
}

pub(super) fn statement(words: &[Word]) -> Result<Element, Diagnostic> {
    let (keyword, rest) = words.split_first().expect("statements have words");
    match keyword.text.as_str() {
        "node" => node(keyword, rest),
        "rsc_template" => primitive("template", keyword, rest),
        "primitive" => primitive("primitive", keyword, rest),
        "group" => container("group", keyword, rest),
        "clone" => container("clone", keyword, rest),
        "ms" | "master" => {
            let mut clone = container("clone", keyword, rest)?;
            clone.set_pair("meta_attributes", "promotable", Some("true"));
            Ok(clone)
        }
        "location" => constraints::location(keyword, rest),
        "colocation" | "collocation" => constraints::colocation(keyword, rest),
        "order" => constraints::order(keyword, rest),
        "tag" => tag(keyword, rest),
        "alert" => alerts::alert(keyword, rest),
        "fencing_topology" => constraints::topology(rest),
        "property" => set("cluster_property_set", None, rest),
        "rsc_defaults" | "op_defaults" => {
            Ok(Element { children: vec![set("meta_attributes", None, rest)?], ..Element::new(&keyword.text) })
        }
        "xml" => xml(rest.first().ok_or_else(|| keyword.lacks("an element"))?),
        other if UNSUPPORTED.contains(&other) => Err(keyword.error(
            format!("`{other}` is unsupported"),
            "a cluster that needs it must run under Pacemaker itself",
        )),
        other if EDITING.contains(&other) => Err(keyword
            .error(
                format!("`{other}` is a command, and defines no object"),
                "only statements are expected here",
            )
            .help("commands can be given to `crm configure` on its standard input")),
        other => {
            let error =
                keyword.error(format!("unknown keyword `{other}`"), "a statement begins with a keyword");
            Err(match conf::nearest(other, KEYWORDS.iter().copied()) {
                Some(nearest) => error.help(format!("did you mean `{nearest}`?")),
                None => error.help(format!("the keywords are {}", KEYWORDS.join(", "))),
            })
        }
    }
}

fn xml(word: &Word) -> Result<Element, Diagnostic> {
    fn forget_offsets(element: &mut Element) {
        element.offset = 0;
        element.children.iter_mut().for_each(forget_offsets);
    }
    let mut element =
        Element::parse(&word.text).map_err(|why| word.error("this is not XML", why.to_string()))?;
    if section_of(&element.name).is_none() {
        let expected = "a node, a resource, a constraint, a tag, an alert or a set of options is expected";
        return Err(word.error(format!("`xml` with <{}> is unsupported", element.name), expected));
    }
    forget_offsets(&mut element);
    Ok(element)
}

fn node(keyword: &Word, mut words: &[Word]) -> Result<Element, Diagnostic> {
    let mut id: Option<&str> = None;
    if let Some((first, rest)) = words.split_first()
        && let Some(given) = first.text.strip_suffix(':').or_else(|| first.text.strip_prefix("$id="))
    {
        id = Some(given);
        words = rest;
    }
    let (name, rest) = words.split_first().ok_or_else(|| keyword.lacks("a node's name"))?;
    let typed =
        name.text.rsplit_once(':').filter(|(_, kind)| ["member", "normal", "ping", "remote"].contains(kind));
    let name: &str = typed.map_or(&name.text, |(name, _)| name);
    let mut node = Element::new("node").with("id", id.unwrap_or(name)).with("uname", name);
    if let Some((_, kind @ ("ping" | "remote"))) = typed {
        node.set("type", kind);
    }
    sections(&mut node, "instance_attributes", rest)?;
    Ok(node)
}

fn primitive(tag: &str, keyword: &Word, words: &[Word]) -> Result<Element, Diagnostic> {
    let [id, agent, rest @ ..] = words else { return Err(keyword.lacks("a name and an agent")) };
    let primitive = Element::new(tag).with("id", id.id()?);
    let mut primitive = match agent.text.split(':').collect::<Vec<&str>>()[..] {
        [template] if template.starts_with('@') && tag == "primitive" => {
            primitive.with("template", &template[1..])
        }
        [name] | ["ocf", name] if !name.contains(['=', '@']) && !SECTIONS.contains(&name) => {
            primitive.with("class", "ocf").with("type", name)
        }
        [class, name] if class != "ocf" => primitive.with("class", class).with("type", name),
        ["ocf", provider, name] => {
            primitive.with("class", "ocf").with("provider", provider).with("type", name)
        }
        _ => {
            let expected = "a name such as `ocf:heartbeat:IPaddr2` or `systemd:nginx` is expected";
            return Err(agent.error(format!("`{}` is not a valid agent name", agent.text), expected));
        }
    };
    sections(&mut primitive, "instance_attributes", rest)?;
    Ok(primitive)
}

fn container(tag: &str, keyword: &Word, words: &[Word]) -> Result<Element, Diagnostic> {
    let (id, rest) = words.split_first().ok_or_else(|| keyword.lacks("a name"))?;
    let end = rest.iter().position(|word| word.is("params") || word.is("meta") || word.text.contains('='));
    let (members, rest) = rest.split_at(end.unwrap_or(rest.len()));
    let mut element = Element::new(tag).with("id", id.id()?);
    sections(&mut element, "meta_attributes", rest)?;
    match (tag, members) {
        (_, []) => return Err(id.lacks("a member")),
        ("clone", [_, more, ..]) => {
            return Err(more.error("more than one resource in a clone", "put them into a group first"));
        }
        _ => {}
    }
    element.children.extend(members.iter().map(|member| Element::new(MEMBER).with("id", &member.text)));
    Ok(element)
}

/// `NAME[:] ID…`
fn tag(keyword: &Word, words: &[Word]) -> Result<Element, Diagnostic> {
    let (name, members) = words.split_first().ok_or_else(|| keyword.lacks("a name"))?;
    let name = name.part(name.text.strip_suffix(':').unwrap_or(&name.text));
    if members.is_empty() {
        return Err(name.lacks("a member"));
    }
    let references = members.iter().map(|member| Ok(Element::new("obj_ref").with("id", member.id()?)));
    let children = references.collect::<Result<_, Diagnostic>>()?;
    Ok(Element { children, ..Element::new("tag") }.with("id", name.id()?))
}
