//! The two ends of a mirror: the way that data flows between them, and what each is worth alone.

use observe::{Severity, condition, metric};

use super::nodes::Nodes;
use super::objects::{Object, View};

#[derive(Clone, Copy)]
pub struct End<'a> {
    pub node: usize,
    /// Empty if no node that answers knows it.
    pub role: &'a str,
    pub disk: &'a str,
}

pub fn is_connected(mirror: &Object) -> bool {
    mirror.best().is_live()
        && mirror.live().all(|view| view.subject().total(&metric::MIRROR_CONNECTED) == Some(1))
}

/// An end whose node does not answer is described by its peer, as long as they are connected.
pub fn ends<'a>(mirror: &'a Object, nodes: &Nodes) -> Vec<End<'a>> {
    let mut ends: Vec<End<'a>> = mirror
        .live()
        .map(|view| End { node: view.node(), role: view.get("role"), disk: view.get("disk") })
        .collect();
    let [role, disk] =
        ["peer_role", "peer_disk"].map(|key| if is_connected(mirror) { mirror.best().get(key) } else { "" });
    for node in mirror
        .views()
        .iter()
        .flat_map(|view| [Some(view.node()), nodes.find(view.get("peer_address"))])
        .flatten()
    {
        if ends.iter().all(|end| end.node != node) {
            ends.push(End { node, role, disk });
        }
    }
    ends
}

/// The nodes that receive data: the target of a resync, or else the peer of each Primary.
pub fn receivers(mirror: &Object, ends: &[End<'_>]) -> Vec<usize> {
    let view = mirror.best();
    let receives = |node: &usize| match view.get("connection") {
        "SyncSource" | "PausedSyncS" | "WFBitMapS" | "StartingSyncS" => *node != view.node(),
        "SyncTarget" | "PausedSyncT" | "WFBitMapT" | "StartingSyncT" | "WFSyncUUID" => *node == view.node(),
        _ => ends.iter().any(|other| other.node != *node && other.role == "Primary"),
    };
    ends.iter().map(|end| end.node).filter(receives).collect()
}

pub fn without(mirror: &Object, nodes: &Nodes, lost: usize) -> Option<(Severity, String)> {
    let ends = ends(mirror, nodes);
    let own = ends.iter().find(|end| end.node == lost)?;
    let Some(other) = ends.iter().find(|end| end.node != lost && !end.disk.is_empty()) else {
        return Some((Severity::Critical, "No other copy is known to be usable.".to_owned()));
    };
    let survivor = nodes[other.node].name();
    let has_own_changes = |view: &View| {
        view.subject().total(&metric::MIRROR_OUT_OF_SYNC_BYTES) > Some(0) && view.get("disk") == "UpToDate"
            || view.subject().conditions.iter().any(|known| known.code == condition::MIRROR_SPLIT_BRAIN.code)
    };
    Some(if other.disk != "UpToDate" {
        (
            Severity::Critical,
            format!("No usable copy would remain: the disk of {survivor} is {}.", other.disk),
        )
    } else if !is_connected(mirror) && (own.role == "Primary" || mirror.on(lost).is_some_and(has_own_changes))
    {
        (
            Severity::Critical,
            format!("{survivor} would lack everything written since the mirror disconnected."),
        )
    } else if other.role == "Primary" {
        (Severity::Warning, format!("{survivor} would stay Primary, with the only copy."))
    } else {
        (
            Severity::Warning,
            format!("{survivor} would have the only copy, and would have to be promoted to serve it."),
        )
    })
}
