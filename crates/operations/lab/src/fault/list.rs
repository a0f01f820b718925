//! `lockstep lab fault list`: the active faults.

use serde::Serialize;
use uuid::Uuid;

use crate::error::Result;
use crate::incarnation::Incarnation;
use crate::layout::Lab;
use crate::state::{Records, Server};
use crate::table;

/// A component of the lab that a fault can affect.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Component {
    Network(Uuid),
    Server(Uuid),
    /// A network interface in the test lab: its server's id, and its index among that server's interfaces.
    Interface(Uuid, usize),
    Volume(Uuid),
}

/// An active fault, described for display.
#[derive(Clone, Debug, Eq, PartialEq, Serialize)]
pub struct ActiveFault {
    /// The arguments of `lockstep lab fault` that inject this fault.
    pub words: Vec<String>,
    /// A one-sentence description of the fault's effect.
    pub meaning: String,
    /// The affected components, which `lockstep lab show` marks.
    #[serde(skip)]
    pub components: Vec<Component>,
}

impl ActiveFault {
    pub fn new<W: Into<String>>(words: impl IntoIterator<Item = W>, meaning: String) -> Self {
        Self { words: words.into_iter().map(Into::into).collect(), meaning, components: Vec::new() }
    }

    /// Sets the components of the lab, such as servers and interfaces, that the fault affects.
    pub fn affecting(self, parts: impl IntoIterator<Item = Component>) -> Self {
        Self { components: parts.into_iter().collect(), ..self }
    }
}

/// Lists all active faults of the lab.
pub fn active_faults(lab: &Lab) -> Result<Vec<ActiveFault>> {
    let records = Records::load(lab)?;
    let mut all = Vec::new();
    for network in records.networks.iter().filter(|network| records.faults.cuts.contains(&network.id)) {
        let label = &network.label;
        all.push(
            ActiveFault::new(["cut", label], format!("no frame passes network {label}"))
                .affecting([Component::Network(network.id)]),
        );
    }
    all.extend(partitions(&records));
    for server in &records.servers {
        let paused = Incarnation::running(lab, server.id)?.is_some_and(|incarnation| incarnation.paused);
        all.extend(server_faults(&records, server, paused));
    }
    for volume in &records.volumes {
        let name = volume.display_name();
        all.extend(volume.faults.iter().map(|fault| {
            let typed = fault.to_string();
            let words = ["volume", &name].into_iter().chain(typed.split(' '));
            ActiveFault::new(words, fault.describe(&name)).affecting([Component::Volume(volume.id)])
        }));
    }
    Ok(all)
}

fn partitions(records: &Records) -> Vec<ActiveFault> {
    let name = |id| records.server_by_id(id).map_or("?", |server| &server.name);
    let mut all = Vec::new();
    for (place, rule) in records.faults.partitions.iter().enumerate() {
        // List a two-way partition once, by its first rule, which has the order that the user typed.
        if records.faults.partitions[..place].contains(&rule.reversed()) {
            continue;
        }
        let a = name(rule.from);
        let b = name(rule.to);
        let parts = [Component::Server(rule.from), Component::Server(rule.to)];
        if !records.faults.partitions.contains(&rule.reversed()) {
            all.push(
                ActiveFault::new(["partition", a, b, "--one-way"], format!("{b} does not hear {a}"))
                    .affecting(parts),
            );
        } else {
            all.push(
                ActiveFault::new(["partition", a, b], format!("{a} and {b} do not hear each other"))
                    .affecting(parts),
            );
        }
    }
    all
}

fn server_faults(records: &Records, server: &Server, paused: bool) -> Vec<ActiveFault> {
    let name = &server.name;
    let mut all = Vec::new();
    for (_, crash) in records.faults.stopped.iter().filter(|(stopped, _)| *stopped == server.id) {
        all.push(
            ActiveFault::new([crash.as_str(), name], format!("server {name} is off"))
                .affecting([Component::Server(server.id)]),
        );
    }
    if paused {
        all.push(
            ActiveFault::new(["pause", name], format!("no process of server {name} runs"))
                .affecting([Component::Server(server.id)]),
        );
    }
    let ahead_ms = records.faults.clock_ahead_ms(server.id);
    if ahead_ms != 0 {
        let (words, meaning) = super::clock::describe(name, ahead_ms);
        all.push(ActiveFault::new(words, meaning).affecting([Component::Server(server.id)]));
    }
    for (index, nic) in server.nics.iter().enumerate() {
        let label = records.networks.iter().find(|n| n.id == nic.network).map_or("?", |n| &n.label);
        let cable = format!("{name}:{label}");
        if nic.unplugged {
            let meaning = format!("the cable of eth{index} of {name} is pulled");
            all.push(
                ActiveFault::new(["link-down", &cable], meaning)
                    .affecting([Component::Interface(server.id, index)]),
            );
        }
        let wires = records.faults.impaired_links.iter();
        for wire in wires.filter(|wire| (wire.server, wire.index) == (server.id, index)) {
            let impairments = super::impairment::active(&cable, wire).into_iter();
            let part = Component::Interface(server.id, index);
            all.extend(
                impairments.map(|(words, meaning)| ActiveFault::new(words, meaning).affecting([part])),
            );
        }
    }
    all
}

/// Formats faults as a table, or as a one-line note if there are none.
pub fn text(all: &[ActiveFault]) -> String {
    if all.is_empty() {
        return "no fault is in force\n".to_owned();
    }
    let rows: Vec<Vec<String>> =
        all.iter().map(|fault| vec![fault.words.join(" "), fault.meaning.clone()]).collect();
    table::render(&["Fault", "In force"], &rows)
}

/// Formats faults as a JSON array.
pub fn json(all: &[ActiveFault]) -> String {
    serde_json::to_string_pretty(all).unwrap_or_default() + "\n"
}
