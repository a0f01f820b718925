//! The statements `location`, `colocation`, `order` and `fencing_topology`.

use conf::Diagnostic;

use super::words::Word;
use crate::element::Element;

/// `inf:`, `100:`, `Mandatory:`.
fn weight(word: &Word) -> Result<&str, Diagnostic> {
    let no_score = |expected: &str| word.error(format!("`{}` is not a valid score", word.text), expected);
    let text: &str =
        word.text.strip_suffix(':').ok_or_else(|| no_score("a score ends in a colon: `inf:`"))?;
    Ok(match text.to_ascii_lowercase().as_str() {
        "inf" | "+inf" | "infinity" | "+infinity" => "INFINITY",
        "-inf" | "-infinity" => "-INFINITY",
        "mandatory" => "Mandatory",
        "optional" | "advisory" => "Optional",
        "serialize" => "Serialize",
        number if number.parse::<i64>().is_ok() => text,
        _ => return Err(no_score("a number or `inf` is expected")),
    })
}

/// A weight where only a number has a meaning.
fn score(word: &Word) -> Result<&str, Diagnostic> {
    weight(word).map(|weight| match weight {
        "Mandatory" => "INFINITY",
        "Optional" => "0",
        other => other,
    })
}

/// Makes the leading `name=value` and `$name=value` words attributes, and returns the rest.
fn options<'a>(element: &mut Element, mut words: &'a [Word]) -> &'a [Word] {
    while let Some((first, rest)) = words.split_first()
        && let Some((name, value)) = first.text.trim_start_matches('$').split_once('=')
        && crate::repair::is_valid_id(name)
    {
        element.set(name, value);
        words = rest;
    }
    words
}

pub(super) fn location(keyword: &Word, words: &[Word]) -> Result<Element, Diagnostic> {
    let [id, resource, rest @ ..] = words else { return Err(keyword.lacks("a name and a resource")) };
    let mut element = Element::new("rsc_location").with("id", id.id()?);
    let mut rest: &[Word] = rest;
    if resource.is("{") {
        let end: usize = rest.iter().position(|word| word.is("}")).ok_or_else(|| resource.lacks("`}`"))?;
        element.children = sets(id, &rest[..end].iter().collect::<Vec<_>>(), "role")?;
        rest = &rest[end + 1..];
    } else if let Some(pattern) = resource.text.strip_prefix('/').and_then(|text| text.strip_suffix('/')) {
        element.set("rsc-pattern", pattern);
    } else {
        element.set("rsc", resource.text.as_str());
    }
    match options(&mut element, rest) {
        [first, rules @ ..] if first.is("rule") => {
            for words in rules.split(|word| word.is("rule")) {
                element.children.push(rule(first, format!("{}-rule", id.text), words)?);
            }
            Ok(element)
        }
        [weight, node] => Ok(element.with("score", score(weight)?).with("node", node.text.as_str())),
        _ => Err(resource.lacks("a score and one node")),
    }
}

