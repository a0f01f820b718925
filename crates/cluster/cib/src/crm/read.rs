//! From words to elements.

use std::collections::BTreeSet;

use conf::{Diagnostic, FileId, Sources};

use super::words::{Word, statements};
use super::{MEMBER, constraints, section_of};
use crate::element::Element;

pub(super) const KEYWORDS: &[&str] = &[
    "node",
    "primitive",
    "group",
    "clone",
    "ms",
    "master",
    "location",
    "colocation",
    "order",
    "fencing_topology",
    "property",
    "rsc_defaults",
    "op_defaults",
    "xml",
];

/// Statements and commands of crm shell that are not implemented.
pub(super) const OTHER_KEYWORDS: &str = "acl_group acl_target alert bundle delete erase load modgroup monitor rename role rsc_template rsc_ticket set tag user";

/// What people type around the statements of a session. All statements are committed together at the end.
const SESSION: &[&str] = &["configure", "verify", "commit", "up", "end", "exit", "quit", "bye"];

const SECTIONS: &[&str] = &["params", "meta", "attributes", "utilization", "operations", "op"];

/// Reads statements; groups and clones have names in them, for [`super::update`].
///
/// # Errors
/// The first that cannot be understood.
pub fn read(sources: &Sources, file: FileId) -> Result<Vec<Element>, Diagnostic> {
    let mut elements: Vec<Element> = Vec::new();
    let mut ids: BTreeSet<String> = BTreeSet::new();
    for words in statements(sources.text(file), file)? {
        if matches!(&words[..], [only] if SESSION.contains(&only.text.as_str())) {
            continue;
        }
        if let Some(word) = words.iter().find(|word| word.text.contains(conf::NOT_UTF8)) {
            return Err(word.error("a word that is not UTF-8", "only comments may have another encoding"));
        }
        let element: Element = statement(&words)?;
        let is_named = matches!(section_of(&element.name), Some("resources" | "constraints"));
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
        "primitive" => primitive(keyword, rest),
        "group" => container("group", keyword, rest),
        "clone" => container("clone", keyword, rest),
        "ms" | "master" => {
            let mut clone = container("clone", keyword, rest)?;
            clone.set_pair("meta_attributes", "promotable", Some("true"));
            Ok(clone)
        }
        "location" => constraints::location(keyword, rest),
        "colocation" | "collocation" => constraints::pair("rsc_colocation", keyword, rest),
        "order" => constraints::pair("rsc_order", keyword, rest),
        "fencing_topology" => constraints::topology(rest),
        "property" => set("cluster_property_set", None, rest),
        "rsc_defaults" | "op_defaults" => {
            Ok(Element { children: vec![set("meta_attributes", None, rest)?], ..Element::new(&keyword.text) })
        }
        "xml" => xml(rest.first().ok_or_else(|| keyword.lacks("an element"))?),
        other if OTHER_KEYWORDS.split(' ').any(|known| known == other) => Err(keyword.error(
            format!("`{other}` is unsupported"),
            format!("the statements are {}", KEYWORDS.join(", ")),
        )),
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
        let expected = "a node, a resource, a constraint or a set of options is expected";
        return Err(word.error(format!("`xml` with <{}> is unsupported", element.name), expected));
    }
    forget_offsets(&mut element);
    Ok(element)
}

/// `[ID:] [SCORE:] name=value …`, where older ones have `$id=ID`; or `$id-ref=ID`.
fn set(tag: &str, default_id: Option<String>, mut words: &[Word]) -> Result<Element, Diagnostic> {
    let mut set = Element::new(tag);
    while let Some((first, rest)) = words.split_first() {
        let label: Option<&str> = first.text.strip_suffix(':').filter(|label| !label.contains('='));
        match (label, first.text.split_once('=')) {
            (Some(label), _) if crate::score(label).is_some() => set.set("score", label),
            (Some(id), _) | (_, Some(("$id", id))) => set.set("id", id),
            (_, Some(("$id-ref", id))) if words.len() == 1 => return Ok(Element::new(tag).with("id-ref", id)),
            _ => break,
        }
        words = rest;
    }
    if let Some(id) = default_id.filter(|_| set.get("id").is_none()) {
        set.attributes.insert(0, ("id".to_owned(), id));
    }
    let mut names: BTreeSet<&str> = BTreeSet::new();
    for word in words {
        if word.is("rule") || word.text.starts_with(['$', '@']) {
            let name: &str = word.text.split('=').next().unwrap_or_default();
            return Err(word.error(
                format!("`{name}` is unsupported in a set of attributes"),
                "`name=value` is expected",
            ));
        }
        let (name, value) = word.assignment()?;
        if !names.insert(name) {
            return Err(word.error(format!("`{name}` is given twice"), "remove one of them"));
        }
        let pair = Element::new("nvpair").with("id", format!("{}-{name}", set.id()));
        set.children
            .push(Element { offset: word.span.start, ..pair.with("name", name).with("value", value) });
    }
    Ok(set)
}

fn add_set(element: &mut Element, tag: &str, words: &[Word]) -> Result<(), Diagnostic> {
    let id: String = match (element.name.as_str(), tag) {
        ("node", "instance_attributes") => format!("nodes-{}", element.id()),
        ("node", _) => format!("nodes-{}-{tag}", element.id()),
        _ => format!("{}-{tag}", element.id()),
    };
    element.children.push(set(tag, Some(id), words)?);
    Ok(())
}

