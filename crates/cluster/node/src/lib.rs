//! The cluster daemon (`lockstep cluster`) and the witness daemon (`lockstep witness`): the sockets, threads
//! and files around the state machines of `cluster-engine`.
//!
//! - `daemon` owns the services and starts their threads. `process` adds the signals and the control sockets.
//! - `host` is all that a simulation replaces, beside the crate `threads`.
//! - `node` drives membership and fencing. `wire` encodes its heartbeats, and `links` sends them over UDP.
//! - `resources` is the resource manager, whose messages use the TCP connections of `channel`.
//! - `dlm` runs the lock manager, and `drbd_lease` passes the write lease to the DRBD daemon.
//! - `dlm_controld` runs the lock manager alone. Calls to Corosync's libraries go through `cluster-bindings`.
//! - `witness` is the network witness, and `witness_disk` polls a shared disk in that role.
//! - `view_store` persists what both daemons must remember across a restart.
//!
//! The executable calls [`cluster()`] or [`witness()`] with the command line. From then on, heartbeats, timers and
//! the requests of local clients (`cluster-api`) drive the daemon.
//!
//! *Invariant:* a write lease is passed on only after its view has been persisted.

#![deny(unsafe_code)]

mod admission;
mod channel;
mod client;
mod clock;
mod command;
mod configured;
mod daemon;
mod dlm;
mod dlm_controld;
mod dlm_stonith;
mod drbd_lease;
mod fence_peer;
pub mod host;
mod key;
mod links;
mod listeners;
mod membership;
mod node;
mod peer_tls;
mod process;
mod real_time;
mod resources;
mod roles;
mod saver;
mod shutdown;
mod token_store;
mod upgrade;
mod view_store;
mod watchdog;
mod wire;
mod witness;
mod witness_disk;

pub use cluster_conf::dlm_controld_command_line;
pub use command::{cluster, command_line, witness, witness_command_line};
pub use daemon::{Daemon, Mode, OpenError};
pub use dlm::{DlmService, Protocol};
pub use dlm_controld::dlm_controld;
pub use dlm_stonith::{command_line as dlm_stonith_command_line, dlm_stonith};
pub use shutdown::Shutdown;
pub use upgrade::{RECORD_FORMAT, Record};
pub use witness::{WitnessDaemon, WitnessError};
