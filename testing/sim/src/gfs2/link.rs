//! What connects one mount's process to the rest of the simulation: its socket to the lock manager, its write
//! lease, and the administrator's commands.

use std::collections::VecDeque;
use std::sync::Arc;

use cluster_engine::dlm::{ClientEvent, ClientRequest};
use threads::simulation::{Signal, now_ns};

use super::disk::Initiator;
use crate::shared::Shared;

/// What the administrator wants a mount to do.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Command {
    Unmount,
    /// Remounts read-only, or read-write if it is read-only.
    Remount,
}

/// How a mount's path to the disk fails.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum DiskFault {
    NextWrite,
    AllRequests,
}

#[derive(Debug, Default)]
struct State {
    /// Each with the `restarts` of the server on whose connection it is.
    requests: Vec<(u64, ClientRequest)>,
    events: VecDeque<ClientEvent>,
    /// The virtual time at which the latest write lease ends. An eviction shortens it.
    lease_until_ns: u64,
    /// The end of the longest lease so far, which the mount may still rely on.
    longest_lease_until_ns: u64,
    /// The lock manager has closed its end of the socket.
    is_hung_up: bool,
    /// The mount has closed its end of the socket.
    is_closed: bool,
    /// The mount had valid locks when it closed its end.
    has_left: bool,
    is_killed: bool,
    /// The number of the mount's servers that have been killed, while its supervisor kept the socket open.
    restarts: u64,
    /// The value of `restarts` for the latest server that has sent `Resume`.
    resumed: u64,
    disk_fault: Option<DiskFault>,
    /// A disk request has failed, so the mount may withdraw.
    has_disk_error: bool,
    command: Option<Command>,
    /// The mount has done its last calls, and its kernel has forgotten all inodes.
    is_idle: bool,
}

impl State {
    fn is_open(&self) -> bool {
        !self.is_hung_up && !self.is_closed && !self.is_killed
    }

    fn is_healthy(&self) -> bool {
        self.has_valid_locks() && !self.has_disk_error
    }

    fn has_valid_locks(&self) -> bool {
        self.is_open() && self.lease_until_ns > now_ns()
    }
}

#[derive(Debug)]
pub struct Link {
    pub initiator: Initiator,
    state: Shared<State>,
    readable: Signal,
    requested: Signal,
    /// Notified of a command, a closed socket, a new round of calls, and the end of a worker.
    pub changed: Signal,
}

/// One server's access to its mount's link. It keeps the destructors of a killed server from having any effect.
#[derive(Clone, Debug)]
pub struct Lifeline {
    pub link: Arc<Link>,
    restarts: u64,
}

impl Lifeline {
    pub fn is_alive(&self) -> bool {
        self.link.state.with(|state| !state.is_killed && state.restarts == self.restarts)
    }

    /// Blocks until this server's connection has requests. Returns none once it is closed at either end.
    pub fn take_requests(&self) -> Vec<ClientRequest> {
        self.link.requested.wait_for(|| {
            self.link.state.with(|state| {
                let own = state.requests.extract_if(.., |(restarts, _)| *restarts == self.restarts);
                let requests = Vec::from_iter(own.map(|(_, request)| request));
                (!requests.is_empty() || state.is_closed || state.is_hung_up).then_some(requests)
            })
        })
    }

    /// A dead server reads nothing.
    pub fn deliver(&self, event: ClientEvent) {
        if self.is_alive() {
            self.link.state.with(|state| state.events.extend(state.is_open().then_some(event)));
            self.link.readable.notify_all();
        }
    }

    /// Whether a later server has taken over with a connection of its own.
    pub fn is_superseded(&self) -> bool {
        self.link.state.with(|state| state.resumed > self.restarts)
    }
}

impl Link {
    pub fn new(initiator: Initiator) -> Self {
        Self {
            initiator,
            state: Shared::default(),
            readable: Signal::default(),
            requested: Signal::default(),
            changed: Signal::default(),
        }
    }

    /// The access of the server that is starting.
    pub fn lifeline(self: &Arc<Self>) -> Lifeline {
        Lifeline { link: Arc::clone(self), restarts: self.state.with(|state| state.restarts) }
    }

