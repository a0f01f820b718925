//! Alerts and their recipients.

use std::collections::BTreeSet;

use cluster_model::{Alert, AlertSelection};

use super::pairs::{Pairs, Sets};
use super::reader::Reader;
use super::rules::Subject;
use crate::element::Element;
use crate::table::Scope;

pub fn read<'a>(reader: &mut Reader<'a>, section: &'a Element) -> Vec<Alert> {
    let Some(list) = reader.child(section, "alerts") else { return Vec::new() };
    let mut alerts = Vec::new();
    for element in reader.children(list, "alert") {
        let path = reader.required(element, "path").map(|path| path.value);
        if path.is_some_and(|path| !path.starts_with('/')) {
            reader.warn(element, "path", "it is not absolute, so the agent may not be found");
        }
        let selection = selection(reader, element);
        let shared = Settings::read(reader, element);
        let mut recipients = Vec::new();
        for recipient in reader.children(element, "recipient") {
            let value = reader.required(recipient, "value").map_or("", |value| value.value);
            recipients.push((value, Settings::read(reader, recipient)));
        }
        if recipients.is_empty() {
            recipients.push(("", Settings::default()));
        }
        let is_enabled = shared.meta.flag(reader, "enabled") != Some(false);
        let names_bytes: usize =
            selection.attributes.iter().flatten().map(|name| name.len() + size_of::<String>()).sum();
        for (recipient, own) in recipients {
            let meta = own.meta.before(&shared.meta);
            let timeout = meta.duration(reader, "timeout").filter(|timeout| !timeout.is_zero());
            let format = meta.text(reader, "timestamp-format").unwrap_or(Alert::DEFAULT_TIMESTAMP_FORMAT);
            let is_enabled = meta.flag(reader, "enabled") != Some(false) && is_enabled;
            let Some(path) = path.filter(|_| is_enabled) else { continue };
            if !reader.has_room_for(element.id().len() + path.len() + format.len() + names_bytes) {
                break;
            }
            alerts.push(Alert {
                id: element.id().to_owned(),
                path: path.to_owned(),
                recipient: recipient.to_owned(),
                timeout: timeout.unwrap_or(Alert::DEFAULT_TIMEOUT),
                timestamp_format: format.to_owned(),
                environment: own.environment.before(&shared.environment).effective(reader),
                selection: selection.clone(),
            });
        }
    }
    alerts
}

/// The attributes of an alert or of a recipient.
#[derive(Default)]
struct Settings<'a> {
    meta: Pairs<'a>,
    environment: Pairs<'a>,
}

impl<'a> Settings<'a> {
    fn read(reader: &mut Reader<'a>, owner: &'a Element) -> Self {
        let mut pairs =
            |tag, scope| Sets::read(reader, &[owner], tag, scope).pairs(reader, &Subject::default());
        Self {
            meta: pairs("meta_attributes", Some(Scope::Meta(&owner.name))),
            environment: pairs("instance_attributes", None),
        }
    }
}

fn selection<'a>(reader: &mut Reader<'a>, alert: &'a Element) -> AlertSelection {
    let Some(select) = reader.child(alert, "select").filter(|select| !select.children.is_empty()) else {
        return AlertSelection::default();
    };
    let [has_nodes, has_fencing, has_resources] =
        ["select_nodes", "select_fencing", "select_resources"].map(|tag| reader.child(select, tag).is_some());
    let attributes = reader.child(select, "select_attributes").map(|list| -> BTreeSet<String> {
        let named = reader.children(list, "attribute").into_iter();
        named.filter_map(|attribute| Some(reader.required(attribute, "name")?.value.to_owned())).collect()
    });
    AlertSelection { has_nodes, has_fencing, has_resources, attributes }
}