/// The words before the first of `keywords`, and the rest.
fn until<'a>(words: &'a [Word], keywords: &[&str]) -> (&'a [Word], &'a [Word]) {
    words
        .split_at(words.iter().position(|word| keywords.contains(&word.text.as_str())).unwrap_or(words.len()))
}

/// `params …`, `meta …`, `op …` behind a resource's name. Pairs before any of these go into a set called `implied`.
fn sections(element: &mut Element, implied: &str, words: &[Word]) -> Result<(), Diagnostic> {
    let (mut leading, mut rest) = until(words, SECTIONS);
    if let Some((first, others)) = leading.split_first()
        && let Some(description) = first.text.strip_prefix("description=")
    {
        element.set("description", description);
        leading = others;
    }
    if let Some(word) = leading.iter().find(|word| !word.text.contains('=')) {
        return Err(
            word.error(format!("unexpected word `{}`", word.text), "`params`, `meta` or `op` is expected")
        );
    }
    if !leading.is_empty() {
        add_set(element, implied, leading)?;
    }
    while let Some((section, after)) = rest.split_first() {
        let own: &[Word];
        (own, rest) = until(after, SECTIONS);
        match section.text.as_str() {
            "params" | "attributes" => add_set(element, "instance_attributes", own)?,
            "meta" => add_set(element, "meta_attributes", own)?,
            "utilization" => add_set(element, "utilization", own)?,
            "operations" => {
                for word in own {
                    let (name, value) = word.assignment()?;
                    element.child_mut("operations").set(name.trim_start_matches('$'), value);
                }
            }
            _ => operation(element, section, own)?,
        }
    }
    Ok(())
}

fn operation(element: &mut Element, section: &Word, words: &[Word]) -> Result<(), Diagnostic> {
    const SETS: &[&str] = &["op_params", "op_meta"];
    let named = words.split_first().filter(|(name, _)| !name.text.contains('='));
    let (name, words) = named.ok_or_else(|| section.lacks("the operation's name"))?;
    let (options, mut rest) = until(words, SETS);
    let mut op =
        Element { offset: section.span.start, ..Element::new("op").with("name", name.text.as_str()) };
    for word in options {
        let (name, value) = word.assignment()?;
        if op.get(name).is_some() {
            return Err(word.error(format!("`{name}` is given twice"), "remove one of them"));
        }
        op.set(name.trim_start_matches('$'), value);
    }
    let interval: String = op.get("interval").unwrap_or("0").to_owned();
    op.set("interval", interval.as_str());
    if op.get("id").is_none() {
        op.set("id", format!("{}-{}-{interval}", element.id(), name.text));
    }
    while let Some((set, after)) = rest.split_first() {
        let own: &[Word];
        (own, rest) = until(after, SETS);
        add_set(&mut op, if set.is("op_meta") { "meta_attributes" } else { "instance_attributes" }, own)?;
    }
    let operations = element.child_mut("operations");
    if operations.children.iter().any(|other| other.id() == op.id()) {
        let message = format!("`op {}` twice with the same interval", name.text);
        return Err(name.error(message, "operations of one name need different intervals"));
    }
    operations.children.push(op);
    Ok(())
}

fn node(keyword: &Word, mut words: &[Word]) -> Result<Element, Diagnostic> {
    let mut id: Option<&str> = None;
    if let Some((first, rest)) = words.split_first()
        && let Some(given) = first.text.strip_suffix(':').or_else(|| first.text.strip_prefix("$id="))
    {
        (id, words) = (Some(given), rest);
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

fn primitive(keyword: &Word, words: &[Word]) -> Result<Element, Diagnostic> {
    let [id, agent, rest @ ..] = words else { return Err(keyword.lacks("a name and an agent")) };
    let mut primitive = Element::new("primitive").with("id", id.id()?);
    let (class, provider, kind) = match agent.text.split(':').collect::<Vec<&str>>()[..] {
        [template] if template.starts_with('@') => {
            return Err(
                agent.error(format!("the template `{template}` is unsupported"), "name the agent instead")
            );
        }
        [kind] | ["ocf", kind] if !kind.contains('=') && !SECTIONS.contains(&kind) => {
            ("ocf", Some("heartbeat"), kind)
        }
        [class, kind] => (class, None, kind),
        ["ocf", provider, kind] => ("ocf", Some(provider), kind),
        _ => {
            let expected = "a name such as `ocf:heartbeat:IPaddr2` or `systemd:nginx` is expected";
            return Err(agent.error(format!("`{}` is not a valid agent name", agent.text), expected));
        }
    };
    primitive.set("class", class);
    if let Some(provider) = provider {
        primitive.set("provider", provider);
    }
    primitive.set("type", kind);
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
        (_, []) => return Err(id.lacks("its members")),
        ("clone", [_, more, ..]) => {
            return Err(more.error("more than one resource in a clone", "put them into a group first"));
        }
        _ => {}
    }
    element
        .children
        .extend(members.iter().map(|member| Element::new(MEMBER).with("id", member.text.as_str())));
    Ok(element)
}