    /// Cuts off the current server, and drops the events that it has not read.
    pub fn kill_server(&self) {
        self.state.with(|state| {
            state.restarts += 1;
            state.events.clear();
        });
    }

    /// Queues a request for the lock manager. Returns false if the socket is closed at either end.
    pub fn send(&self, request: &ClientRequest) -> bool {
        self.requested.notify_all();
        self.state.with(|state| {
            let is_open = state.is_open();
            if matches!(request, ClientRequest::Resume(_)) {
                state.resumed = state.restarts;
            }
            state.requests.extend(is_open.then(|| (state.restarts, request.clone())));
            is_open
        })
    }

    /// Blocks until the lock manager sends an event. Returns `None` once the socket is closed.
    pub fn receive(&self) -> Option<ClientEvent> {
        self.readable.wait_for(|| {
            self.state.with(|state| {
                let event = state.events.pop_front();
                (event.is_some() || !state.is_open()).then_some(event)
            })
        })
    }

    /// Closes the mount's end of the socket.
    pub fn close(&self) {
        self.requested.notify_all();
        self.readable.notify_all();
        self.changed.notify_all();
        self.state.with(|state| {
            state.has_left |= state.has_valid_locks();
            state.is_closed = true;
        });
    }

    /// Closes the lock manager's end of the socket.
    pub fn hang_up(&self) {
        self.state.with(|state| state.is_hung_up = true);
        self.requested.notify_all();
        self.readable.notify_all();
        self.changed.notify_all();
    }

    /// Keeps the destructors of a killed process from affecting the simulation.
    pub fn kill(&self) {
        self.state.with(|state| state.is_killed = true);
    }

    pub fn set_lease(&self, until_ns: u64) {
        self.state.with(|state| {
            state.lease_until_ns = until_ns;
            state.longest_lease_until_ns = state.longest_lease_until_ns.max(until_ns);
        });
    }

    /// Whether any write lease that the mount was given is still running.
    pub fn may_write(&self) -> bool {
        self.state.with(|state| state.longest_lease_until_ns > now_ns())
    }

    /// Whether the mount's locks are certainly valid, so that no other node can have recovered its journal.
    pub fn is_healthy(&self) -> bool {
        self.state.with(|state| state.is_healthy())
    }

    /// Whether the mount has a reason to fail: it has lost its lock manager, its lease or its disk.
    pub fn may_be_evicted(&self) -> bool {
        self.state.with(|state| state.has_disk_error || !state.is_healthy() && !state.has_left)
    }

    pub fn set_disk_fault(&self, fault: Option<DiskFault>) {
        self.state.with(|state| state.disk_fault = fault);
    }

    /// Returns whether a disk request that begins now fails.
    pub fn take_disk_error(&self, is_write: bool) -> bool {
        self.state.with(|state| {
            let fails = state.disk_fault == Some(DiskFault::AllRequests)
                || state.disk_fault.take_if(|_| is_write).is_some();
            state.has_disk_error |= fails;
            fails
        })
    }

    pub fn has_disk_error(&self) -> bool {
        self.state.with(|state| state.has_disk_error)
    }

    pub fn is_hung_up(&self) -> bool {
        self.state.with(|state| state.is_hung_up)
    }

    pub fn is_disconnected(&self) -> bool {
        self.state.with(|state| !state.is_open())
    }

    /// Whether the mount has left the lockspace of its own accord.
    pub fn has_left(&self) -> bool {
        self.state.with(|state| state.has_left)
    }

    pub fn is_killed(&self) -> bool {
        self.state.with(|state| state.is_killed)
    }

    /// Gives the mount a command, unless it is to unmount already.
    pub fn give(&self, command: Command) {
        self.state.with(|state| {
            state.command = state.command.filter(|given| *given == Command::Unmount).or(Some(command));
        });
        self.changed.notify_all();
    }

    pub fn has_command(&self) -> bool {
        self.state.with(|state| state.command.is_some())
    }

    pub fn take_command(&self) -> Option<Command> {
        self.state.with(|state| state.command.take())
    }

    pub fn is_idle(&self) -> bool {
        self.state.with(|state| state.is_idle)
    }

    pub fn set_idle(&self) {
        self.state.with(|state| state.is_idle = true);
    }
}
