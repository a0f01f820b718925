//! A simulated machine: its daemon, its clock and its persistent state.

use std::time::Duration;

use cluster_engine::{Config, DiskLease, Membership, View, Witness, WriteLease};
use cluster_format::{ViewHistory, ViewId};
use units::Instant;

use crate::clock::Clock;

/// The cluster software that runs on a simulated machine.
#[derive(Debug)]
pub enum Daemon {
    /// The simulated machine is off, or its cluster daemon is dead.
    Stopped,
    /// A cluster node's membership state machine.
    Node(Box<Membership>),
    /// The simulated machine runs the quorum witness, a tie-breaking voter like corosync-qnetd.
    Witness(Box<Witness>),
}

/// One simulated machine, with the bookkeeping for the invariant checks.
#[derive(Debug)]
pub struct Machine {
    /// A random id that changes each time the simulated machine boots.
    pub incarnation: u64,
    pub daemon: Daemon,
    /// The machine's own settings, if they differ from the cluster's first ones.
    pub config: Option<Config>,
    /// The longest token timeout that its daemon has saved.
    pub saved_token: Duration,
    /// The machine's monotonic clock, which may drift.
    pub clock: Clock,
    /// The simulation time until which the machine is frozen.
    pub paused_until: u64,
    /// The simulated node's latest write lease (its time-limited permission to write), and the membership
    /// view in which that was granted.
    pub write_lease: (WriteLease, View),
    /// The other simulated nodes have formed a cluster without this one and obtained permission to write, and
    /// this node has not learned of that yet.
    pub is_evicted: bool,
    /// The simulated node has held a write lease since it last started or learned of an eviction.
    pub has_written: bool,
    /// The history of membership views that the simulated quorum witness has saved to disk. It survives a
    /// restart.
    pub witness_history: ViewHistory,
    /// The id of the view that the simulated node has saved, which survives a restart.
    pub persisted_view: ViewId,
    /// The node's state machine for the witness disk, if the cluster has one.
    pub disk_lease: Option<DiskLease>,
    /// The simulation time at which the node's timer is due.
    pub timer_at: u64,
}

impl Machine {
    /// Creates a simulated machine that is powered off.
    pub fn new(clock: Clock) -> Self {
        let write_lease = (WriteLease::default(), View::default());
        Self {
            incarnation: 0,
            daemon: Daemon::Stopped,
            config: None,
            saved_token: Duration::ZERO,
            clock,
            paused_until: 0,
            write_lease,
            is_evicted: false,
            has_written: false,
            witness_history: ViewHistory::default(),
            persisted_view: ViewId::default(),
            disk_lease: None,
            timer_at: 0,
        }
    }

    /// The membership state machine, if a node daemon runs on this machine.
    pub fn node(&self) -> Option<&Membership> {
        match &self.daemon {
            Daemon::Node(node) => Some(node),
            _ => None,
        }
    }

    /// Returns the membership view in which this simulated machine holds an unexpired write lease (permission
    /// to write), if any.
    pub fn writes_in(&self) -> Option<&View> {
        let (write_lease, view) = &self.write_lease;
        (self.node().is_some() && write_lease.until > self.now()).then_some(view)
    }

    /// The current time on this machine's own clock.
    pub fn now(&self) -> Instant {
        self.clock.now()
    }
}
