//! Rules, in location constraints and in sets of attributes.

use conf::Diagnostic;

use super::constraints::{options, score};
use crate::crm::words::Word;
use crate::element::Element;

/// The attributes of a date specification or a duration that crm shell knows.
pub const DATE_FIELDS: &[&str] =
    &["hours", "monthdays", "weekdays", "yearsdays", "months", "weeks", "years", "weekyears", "moon"];
/// Pacemaker knows these too.
const FURTHER_DATE_FIELDS: &[&str] = &["seconds", "minutes", "days", "yeardays"];

const COMPARISONS: &[&str] = &["eq", "ne", "lt", "lte", "gt", "gte"];

/// Adds the rules with which `words` begin to `owner`, and returns the remaining words.
pub(super) fn rules<'a>(owner: &mut Element, mut words: &'a [Word]) -> Result<&'a [Word], Diagnostic> {
    while let Some((keyword, rest)) = words.split_first().filter(|(first, _)| first.is("rule")) {
        let mut rule = Element::new("rule").with("id", numbered(owner, "rule", owner.all("rule").count()));
        words = options(&mut rule, rest);
        match rule.get("id-ref") {
            Some(_) => rule.remove("id"),
            None => words = condition(&mut rule, keyword, words)?,
        }
        owner.children.push(rule);
    }
    Ok(words)
}

/// The id that crm shell gives a child, after `earlier` others of its kind.
fn numbered(owner: &Element, kind: &str, earlier: usize) -> String {
    match earlier.checked_sub(1) {
        Some(number) => format!("{}-{kind}-{number}", owner.id()),
        None => format!("{}-{kind}", owner.id()),
    }
}

/// `[SCORE: | ATTRIBUTE:] EXPRESSION [and|or EXPRESSION]…`
fn condition<'a>(
    rule: &mut Element,
    keyword: &'a Word,
    mut words: &'a [Word],
) -> Result<&'a [Word], Diagnostic> {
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
    let mut previous = keyword;
    loop {
        let mut element =
            Element::new("expression").with("id", numbered(rule, "expression", rule.children.len()));
        words = expression(&mut element, previous, words)?;
        rule.children.push(element);
        let Some((joint, rest)) = words.split_first().filter(|(next, _)| next.is("and") || next.is("or"))
        else {
            return Ok(words);
        };
        if !previous.is("rule") && previous.text != joint.text {
            return Err(joint.error(
                "`and` and `or` in one rule",
                "use one of them, or nest rules in an `xml` statement",
            ));
        }
        if joint.is("or") {
            rule.set("boolean-op", "or");
        }
        previous = joint;
        words = rest;
    }
}

fn expression<'a>(
    element: &mut Element,
    previous: &Word,
    words: &'a [Word],
) -> Result<&'a [Word], Diagnostic> {
    match words {
        [date, operation, rest @ ..] if date.is("date") => date_expression(element, operation, rest),
        [operation, attribute, rest @ ..] if operation.is("defined") || operation.is("not_defined") => {
            element.set("attribute", &attribute.text);
            element.set("operation", &operation.text);
            Ok(rest)
        }
        [attribute, operation, value, rest @ ..] => {
            element.set("attribute", &attribute.text);
            let typed = operation.text.split_once(':');
            typed.inspect(|(kind, _)| element.set("type", *kind));
            let comparison = typed.map_or(operation.text.as_str(), |(_, name)| name).to_ascii_lowercase();
            if !COMPARISONS.contains(&comparison.as_str()) {
                let expected = format!("one of {} is expected", COMPARISONS.join(", "));
                return Err(operation.error(format!("`{}` is not a comparison", operation.text), expected));
            }
            element.set("operation", comparison);
            let indirect = value.text.strip_suffix('}').and_then(|text| text.split_once('{'));
            match indirect.filter(|(source, _)| ["literal", "param", "meta"].contains(source)) {
                Some((source, name)) => {
                    element.set("value", name);
                    element.set("value-source", source);
                }
                None => element.set("value", &value.text),
            }
            Ok(rest)
        }
        _ => Err(previous.lacks("an expression such as `#uname eq NODE`")),
    }
}

/// `lt END`, `gt START`, `in start=… end=…`, `in start=… DURATION` or `spec FIELD=RANGE…`
fn date_expression<'a>(
    element: &mut Element,
    operation: &Word,
    words: &'a [Word],
) -> Result<&'a [Word], Diagnostic> {
    element.name = "date_expression".to_owned();
    let (name, child, bounds): (&str, &str, &[&str]) = match operation.text.as_str() {
        "lt" | "gt" => {
            let (date, rest) = words.split_first().ok_or_else(|| operation.lacks("a date"))?;
            element.set("operation", &operation.text);
            element.set(if operation.is("lt") { "end" } else { "start" }, &date.text);
            return Ok(rest);
        }
        "in" | "in_range" => ("in_range", "duration", &["start", "end"]),
        "spec" | "date_spec" => ("date_spec", "date_spec", &[]),
        other => {
            let expected = "`lt`, `gt`, `in` or `spec` is expected";
            return Err(operation.error(format!("`{other}` is not a comparison of dates"), expected));
        }
    };
    element.set("operation", name);
    let mut fields = Element::new(child).with("id", format!("{}-{child}", element.id()));
    let mut count: usize = 0;
    for (name, value) in words.iter().map_while(|word| word.text.split_once('=')) {
        let is_field = DATE_FIELDS.contains(&name) || FURTHER_DATE_FIELDS.contains(&name);
        let owner = if is_field { &mut fields } else { &mut *element };
        // In a set of attributes, its pairs follow without a separator.
        if !is_field && !bounds.contains(&name) || owner.get(name).is_some() {
            break;
        }
        owner.set(name, value);
        count += 1;
    }
    if count == 0 {
        return Err(operation.lacks(if bounds.is_empty() {
            "a field such as `hours=9-16`"
        } else {
            "`start=` or `end=`"
        }));
    }
    element.children.extend((fields.attributes.len() > 1).then_some(fields));
    Ok(&words[count..])
}
