//! From words to elements.

use conf::{Diagnostic, FileId, Sources, Span};

use super::MEMBER;
use crate::element::Element;

/// A word without its quotes.
#[derive(Clone)]
pub(super) struct Word {
    pub(super) text: String,
    pub(super) span: Span,
}

/// Reads statements; groups and clones have names in them, for [`super::update`].
///
/// # Errors
/// The first that cannot be understood.
pub fn read(sources: &Sources, file: FileId) -> Result<Vec<Element>, Diagnostic> {
    statements(sources.text(file), file)?.iter().map(|words| statement(words)).collect()
}

/// Cuts a text into statements.
pub(super) fn statements(text: &str, file: FileId) -> Result<Vec<Vec<Word>>, Diagnostic> {
    let mut statements = vec![Vec::new()];
    let mut chars = text.char_indices().peekable();
    while let Some((start, c)) = chars.next() {
        let is_first = statements.last().is_some_and(Vec::is_empty);
        match c {
            '\n' => statements.push(Vec::new()),
            '\\' if chars.next_if(|(_, c)| *c == '\n').is_some() => {}
            '#' if is_first => while chars.next_if(|(_, c)| *c != '\n').is_some() {},
            c if c.is_whitespace() => {}
            _ => {
                let mut word =
                    Word { text: String::new(), span: Span { file, start, end: start + c.len_utf8() } };
                let (mut c, mut quote) = (c, None);
                loop {
                    match (c, quote) {
                        ('"' | '\'', None) => quote = Some(c),
                        (_, Some(open)) if c == open => quote = None,
                        _ => word.text.push(c),
                    }
                    let ends = |c: &(usize, char)| quote.is_none() && c.1.is_whitespace();
                    let Some((at, next)) = chars.next_if(|next| !ends(next)) else { break };
                    (word.span.end, c) = (at + next.len_utf8(), next);
                }
                if quote.is_some() {
                    return Err(Diagnostic::error("a quote without an end", word.span, "it begins here"));
                }
                statements.last_mut().expect("one at least").push(word);
            }
        }
    }
    statements.retain(|words| !words.is_empty());
    Ok(statements)
}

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
    "property",
    "rsc_defaults",
    "op_defaults",
];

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
        "location" => location(keyword, rest),
        "colocation" | "collocation" => pair("rsc_colocation", keyword, rest),
        "order" => pair("rsc_order", keyword, rest),
        "property" => Ok(set("cluster_property_set", "cib-bootstrap-options", rest)?),
        "rsc_defaults" | "op_defaults" => {
            let id = if keyword.text == "rsc_defaults" { "rsc-options" } else { "op-options" };
            let mut defaults = Element::new(&keyword.text);
            defaults.children.push(set("meta_attributes", id, rest)?);
            Ok(defaults)
        }
        other => {
            let error = Diagnostic::error(
                format!("`{other}` is not known here"),
                keyword.span,
                "a statement begins with a keyword",
            );
            let nearest = conf::nearest(other, KEYWORDS.iter().copied());
            Err(match nearest {
                Some(nearest) => error.help(format!("`{nearest}` is one")),
                None => error.help(format!("there are {}", KEYWORDS.join(", "))),
            })
        }
    }
}

fn lacks(word: &Word, what: &str) -> Diagnostic {
    Diagnostic::error(
        format!("`{}` without {what}", word.text),
        word.span,
        format!("{what} is expected after this"),
    )
}

/// `name=value`.
fn assignment(word: &Word) -> Result<(&str, &str), Diagnostic> {
    word.text.split_once('=').filter(|(name, _)| !name.is_empty()).ok_or_else(|| {
        Diagnostic::error(format!("`{}` says nothing", word.text), word.span, "`name=value` is expected")
    })
}

fn nvpair(set: &str, name: &str, value: &str) -> Element {
    Element::new("nvpair").with("id", format!("{set}-{name}")).with("name", name).with("value", value)
}

