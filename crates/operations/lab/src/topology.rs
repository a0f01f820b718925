//! `lockstep lab show`: the lab's topology and active faults, as text, JSON or SVG.
//!
//! [`Topology::of`] collects all data. [`text`] and [`svg`] depend only on that, so their output is
//! deterministic.

mod svg;
mod text;

#[cfg(test)]
mod golden;

use std::fs;
use std::io::{self, Write};
use std::net::{Ipv4Addr, Ipv6Addr};
use std::path::PathBuf;

use clap::Args;
use ipnet::{Ipv4Net, Ipv6Net};
use serde::Serialize;
use uuid::Uuid;

use crate::bandwidth;
use crate::catalog::flavor_of;
use crate::error::{Context, Result};
use crate::fault::list::{self, ActiveFault, Component};
use crate::forward::{self, Forward};
use crate::incarnation::{Incarnation, Status};
use crate::layout::Lab;
use crate::state::{Network, NetworkKind, Records, Server, Volume};

/// The arguments of `lockstep lab show`.
#[derive(Args, Debug)]
pub struct ShowArgs {
    /// Print JSON
    #[arg(long, conflicts_with = "svg")]
    json: bool,
    /// Write an SVG drawing to FILE, or to stdout
    #[arg(long, value_name = "FILE", num_args = 0..=1)]
    svg: Option<Option<PathBuf>>,
}

/// The networks, servers, volumes and injected faults of a test lab, as `lockstep lab show` presents them.
/// This is also the schema of its `--json` output.
#[derive(Debug, Serialize)]
struct Topology {
    lab: String,
    /// The built-in networks, then the tenant networks in order of creation.
    networks: Vec<NetworkView>,
    /// The servers, in order of creation.
    servers: Vec<ServerView>,
    /// The unattached volumes, in order of creation.
    volumes: Vec<VolumeView>,
    forwards: Vec<Forward>,
    /// All faults currently injected into the test lab. The servers, networks and volumes in the output refer
    /// to them by number.
    faults: Vec<Fault>,
}

/// A network as `lockstep lab show` presents it, with the reference numbers of its active faults.
#[derive(Debug, Serialize)]
struct NetworkView {
    id: Uuid,
    label: String,
    kind: NetworkKind,
    cidr: Ipv4Net,
    cidr_v6: Option<Ipv6Net>,
    /// Whether `lockstep lab fault cut` blocks the network.
    cut: bool,
    faults: Vec<usize>,
}

/// A server as `lockstep lab show` presents it, with its interfaces, its volumes and the reference numbers of
/// its active faults.
#[derive(Debug, Serialize)]
struct ServerView {
    id: Uuid,
    name: String,
    /// The status from `nova list`, or `PAUSED`.
    status: &'static str,
    flavor: &'static str,
    interfaces: Vec<Interface>,
    volumes: Vec<VolumeView>,
    faults: Vec<usize>,
}

/// A server's interface as `lockstep lab show` presents it, with the reference numbers of its active faults.
#[derive(Debug, Serialize)]
struct Interface {
    name: String,
    /// The index of the interface's network in [`Topology::networks`].
    #[serde(skip)]
    segment: usize,
    /// The name of the network that the interface is attached to.
    network: String,
    address: Ipv4Addr,
    address_v6: Option<Ipv6Addr>,
    /// The bandwidth limit, if there is one.
    mbit_per_s: Option<u32>,
    unplugged: bool,
    faults: Vec<usize>,
}

/// A volume as `lockstep lab show` presents it, with the reference numbers of its active faults.
#[derive(Debug, Serialize)]
struct VolumeView {
    id: Uuid,
    /// The display name, or the id if the volume has no name.
    name: String,
    size_gib: u64,
    kind: &'static str,
    /// The device path in the server, if the volume is attached.
    device: Option<String>,
    faults: Vec<usize>,
}

/// An active fault in the output of `lockstep lab show`. The affected servers, networks and volumes refer to
/// it by its number.
#[derive(Debug, Serialize)]
struct Fault {
    /// The number, starting at 1, by which the output of `lockstep lab show` refers to the fault.
    number: usize,
    words: Vec<String>,
    meaning: String,
}

/// Prints or writes the lab's topology in the requested format.
pub fn show(lab: &Lab, args: &ShowArgs) -> Result<()> {
    let topology = Topology::of(lab)?;
    let text = match &args.svg {
        Some(Some(path)) => {
            return fs::write(path, svg::draw(&topology))
                .context(|| format!("show: write {}", path.display()));
        }
        Some(None) => svg::draw(&topology),
        None if args.json => serde_json::to_string_pretty(&topology).unwrap_or_default() + "\n",
        None => text::draw(&topology),
    };
    // Ignore a closed pipe.
    let _ = io::stdout().write_all(text.as_bytes());
    Ok(())
}

