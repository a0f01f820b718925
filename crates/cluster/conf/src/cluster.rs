//! Parses cman's cluster.conf, which supplies fence methods, and the nodes if corosync.conf has no node list.

use std::path::PathBuf;

use conf::{Diagnostic, FileId, NOT_UTF8, Sources, Span};
use roxmltree::{Document, Node as Element};

use crate::settings::Node;
use crate::table::Finding;
use crate::{cman_keys, fencing};

/// The settings read from a cluster.conf.
pub struct Cman {
    pub name: String,
    /// The nodes, whose names also serve as their addresses.
    pub nodes: Vec<Node>,
    /// `keyfile` of `<cman>` or `<totem>`.
    pub key_file: Option<PathBuf>,
    /// Set by `<totem secauth="on">`.
    pub is_secured: bool,
    /// The `expected_votes` attribute of `<cman>`, with its location for diagnostics.
    pub expected_votes: Option<(u32, Span)>,
    pub port: Option<(u32, Span)>,
    pub unsupported: Vec<Finding>,
}

/// Parses a cluster.conf. With `is_for_fencing_only`, corosync.conf defines the cluster, and only the nodes
/// and fence devices are checked for unsupported settings.
///
/// # Errors
/// If the file is not XML, or a required attribute is missing or invalid.
pub fn read(sources: &Sources, file: FileId, is_for_fencing_only: bool) -> Result<Cman, Diagnostic> {
    let text = sources.text(file);
    let document = Document::parse(text).map_err(|why| {
        let place =
            text.lines().take(why.pos().row.saturating_sub(1) as usize).map(|line| line.len() + 1).sum();
        Diagnostic::error("not XML", Span { file, start: place, end: place }, why.to_string())
    })?;
    let span =
        |element: Element<'_, '_>| Span { file, start: element.range().start, end: element.range().end };
    let needed = |element: Element<'_, '_>, name: &str| {
        let value = element.attribute(name).map(str::to_owned);
        value.ok_or_else(|| {
            let message = format!("<{}> without {name}", element.tag_name().name());
            Diagnostic::error(message, span(element), format!("{name}=\"…\" is missing"))
        })
    };
    let number = |element: Element<'_, '_>, name: &str, text: &str| {
        text.parse::<u32>().map_err(|_| {
            Diagnostic::error(format!("{name}=\"{text}\""), span(element), "a number is expected")
        })
    };
    let cluster = document.root_element();
    for element in cluster.descendants() {
        if let Some(attribute) = element.attributes().find(|attribute| attribute.value().contains(NOT_UTF8)) {
            let message = format!("the value of {} is not UTF-8", attribute.name());
            return Err(Diagnostic::error(message, span(element), "save the file as UTF-8"));
        }
    }
    let mut nodes = Vec::new();
    for element in cluster.descendants().filter(|element| element.has_tag_name("clusternode")) {
        let name = needed(element, "name")?;
        let links = [element].into_iter().chain(element.children().filter(|e| e.has_tag_name("altname")));
        nodes.push(Node {
            id: number(element, "nodeid", &needed(element, "nodeid")?)?,
            addresses: links.map(|link| needed(link, "name")).collect::<Result<_, _>>()?,
            name,
            votes: element.attribute("votes").map_or(Ok(1), |votes| number(element, "votes", votes))?,
            fencing: fencing::read(element, span)?,
            span: span(element),
        });
    }
    let mut unsupported = Vec::new();
    if is_for_fencing_only {
        let used =
            cluster.children().filter(|e| ["clusternodes", "fencedevices"].contains(&e.tag_name().name()));
        used.for_each(|element| cman_keys::review("cluster", element, &span, &mut unsupported));
    } else {
        cman_keys::review("", cluster, &span, &mut unsupported);
    }
    let option = |tag: &str, name: &str| {
        cluster.children().filter(|e| e.has_tag_name(tag)).find_map(|e| Some((e, e.attribute(name)?)))
    };
    let cman_number = |name: &str| {
        let found = option("cman", name).filter(|_| !is_for_fencing_only);
        found
            .map(|(element, text)| Ok::<_, Diagnostic>((number(element, name, text)?, span(element))))
            .transpose()
    };
    Ok(Cman {
        name: needed(cluster, "name")?,
        nodes,
        key_file: option("cman", "keyfile").or(option("totem", "keyfile")).map(|(_, path)| path.into()),
        is_secured: option("totem", "secauth").is_some_and(|(_, value)| value == "on"),
        expected_votes: cman_number("expected_votes")?,
        port: cman_number("port")?,
        unsupported,
    })
}
