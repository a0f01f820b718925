//! Reports whatever the reader did not consume, unless the table says that it needs no effect.

use support::{Risk, Support};

use super::reader::{Reader, Setting};
use crate::element::Element;
use crate::table::{self, Row, Scope, Syntax};
use crate::value;

pub fn report<'a>(reader: &mut Reader<'a>, cib: &'a Element) {
    inside(reader, cib);
    for (scope, setting) in reader.pairs_left() {
        pair(reader, scope, setting);
    }
}

fn inside<'a>(reader: &mut Reader<'a>, element: &'a Element) {
    for (name, value) in &element.attributes {
        if !reader.is_consumed(element, name) {
            attribute(reader, Setting { element, name, value });
        }
    }
    for child in &element.children {
        if reader.is_skipped(child) {
            continue;
        }
        if reader.is_entered(child) {
            inside(reader, child);
            continue;
        }
        match table::find(Scope::Child(&element.name), &child.name).map(Row::support) {
            // These sections have rows for what is in them.
            Some(Support::NoEffect(_)) if element.name == "configuration" => inside(reader, child),
            Some(Support::NoEffect(_)) => {}
            Some(Support::Unsupported(risk, reason)) => reader.unsupported(child, &child.name, risk, reason),
            Some(Support::Implemented) => {
                let reason = format!("this {} cannot have it together with its other contents", element.name);
                reader.invalid(child, &child.name, Risk::Unsafe, reason);
            }
            None => {
                let reason = format!("Pacemaker's schema has no such element in {}", element.name);
                reader.unsupported(child, &child.name, Risk::Unsafe, &reason);
            }
        }
    }
}

fn attribute<'a>(reader: &mut Reader<'a>, setting: Setting<'a>) {
    let Setting { element, name, value } = setting;
    let scope = Scope::Attribute(&element.name);
    match table::find(scope, name).map(|row| (row.support(), row.support_of(value))) {
        Some((_, Support::Unsupported(risk, reason))) => reader.unsupported(element, setting, risk, reason),
        // The daemon reads the version of the document.
        Some((Support::Implemented, _)) if element.name != "cib" => {
            let reason = format!("this {} cannot have it together with its other contents", element.name);
            reader.invalid(element, name, Risk::Unsafe, reason);
        }
        Some(_) => check_syntax(reader, scope, setting),
        None => {
            let hint = table::misspelt(scope, name)
                .map(|known| format!("; did you mean {known}?"))
                .unwrap_or_default();
            let reason = format!("Pacemaker's schema has no such attribute of {}{hint}", element.name);
            // An attribute of the root says nothing about resources.
            let risk = if element.name == "cib" { Risk::Degraded } else { Risk::Unsafe };
            reader.unsupported(element, name, risk, &reason);
        }
    }
}

/// The value of an unknown name is never shown: it may be a secret.
fn pair<'a>(reader: &mut Reader<'a>, scope: Scope<'a>, setting: Setting<'a>) {
    let Setting { element, name, value } = setting;
    if value.is_empty() {
        return;
    }
    if let Some(row) = table::find(scope, name) {
        match (row.support(), row.support_of(value)) {
            (_, Support::Unsupported(risk, reason)) => reader.unsupported(element, setting, risk, reason),
            (Support::Implemented, _) => reader.warn(element, name, "it has no effect in this place"),
            _ => check_syntax(reader, scope, setting),
        }
        return;
    }
    let wide = if matches!(scope, Scope::Meta(_)) { Scope::Meta("clone") } else { scope };
    if table::find(wide, name).is_some() {
        return reader.warn(element, name, "it has an effect only on a clone");
    }
    // Pacemaker ignores an unknown name, too. A fence device, however, could then act on the wrong node.
    let risk = if scope == Scope::FenceParameter { Risk::Unsafe } else { Risk::Degraded };
    match (table::misspelt(scope, name), scope) {
        (Some(known), _) => {
            reader.unsupported(
                element,
                name,
                risk,
                &format!("Pacemaker has no such option; did you mean {known}?"),
            );
        }
        (None, Scope::FenceParameter) => {
            reader.unsupported(element, name, risk, "Pacemaker has no such option")
        }
        (None, Scope::NodeAttribute) => {}
        (None, Scope::Property) if is_in_own_set(reader, element) => {}
        (None, _) => {
            reader.warn(element, name, "it is not an option of the cluster manager, and is only stored")
        }
    }
}

fn check_syntax<'a>(reader: &mut Reader<'a>, scope: Scope<'a>, setting: Setting<'a>) {
    match table::find(scope, setting.name).map(Row::syntax) {
        Some(Syntax::Boolean) => drop(reader.parse(setting, Risk::Degraded, "true or false", value::boolean)),
        Some(Syntax::Number) => _ = reader.score(setting, Risk::Degraded),
        Some(Syntax::Duration) => drop(reader.duration(setting)),
        Some(Syntax::Text) | None => {}
    }
}

/// Agents keep their state in property sets of their own, such as `mysql_replication`.
fn is_in_own_set<'a>(reader: &Reader<'a>, pair: &'a Element) -> bool {
    let is_option =
        |other: &Element| table::find(Scope::Property, other.get("name").unwrap_or_default()).is_some();
    let set = reader.lineage(pair).nth(1);
    set.is_some_and(|set| set.id() != "cib-bootstrap-options" && !set.children.iter().any(is_option))
}