impl Topology {
    /// Reads the lab's current topology from its persistent and runtime records.
    fn of(lab: &Lab) -> Result<Self> {
        let records = Records::load(lab)?;
        let incarnations = records
            .servers
            .iter()
            .map(|server| Incarnation::load(lab, server.id))
            .collect::<Result<Vec<_>>>()?;
        let statuses: Vec<&'static str> =
            incarnations.iter().map(|incarnation| status(incarnation.as_ref())).collect();
        Ok(Self::from_records(lab.name(), &records, &statuses, forward::all(lab), &list::active_faults(lab)?))
    }

    /// Builds the description of a test lab that `lockstep lab show` prints. `statuses` has one entry per
    /// server, in the order of `records`.
    fn from_records(
        lab: &str,
        records: &Records,
        statuses: &[&'static str],
        forwards: Vec<Forward>,
        active: &[ActiveFault],
    ) -> Self {
        let mut networks: Vec<&Network> = records.networks.iter().collect();
        networks.sort_by_key(|network| match NetworkKind::of(network.id) {
            NetworkKind::Public => 0,
            NetworkKind::Service => 1,
            NetworkKind::Tenant => 2,
        });
        let disk = |volume: &Volume, device: Option<&str>| VolumeView {
            id: volume.id,
            name: volume.display_name(),
            size_gib: volume.size_gib,
            kind: volume.kind.as_str(),
            device: device.map(|device| format!("/dev/{device}")),
            faults: fault_numbers(active, Component::Volume(volume.id)),
        };
        let servers = records.servers.iter().zip(statuses).map(|(server, &status)| ServerView {
            id: server.id,
            name: server.name.clone(),
            status,
            flavor: flavor_of(server).name,
            interfaces: interfaces(server, &networks, active),
            volumes: records
                .volumes_of(server.id)
                .map(|(volume, device)| disk(volume, Some(device)))
                .collect(),
            faults: fault_numbers(active, Component::Server(server.id)),
        });
        Self {
            lab: lab.to_owned(),
            servers: servers.collect(),
            volumes: records
                .volumes
                .iter()
                .filter(|v| v.attachment.is_none())
                .map(|v| disk(v, None))
                .collect(),
            forwards,
            faults: (1..)
                .zip(active)
                .map(|(number, fault)| Fault {
                    number,
                    words: fault.words.clone(),
                    meaning: fault.meaning.clone(),
                })
                .collect(),
            networks: networks
                .into_iter()
                .map(|network| NetworkView {
                    id: network.id,
                    label: network.label.clone(),
                    kind: NetworkKind::of(network.id),
                    cidr: network.cidr,
                    cidr_v6: network.cidr_v6,
                    cut: records.faults.cuts.contains(&network.id),
                    faults: fault_numbers(active, Component::Network(network.id)),
                })
                .collect(),
        }
    }

    /// Returns a summary such as `2 networks, 1 server, no volumes`.
    fn summary(&self) -> String {
        let count = |count: usize, what: &str| match count {
            0 => format!("no {what}s"),
            1 => format!("1 {what}"),
            _ => format!("{count} {what}s"),
        };
        let volumes =
            self.volumes.len() + self.servers.iter().map(|server| server.volumes.len()).sum::<usize>();
        let mut parts = vec![
            count(self.networks.len(), "network"),
            count(self.servers.len(), "server"),
            count(volumes, "volume"),
        ];
        if !self.faults.is_empty() {
            parts.push(count(self.faults.len(), "fault") + " in force");
        }
        parts.join(", ")
    }
}

fn status(incarnation: Option<&Incarnation>) -> &'static str {
    match (Incarnation::status(incarnation), incarnation) {
        (Status::Active, Some(incarnation)) if incarnation.paused => "PAUSED",
        (status, _) => status.as_str(),
    }
}

fn interfaces(server: &Server, networks: &[&Network], active: &[ActiveFault]) -> Vec<Interface> {
    let nics = server.nics.iter().enumerate();
    nics.filter_map(|(index, nic)| {
        let segment = networks.iter().position(|network| network.id == nic.network)?;
        Some(Interface {
            name: format!("eth{index}"),
            segment,
            network: networks[segment].label.clone(),
            address: nic.address,
            address_v6: nic.address_v6,
            mbit_per_s: bandwidth::limit(server, nic),
            unplugged: nic.unplugged,
            faults: fault_numbers(active, Component::Interface(server.id, index)),
        })
    })
    .collect()
}

/// Returns the reference numbers, counted from 1, of the injected faults that affect `part` of the test lab.
fn fault_numbers(active: &[ActiveFault], part: Component) -> Vec<usize> {
    (1..)
        .zip(active)
        .filter(|(_, fault)| fault.components.contains(&part))
        .map(|(number, _)| number)
        .collect()
}