fn rule(keyword: &Word, id: String, words: &[Word]) -> Result<Element, Diagnostic> {
    let mut rule = Element::new("rule").with("id", id);
    let mut words: &[Word] = options(&mut rule, words);
    match words.split_first().and_then(|(first, rest)| Some((first, first.text.strip_suffix(':')?, rest))) {
        Some((first, attribute, rest)) => {
            match score(first) {
                Ok(score) => rule.set("score", score),
                Err(_) => rule.set("score-attribute", attribute),
            }
            words = rest;
        }
        None => rule.set("score", "INFINITY"),
    }
    let is_joint = |word: &Word| word.is("and") || word.is("or");
    if let Some(or) = words.iter().find(|word| word.is("or")) {
        if words.iter().any(|word| word.is("and")) {
            return Err(or.error("`and` and `or` in one rule are unsupported", "use one of them"));
        }
        rule.set("boolean-op", "or");
    }
    for words in words.split(is_joint) {
        let expression = Element::new("expression").with("id", format!("{}-expression", rule.id()));
        rule.children.push(match words {
            [date, ..] if date.is("date") => {
                return Err(date.error(
                    "a rule on the `date` is unsupported",
                    "a rule can only compare #uname or #kind",
                ));
            }
            [operation, attribute] if operation.text.ends_with("defined") => expression
                .with("attribute", attribute.text.as_str())
                .with("operation", operation.text.as_str()),
            [attribute, operation, value] => {
                let mut expression = expression.with("attribute", attribute.text.as_str());
                let typed: Option<(&str, &str)> = operation.text.split_once(':');
                typed.inspect(|(kind, _)| expression.set("type", *kind));
                let operation: &str = typed.map_or(&operation.text, |(_, operation)| operation);
                expression.with("operation", operation).with("value", value.text.as_str())
            }
            _ => return Err(keyword.lacks("an expression such as `#uname eq NODE`")),
        });
    }
    Ok(rule)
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
                let expected = "only `( … )` is supported, and it cannot be nested";
                return Err(word.error(format!("`{}` is unsupported here", word.text), expected));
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
    if is_open { Err(id.lacks("`)`")) } else { Ok(sets) }
}

/// `colocation` and `order`.
pub(super) fn pair(tag: &str, keyword: &Word, words: &[Word]) -> Result<Element, Diagnostic> {
    let (id, rest) = words.split_first().ok_or_else(|| keyword.lacks("a name"))?;
    let (first, mut others) = rest.split_first().ok_or_else(|| id.lacks("a score"))?;
    let mut element = Element::new(tag).with("id", id.id()?);
    let is_order: bool = tag == "rsc_order";
    if !is_order {
        element.set("score", score(first)?);
    } else if first.text.ends_with(':') {
        let weight: &str = weight(first)?;
        element.set(if crate::score(weight).is_some() { "score" } else { "kind" }, weight);
    } else {
        others = rest;
    }
    let (options, resources): (Vec<&Word>, Vec<&Word>) =
        others.iter().partition(|word| word.text.contains('='));
    let names = match is_order {
        true => [("first", "first-action"), ("then", "then-action")],
        false => [("rsc", "rsc-role"), ("with-rsc", "with-rsc-role")],
    };
    match resources[..] {
        [] | [_] => {
            let message = format!("`{}` has {} resources", id.text, resources.len());
            return Err(id.error(message, "at least two are expected"));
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
        _ => element.children = sets(id, &resources, if is_order { "action" } else { "role" })?,
    }
    for word in options {
        let (name, value) = word.assignment()?;
        element.set(name, value);
    }
    Ok(element)
}

/// `[NODE:] DEVICE[,DEVICE…] …`: a level for each word. Levels without a target are meant for every node.
pub(super) fn topology(words: &[Word]) -> Result<Element, Diagnostic> {
    let mut topology = Element::new("fencing-topology");
    let (mut target, mut index) = (Element::new("fencing-level"), 0);
    for word in words {
        let level = Element::new("fencing-level");
        (target, index) = match word.text.split_once(':') {
            None => {
                index += 1;
                let level =
                    target.clone().with("index", index.to_string()).with("devices", word.text.as_str());
                topology.children.push(level);
                continue;
            }
            Some((node, "")) => (level.with("target", node), 0),
            Some(("pattern", pattern)) => (level.with("target-pattern", pattern), 0),
            Some(("attr", pair)) => {
                let (name, value) = pair.split_once('=').unwrap_or((pair, ""));
                (level.with("target-attribute", name).with("target-value", value), 0)
            }
            Some(_) => {
                return Err(
                    word.error(format!("`{}` is not a valid target", word.text), "`NODE:` is expected")
                );
            }
        };
    }
    match words.last() {
        Some(last) if index == 0 => Err(last.lacks("a fence device")),
        _ => Ok(topology),
    }
}
