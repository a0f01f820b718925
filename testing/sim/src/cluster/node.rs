//! A simulated machine: its daemon, its clock and its persistent state.

use cluster_engine::{Lease, Membership, Permit, View, Witness};
use cluster_format::{History, ViewId};
use units::Instant;

use crate::clock::Clock;

/// The cluster software that runs on a machine.
#[derive(Debug)]
pub enum Program {
    /// The machine is off, or its daemon is dead.
    Nothing,
    /// A cluster node's membership state machine.
    Node(Box<Membership>),
    /// The network witness's state machine.
    Witness(Box<Witness>),
}

/// One simulated machine, with the bookkeeping for the invariant checks.
#[derive(Debug)]
pub struct Machine {
    /// A random id that changes at each boot.
    pub life: u64,
    pub program: Program,
    /// The machine's monotonic clock, which may drift.
    pub clock: Clock,
    /// The simulation time until which the machine is frozen.
    pub paused_until: u64,
    /// The node's latest write lease, and the view that it was granted in.
    pub permit: (Permit, View),
    /// A view without this node has held a write lease, and the node has not learned of that yet.
    pub is_passed_over: bool,
    /// The node has held a write lease since it last started or learned of an eviction.
    pub has_written: bool,
    /// The witness's persistent state, which survives a restart.
    pub served: History,
    /// The node's persistent state, which survives a restart.
    pub permitted: ViewId,
    /// The node's state machine for the witness disk, if the cluster has one.
    pub lease: Option<Lease>,
    /// The simulation time at which the node's timer is due.
    pub timer_at: u64,
}

impl Machine {
    /// Creates a machine that is powered off.
    pub fn new(clock: Clock) -> Self {
        let permit = (Permit::default(), View::default());
        Self {
            life: 0,
            program: Program::Nothing,
            clock,
            paused_until: 0,
            permit,
            is_passed_over: false,
            has_written: false,
            served: History::default(),
            permitted: ViewId::default(),
            lease: None,
            timer_at: 0,
        }
    }

    /// The membership state machine, if a node daemon runs on this machine.
    pub fn node(&self) -> Option<&Membership> {
        match &self.program {
            Program::Node(node) => Some(node),
            _ => None,
        }
    }

    /// The view in which this machine holds an unexpired write lease, if any.
    pub fn writes_in(&self) -> Option<&View> {
        let (permit, view) = &self.permit;
        (self.node().is_some() && permit.until > self.now()).then_some(view)
    }

    /// The current time on this machine's own clock.
    pub fn now(&self) -> Instant {
        self.clock.now()
    }
}