/// `[ID:] name=value …`, where older ones have `$id=ID`.
fn set(tag: &str, default_id: &str, words: &[Word]) -> Result<Element, Diagnostic> {
    let (id, words) = match words.split_first() {
        Some((first, rest)) if first.text.ends_with(':') && !first.text.contains('=') => {
            (first.text.trim_end_matches(':'), rest)
        }
        Some((first, rest)) if first.text.starts_with("$id=") => (&first.text["$id=".len()..], rest),
        _ => (default_id, words),
    };
    let mut set = Element::new(tag).with("id", id);
    for word in words {
        let (name, value) = assignment(word)?;
        set.children.push(Element { offset: word.span.start, ..nvpair(id, name, value) });
    }
    Ok(set)
}

/// `params …`, `meta …`, `op …` behind a resource's name.
fn sections(element: &mut Element, words: &[Word]) -> Result<(), Diagnostic> {
    let is_section = |word: &Word| {
        ["params", "meta", "attributes", "utilization", "operations", "op"].contains(&word.text.as_str())
    };
    let mut rest = words;
    while let Some((section, after)) = rest.split_first() {
        if !is_section(section) {
            let expected = "`params`, `meta` or `op` is expected";
            return Err(Diagnostic::error(
                format!("`{}` is not known here", section.text),
                section.span,
                expected,
            ));
        }
        let end = after.iter().position(is_section).unwrap_or(after.len());
        let (own, next) = after.split_at(end);
        rest = next;
        let tag = match section.text.as_str() {
            "params" | "attributes" => "instance_attributes",
            "meta" => "meta_attributes",
            "utilization" => "utilization",
            // Only names the list of operations.
            "operations" => continue,
            _ => {
                operation(element, section, own)?;
                continue;
            }
        };
        let id = format!("{}-{tag}", element.id());
        element.children.push(set(tag, &id, own)?);
    }
    Ok(())
}

fn operation(element: &mut Element, section: &Word, words: &[Word]) -> Result<(), Diagnostic> {
    let (name, options) = words.split_first().ok_or_else(|| lacks(section, "the operation's name"))?;
    let mut op = Element::new("op").with("name", name.text.as_str());
    for word in options {
        let (name, value) = assignment(word)?;
        op.set(name, value);
    }
    let interval = op.get("interval").unwrap_or("0").to_owned();
    if op.get("interval").is_none() {
        op.set("interval", "0");
    }
    let id = format!("{}-{}-{interval}", element.id(), name.text);
    let operations = element.child_mut("operations");
    if operations.children.iter().any(|other| other.id() == id) {
        let message = format!("`op {}` twice with the same interval", name.text);
        return Err(Diagnostic::error(message, name.span, "operations of one name need different intervals"));
    }
    operations.children.push(op.with("id", id));
    Ok(())
}

fn node(keyword: &Word, words: &[Word]) -> Result<Element, Diagnostic> {
    let mut node = Element::new("node");
    let mut words = words;
    if let Some((first, rest)) = words.split_first()
        && let Some(id) = first.text.strip_suffix(':').or_else(|| first.text.strip_prefix("$id="))
    {
        node.set("id", id);
        words = rest;
    }
    let (name, rest) = words.split_first().ok_or_else(|| lacks(keyword, "a node's name"))?;
    if node.get("id").is_none() {
        node.set("id", name.text.as_str());
    }
    node.set("uname", name.text.as_str());
    sections(&mut node, rest)?;
    Ok(node)
}

