//! The real machine.

mod network;
mod programs;
mod storage;

use std::sync::OnceLock;

use cluster_agents::Orphans;
use control::Client;
use parking_lot::Mutex;

pub use network::SystemSocket;

#[derive(Default)]
pub struct System {
    orphans: OnceLock<Orphans>,
    /// Idle connections. A call takes its connection out, so that it holds up no other.
    drbd: Mutex<Option<Client>>,
    sbd: Mutex<Option<Client>>,
}
