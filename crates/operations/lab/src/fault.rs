//! Fault injection: `lockstep lab fault …`.
//!
//! Faults are recorded, so each lasts as long as the broken part would: a pulled cable survives reboots, and
//! a pause ends when the server stops. [`list`] reports the active faults and [`heal`] undoes them.

pub mod clock;
pub mod command;
pub mod heal;
pub mod impairment;
pub mod link;
pub mod list;
pub mod network;
pub mod record;
pub mod server;

use uuid::Uuid;

use crate::error::{Error, Result};
use crate::state::{Network, Records, Server};

/// The interfaces that `SERVER[:NETWORK]` selects: all of a server's, or those on one network.
#[derive(Debug)]
struct NicSelection {
    server: Server,
    network: Option<Network>,
    /// The positions of the selected network interfaces in the lab server's list of interfaces. Never empty.
    indices: Vec<usize>,
}

impl NicSelection {
    /// Resolves `SERVER` or `SERVER:NETWORK`. `verb` names the command in error messages.
    fn resolve(records: &Records, verb: &str, wanted: &str) -> Result<Self> {
        let (server, network) = match wanted.split_once(':') {
            Some((server, network)) => (server, Some(network)),
            None => (wanted, None),
        };
        let server = records.server(verb, server)?.clone();
        let network = network.map(|network| records.network(verb, network).cloned()).transpose()?;
        let on_it = |id: Uuid| network.as_ref().is_none_or(|network| network.id == id);
        let nics = server.nics.iter().enumerate();
        let indices: Vec<usize> =
            nics.filter(|(_, nic)| on_it(nic.network)).map(|(index, _)| index).collect();
        if indices.is_empty() {
            let place =
                network.map_or("any network".to_owned(), |network| format!("network {}", network.label));
            return Err(Error::refused(format!(
                "{verb}: server {} has no interface on {place}",
                server.name
            )));
        }
        Ok(Self { server, network, indices })
    }

    /// Formats the selected network interfaces as the `SERVER[:NETWORK]` argument of `lockstep lab fault`.
    fn argument(&self) -> String {
        match &self.network {
            Some(network) => format!("{}:{}", self.server.name, network.label),
            None => self.server.name.clone(),
        }
    }
}