fn primitive(keyword: &Word, words: &[Word]) -> Result<Element, Diagnostic> {
    let [id, agent, rest @ ..] = words else { return Err(lacks(keyword, "a name and an agent")) };
    let parts: Vec<&str> = agent.text.split(':').collect();
    let mut primitive = Element::new("primitive").with("id", id.text.as_str());
    let (class, provider, kind) = match parts[..] {
        [kind] => ("ocf", Some("heartbeat"), kind),
        ["ocf", kind] => ("ocf", Some("heartbeat"), kind),
        [class, kind] => (class, None, kind),
        ["ocf", provider, kind] => ("ocf", Some(provider), kind),
        _ => {
            let expected = "`ocf:heartbeat:IPaddr2` or `systemd:nginx` are agents";
            return Err(Diagnostic::error(format!("`{}` is no agent", agent.text), agent.span, expected));
        }
    };
    if !["ocf", "systemd", "service", "lsb", "stonith"].contains(&class) {
        let expected = "ocf, systemd, service, lsb and stonith are classes";
        return Err(Diagnostic::error(format!("`{class}` is no class of agents"), agent.span, expected));
    }
    primitive.set("class", class);
    if let Some(provider) = provider {
        primitive.set("provider", provider);
    }
    primitive.set("type", kind);
    sections(&mut primitive, rest)?;
    Ok(primitive)
}

fn container(tag: &str, keyword: &Word, words: &[Word]) -> Result<Element, Diagnostic> {
    let (id, rest) = words.split_first().ok_or_else(|| lacks(keyword, "a name"))?;
    let end =
        rest.iter().position(|word| ["params", "meta"].contains(&word.text.as_str())).unwrap_or(rest.len());
    let (members, rest) = rest.split_at(end);
    let mut element = Element::new(tag).with("id", id.text.as_str());
    sections(&mut element, rest)?;
    match (tag, members) {
        (_, []) => return Err(lacks(id, "what is in it")),
        ("clone", [_, more, ..]) => {
            return Err(Diagnostic::error(
                "more than one resource in a clone",
                more.span,
                "put them into a group first",
            ));
        }
        _ => {}
    }
    element
        .children
        .extend(members.iter().map(|member| Element::new(MEMBER).with("id", member.text.as_str())));
    Ok(element)
}

/// `inf:`, `100:`, `Mandatory:`.
fn weight(word: Option<&Word>, before: &Word) -> Result<String, Diagnostic> {
    let word = word.ok_or_else(|| lacks(before, "a score"))?;
    let text = word.text.strip_suffix(':').ok_or_else(|| {
        Diagnostic::error(
            format!("`{}` is no score", word.text),
            word.span,
            "a score ends in a colon: `inf:`",
        )
    })?;
    Ok(match text.to_ascii_lowercase().as_str() {
        "inf" | "+inf" | "infinity" => "INFINITY".to_owned(),
        "-inf" | "-infinity" => "-INFINITY".to_owned(),
        "mandatory" => "Mandatory".to_owned(),
        "optional" => "Optional".to_owned(),
        "serialize" => "Serialize".to_owned(),
        number if number.parse::<i32>().is_ok() => number.to_owned(),
        _ => {
            return Err(Diagnostic::error(
                format!("`{text}` is no score"),
                word.span,
                "a number or `inf` is expected",
            ));
        }
    })
}

fn location(keyword: &Word, words: &[Word]) -> Result<Element, Diagnostic> {
    let [id, resource, rest @ ..] = words else { return Err(lacks(keyword, "a name and a resource")) };
    let element =
        Element::new("rsc_location").with("id", id.text.as_str()).with("rsc", resource.text.as_str());
    let is_rule = rest.first().is_some_and(|word| word.text == "rule");
    let mut rest = if is_rule { &rest[1..] } else { rest };
    let (mut role, mut rule_id) = (None, format!("{}-rule", id.text));
    while let Some((first, after)) = rest.split_first()
        && let Some((name, value)) = first.text.trim_start_matches('$').split_once('=')
    {
        match name {
            "role" => role = Some(value),
            "id" => rule_id = value.to_owned(),
            _ => {
                return Err(Diagnostic::error(
                    format!("`{name}` is not known here"),
                    first.span,
                    "`role=…` is",
                ));
            }
        }
        rest = after;
    }
    let score = weight(rest.first(), resource)?;
    let rest = &rest[1..];
    if !is_rule {
        let [node] = rest else { return Err(lacks(resource, "a score and one node")) };
        let element = element.with("score", score).with("node", node.text.as_str());
        return Ok(match role {
            Some(role) => element.with("role", role),
            None => element,
        });
    }
    let [attribute, operation, value] = rest else {
        return Err(lacks(resource, "`#uname eq NODE`"));
    };
    let mut rule = Element::new("rule").with("id", rule_id.as_str());
    if let Some(role) = role {
        rule.set("role", role);
    }
    rule.set("score", score);
    let expression = Element::new("expression").with("id", format!("{rule_id}-expression"));
    let expression =
        expression.with("attribute", attribute.text.as_str()).with("operation", operation.text.as_str());
    rule.children.push(expression.with("value", value.text.as_str()));
    let mut element = element;
    element.children.push(rule);
    Ok(element)
}

