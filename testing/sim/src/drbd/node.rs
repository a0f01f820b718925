//! A simulated server. Its disk survives a restart, and its daemon's state does not.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::ops::Bound;

use drbd_api::admin::Refusal;
use drbd_api::status::DeviceStatus;
use drbd_engine::State;
use drbd_engine::event::{CommandId, SocketId};
use drbd_format::meta::MetaFlags;
use drbd_format::names::{ConnectionState as C, DiskState as D, Role};
use drbd_node::driver::Driver;

use crate::drbd::disk::Disk;
use crate::drbd::ports::SimPorts;

/// A simulated server: its disk, its daemon, and what the simulation has observed of it.
#[derive(Debug)]
pub struct Node {
    pub address: SocketAddr,
    pub disk: Disk,
    /// The daemon's driver and engine, or `None` while the daemon is not running.
    pub driver: Option<Driver<SimPorts>>,
    /// Incremented when the daemon starts or stops, so that events for an earlier instance are ignored.
    pub incarnation: u64,
    /// The simulated DRBD node is listening for connections from its peer.
    pub listening: bool,
    /// The simulated time of the engine's next deadline.
    pub timer: Option<u64>,
    /// The time of this node's timer event in the simulation's event queue. It is no later than the engine's
    /// next deadline.
    pub timer_queued: Option<u64>,
    /// The simulated time at which the node's timer last fired, and how often it has fired again at that same
    /// time. A high count reveals a busy loop.
    pub timer_turns: (u64, u32),
    /// The simulated DRBD node's open sockets. Each maps to the index of its simulated TCP connection, and to
    /// which of that connection's two ends it is.
    pub sockets: BTreeMap<SocketId, (usize, usize)>,
    pub next_socket: u64,
    /// The simulated DRBD node's replies to administrative commands, kept until the simulation collects them.
    pub replies: BTreeMap<CommandId, Result<Vec<String>, Refusal>>,
    pub next_command_id: u64,
    /// The DRBD state of the simulated node's volume after the last event that the node handled.
    pub state: Option<State>,
    /// The number of new UUIDs generated since both nodes were last in sync.
    pub generations: u32,
    /// The node has logged an unresolved split brain since the last `connect`.
    pub split_brain: bool,
    /// The node has logged an automatically resolved split brain since the last `connect`.
    pub split_brain_solved: bool,
    /// The blocks that online verify has logged as out of sync.
    pub found_differing: BTreeSet<u64>,
    /// The flags that the last attach found in the metadata.
    pub flags_at_attach: MetaFlags,
    /// The device size that the engine last reported.
    pub size_sectors: u64,
}

impl Node {
    /// Creates a powered-off server with the given disk.
    pub fn new(address: SocketAddr, disk: Disk) -> Self {
        Self {
            address,
            disk,
            driver: None,
            incarnation: 0,
            listening: false,
            timer: None,
            timer_queued: None,
            timer_turns: (0, 0),
            sockets: BTreeMap::new(),
            next_socket: 1,
            replies: BTreeMap::new(),
            next_command_id: 1,
            state: None,
            generations: 0,
            split_brain: false,
            split_brain_solved: false,
            found_differing: BTreeSet::new(),
            flags_at_attach: MetaFlags(0),
            size_sectors: 0,
        }
    }

    /// Whether the simulated node's daemon is running.
    pub fn is_up(&self) -> bool {
        self.driver.is_some()
    }

    /// Iterates over the simulated node's open sockets: returns the one after `last`, or the first for
    /// `None`. Also returns the index of its simulated TCP connection, and which of the two ends it is.
    pub fn socket_after(&self, last: Option<SocketId>) -> Option<(SocketId, (usize, usize))> {
        let from = last.map_or(Bound::Unbounded, Bound::Excluded);
        self.sockets.range((from, Bound::Unbounded)).next().map(|(socket, end)| (*socket, *end))
    }

    /// Returns the status of the node's only volume, if the daemon runs.
    pub fn device(&self) -> Option<DeviceStatus> {
        self.driver.as_ref().and_then(|shell| shell.engine.status().devices.pop())
    }

    pub fn is_primary(&self) -> bool {
        self.state.is_some_and(|s| s.role == Role::Primary)
    }

    /// Returns the volume's connection state, or StandAlone if the daemon is not running.
    pub fn connection(&self) -> C {
        self.state.map_or(C::StandAlone, |s| s.conn)
    }

    /// Returns the volume's disk state, or Diskless if the daemon is not running.
    pub fn disk_state(&self) -> D {
        self.state.map_or(D::Diskless, |s| s.disk)
    }

    /// Whether the node is Connected and considers both disks UpToDate.
    pub fn believes_in_sync(&self) -> bool {
        self.state.is_some_and(|s| s.conn == C::Connected && s.disk == D::UpToDate && s.pdsk == D::UpToDate)
    }
}
