//! Alerts and their recipients.

use super::attributes::sections;
use super::{CONTINUED, Referenced, options, quoted};
use crate::element::Element;

/// The alert's own sets come first, so that no recipient needs braces.
pub(super) fn alert(alert: &Element, referenced: &Referenced<'_>) -> String {
    let mut lines = vec![format!("alert {} {}", alert.id(), head(alert, "path"))];
    lines.extend(sections(alert, false, referenced));
    for select in alert.all("select").filter(|select| !select.children.is_empty()) {
        lines.push(format!("select{}", select.children.iter().map(kind).collect::<String>()));
    }
    for recipient in alert.all("recipient") {
        let words =
            [vec![format!("to {}", head(recipient, "value"))], sections(recipient, false, referenced)];
        lines.push(words.concat().join(" "));
    }
    lines.join(CONTINUED)
}

/// crm shell quotes a path.
fn head(element: &Element, attribute: &str) -> String {
    let value = element.get(attribute).unwrap_or_default();
    let word = Some(quoted(value)).filter(|word| word != value || !value.contains('/'));
    word.unwrap_or_else(|| format!("\"{value}\"")) + &options(element, &["description"])
}

fn kind(selector: &Element) -> String {
    match selector.name.trim_start_matches("select_") {
        "attributes" => {
            let names = selector.children.iter().filter_map(|attribute| attribute.get("name"));
            format!(" attributes {{{} }}", names.map(|name| format!(" {}", quoted(name))).collect::<String>())
        }
        kind => format!(" {kind}"),
    }
}