/// `disks:Master`.
fn with_role(word: &Word) -> (&str, Option<&str>) {
    word.text.split_once(':').map_or((word.text.as_str(), None), |(id, suffix)| (id, Some(suffix)))
}

/// `a b ( c d ) e`: sets of resources, those in brackets without an order among them.
fn sets(id: &Word, words: &[&Word], role: &str) -> Result<Vec<Element>, Diagnostic> {
    let (mut sets, mut is_open): (Vec<Element>, _) = (Vec::new(), false);
    let mut begins = true;
    for word in words {
        match word.text.as_str() {
            "(" if !is_open => (is_open, begins) = (true, true),
            ")" if is_open => (is_open, begins) = (false, true),
            "(" | ")" | "[" | "]" => {
                let expected = "only `( … )` is known here, and not within another";
                return Err(Diagnostic::error(format!("`{}` here", word.text), word.span, expected));
            }
            _ => {
                let (resource, suffix) = with_role(word);
                // All of a set are in one role.
                if begins || sets.last().is_none_or(|set| set.get(role) != suffix) {
                    let mut set =
                        Element::new("resource_set").with("id", format!("{}-{}", id.text, sets.len()));
                    if is_open {
                        set.set("sequential", "false");
                    }
                    if let Some(suffix) = suffix {
                        set.set(role, suffix);
                    }
                    sets.push(set);
                    begins = false;
                }
                let set = sets.last_mut().expect("one has just been made");
                set.children.push(Element::new("resource_ref").with("id", resource));
            }
        }
    }
    Ok(sets)
}

/// `colocation` and `order`.
fn pair(tag: &str, keyword: &Word, words: &[Word]) -> Result<Element, Diagnostic> {
    let (id, rest) = words.split_first().ok_or_else(|| lacks(keyword, "a name"))?;
    let weight = weight(rest.first(), id)?;
    let (options, resources): (Vec<&Word>, Vec<&Word>) =
        rest[1..].iter().partition(|word| word.text.contains('='));
    let mut element = Element::new(tag).with("id", id.text.as_str());
    let (names, weighs) = match tag {
        "rsc_colocation" => ([("rsc", "rsc-role"), ("with-rsc", "with-rsc-role")], "score"),
        _ if weight.starts_with(char::is_alphabetic) && weight != "INFINITY" => {
            ([("first", "first-action"), ("then", "then-action")], "kind")
        }
        _ => ([("first", "first-action"), ("then", "then-action")], "score"),
    };
    element.set(weighs, weight);
    match resources[..] {
        [] | [_] => {
            let message = format!("`{}` has {} resources", id.text, resources.len());
            return Err(Diagnostic::error(message, id.span, "two are expected, or more"));
        }
        [one, other] => {
            for ((resource, role), word) in names.into_iter().zip([one, other]) {
                let (id, suffix) = with_role(word);
                element.set(resource, id);
                if let Some(suffix) = suffix {
                    element.set(role, suffix);
                }
            }
        }
        _ => element.children = sets(id, &resources, if tag == "rsc_order" { "action" } else { "role" })?,
    }
    for word in options {
        let (name, value) = assignment(word)?;
        element.set(name, value);
    }
    Ok(element)
}
