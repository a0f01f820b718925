//! Everything outside the daemon: its sockets, its files and other programs. A simulation replaces [`System`].
//!
//! Corosync's libraries, the control sockets, alert agents, systemd and the unmounting of GFS2 are used directly.

mod network;
mod system;

use std::collections::BTreeSet;
use std::io;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use cluster_agents::Metadata;
use cluster_agents::fence::{Device, FenceError};
use cluster_conf::FenceDevice;
use cluster_format::{LEASE_BYTES, NodeId};
use cluster_model::{Call, Outcome};
use cluster_sbd::protocol as sbd;
use control::ControlError;
use observe::{Kind, Subject};

pub use network::{Datagrams, Listener, Network, Socket, SocketIo, Source};
pub use system::{System, SystemSocket};

pub trait Host: Network + Storage + FenceAgents + Programs {}

impl<T: Network + Storage + FenceAgents + Programs> Host for T {}

/// Any of these calls may hang.
pub trait Storage: conf::Files + Send + Sync {
    /// A file's permission bits.
    fn mode(&self, path: &Path) -> io::Result<u32>;

    /// Replaces a file atomically and durably, and creates its directory if need be.
    fn replace(&self, path: &Path, contents: &[u8]) -> io::Result<()>;

    /// Overwrites a file of the same length durably. This needs no free space.
    fn overwrite(&self, path: &Path, contents: &[u8]) -> io::Result<()>;

    /// Like [`replace`](Self::replace), but so that Pacemaker can use the file, and no other user can read it.
    fn replace_cib(&self, path: &Path, contents: &[u8]) -> io::Result<()>;

    fn open_sector(&self, device: &Path) -> io::Result<Box<dyn Sector>>;
}

/// The first sector of a shared disk, without any cache.
pub trait Sector {
    fn read(&self) -> io::Result<[u8; LEASE_BYTES]>;
    fn write(&self, bytes: [u8; LEASE_BYTES]) -> io::Result<()>;
}

/// The calls of [`Device`] that run its agent.
pub trait FenceAgents: Send + Sync {
    fn metadata(&self, device: &Device) -> Option<Metadata>;
    fn list(&self, device: &Device, timeout: Duration) -> Result<BTreeSet<String>, FenceError>;
    fn monitor(&self, device: &Device, timeout: Duration) -> Result<(), FenceError>;
    fn status(&self, device: &Device, target: &str, timeout: Duration) -> Result<(), FenceError>;
    fn act(
        &self,
        device: &Device,
        action: &str,
        target: &str,
        target_id: Option<NodeId>,
        timeout: Duration,
    ) -> Result<(), FenceError>;

    /// Runs a device of cluster.conf.
    fn run_cman_device(
        &self,
        device: &FenceDevice,
        target: &str,
        timeout: Duration,
    ) -> Result<(), FenceError>;
}

/// Serves a client of the lock manager, given its process id, until it disconnects.
pub type LockClientHandler = Box<dyn Fn(u32, Arc<dyn Socket>) + Send + Sync>;

/// Stops accepting clients.
pub type Stop = Box<dyn FnOnce() + Send>;

/// The resource agents, the daemons that rely on this one, and its own process.
pub trait Programs: Send + Sync {
    /// Call it once, before any agent runs.
    fn prepare_agents(&self) -> io::Result<()>;

    /// Waits for the agents that the previous daemon has left running.
    fn await_orphans(&self);

    fn run_agent(&self, call: &Call) -> Outcome;

    /// See [`cluster_agents::announce`].
    fn announce_address(&self, call: &Call);

    /// Lets DRBD write until a time on `CLOCK_BOOTTIME`, or without a lease. Returns whether its daemon has replied.
    fn permit_drbd(&self, until_ns: Option<u64>) -> bool;

    /// Whether DRBD's daemon or the lock manager runs.
    fn has_lease_users(&self) -> bool;

    /// `None` unless `sbd watch` answers.
    fn call_sbd(&self, request: sbd::Request) -> Option<sbd::Status>;

    /// Runs `handler` on a thread for each client.
    fn serve_lock_clients(&self, handler: LockClientHandler) -> Result<Stop, ControlError>;

    /// Replaces the subjects of a kind, whose changes become events.
    fn publish(&self, kind: Kind, subjects: &dyn Fn() -> Vec<Subject>);

    /// Gives the calling thread real-time priority.
    fn raise_priority(&self);

    /// Saves `record` for the successor, and executes the installed binary unless `is_too_late` by then.
    fn execute(&self, record: &[u8], is_too_late: &dyn Fn() -> bool) -> io::Error;
}
