//! Tests of the cluster's control over writes: the write lease, and a fenced peer.

use std::net::SocketAddr;

use drbd_api::admin::{ConnectParams, DiskOptions, NetOptions};
use drbd_engine::event::{
    Action, AdminCommand, CommandId, Event, IoRequest, IoRequestId, RequestError, SocketId,
};
use drbd_engine::{Instant, Resource};
use units::SectorRange;

use crate::fresh_disk::fresh_disk;

const DISK_BYTES: u64 = 16 << 20;

/// The DRBD state machine of one resource under test, with a disk that completes every operation at once. It
/// records the completed requests, command replies, connection attempts and closed sockets.
struct Node {
    engine: Resource,
    now: Instant,
    completed: Vec<(IoRequestId, Result<(), RequestError>)>,
    replied: Vec<CommandId>,
    dialled: usize,
    closed: Vec<SocketId>,
}

impl Node {
    /// Creates a StandAlone Primary with a disk.
    fn primary() -> Self {
        let mut counter = 0_u8;
        let entropy = Box::new(move |bytes: &mut [u8]| {
            for byte in bytes {
                counter = counter.wrapping_add(37);
                *byte = counter;
            }
        });
        let mut engine = Resource::new("r0", entropy);
        assert!(engine.add_volume(0, 0));
        let mut node = Self {
            engine,
            now: Instant(0),
            completed: Vec::new(),
            replied: Vec::new(),
            dialled: 0,
            closed: Vec::new(),
        };
        let options = DiskOptions::default();
        node.command(1, AdminCommand::Attach { volume: 0, disk: fresh_disk(DISK_BYTES), options });
        node.command(2, AdminCommand::Primary { volume: 0, force: true });
        assert_eq!(node.replied, [CommandId(1), CommandId(2)]);
        node
    }

    fn command(&mut self, ticket: u64, command: AdminCommand) {
        self.handle(Event::Admin { ticket: CommandId(ticket), command });
    }

    fn write(&mut self, request: u64) {
        // Zeroing modifies data and needs no payload.
        let op = IoRequest::WriteZeroes { range: SectorRange::new(8 * request, 8), may_unmap: false };
        self.handle(Event::Submit { volume: 0, request: IoRequestId(request), op, payload: None });
    }

    fn handle(&mut self, event: Event) {
        let mut events = vec![event];
        while let Some(event) = events.pop() {
            let mut actions = Vec::new();
            self.engine.handle(self.now, event, &mut actions);
            for action in actions {
                match action {
                    Action::Write { tag, .. }
                    | Action::Read { tag, .. }
                    | Action::Flush { tag, .. }
                    | Action::WriteZeroes { tag, .. }
                    | Action::Meta { tag, .. } => events.push(Event::IoDone { tag, outcome: Ok(()) }),
                    Action::Complete { request, outcome, .. } => {
                        self.completed.push((request, outcome.map(drop)));
                    }
                    Action::Reply { ticket, outcome } => {
                        outcome.expect("nothing is refused here");
                        self.replied.push(ticket);
                    }
                    Action::Dial { .. } => self.dialled += 1,
                    Action::Close { socket, .. } => self.closed.push(socket),
                    _ => {}
                }
            }
        }
    }
}

#[test]
fn no_write_completes_after_the_lease_expires() {
    let mut node = Node::primary();
    node.handle(Event::WriteLease { until: Some(Instant(1_000)) });
    node.write(1);
    assert_eq!(node.completed, [(IoRequestId(1), Ok(()))]);
    node.now = Instant(1_001);
    node.write(2);
    assert_eq!(node.completed.len(), 1, "the lease has expired");
    node.handle(Event::WriteLease { until: Some(Instant(5_000)) });
    assert_eq!(node.completed[1..], [(IoRequestId(2), Ok(()))]);
    node.now = Instant(9_000);
    node.write(3);
    node.handle(Event::Timeout);
    assert_eq!(node.completed.len(), 2);
    node.handle(Event::WriteLease { until: None });
    assert_eq!(node.completed[2..], [(IoRequestId(3), Ok(()))]);
}

/// A node that must stop its services no longer gets the cluster's permission to write (the write lease). Its
/// blocked writes must then fail, so that the services can exit.
#[test]
fn failing_suspended_io_does_not_wait_for_the_lease() {
    let mut node = Node::primary();
    node.handle(Event::WriteLease { until: Some(Instant(1_000)) });
    node.now = Instant(2_000);
    node.write(1);
    assert_eq!(node.completed, []);
    node.handle(Event::Admin { ticket: CommandId(9), command: AdminCommand::FailSuspendedIo });
    node.write(2);
    let failed = |request| (IoRequestId(request), Err(RequestError::Io));
    assert_eq!(node.completed, [failed(1), failed(2)]);
}

#[test]
fn a_write_in_flight_when_the_lease_expires_is_withheld() {
    let mut node = Node::primary();
    node.handle(Event::WriteLease { until: Some(Instant(1_000)) });
    // The disk completes the write after the lease has expired.
    let op = IoRequest::WriteZeroes { range: SectorRange::new(0, 8), may_unmap: false };
    let mut actions = Vec::new();
    let submit = Event::Submit { volume: 0, request: IoRequestId(1), op, payload: None };
    node.engine.handle(node.now, submit, &mut actions);
    let mut written = false;
    while let Some(action) = actions.pop() {
        let late = matches!(action, Action::WriteZeroes { .. });
        if let Action::WriteZeroes { tag, .. } | Action::Meta { tag, .. } = action {
            written |= late;
            let now = if late { Instant(2_000) } else { node.now };
            node.engine.handle(now, Event::IoDone { tag, outcome: Ok(()) }, &mut actions);
        }
        assert!(!matches!(action, Action::Complete { .. }), "completed after the lease expired");
    }
    assert!(written, "it did reach the disk");
}

#[test]
fn a_fenced_peer_is_refused_until_the_next_connect() {
    let mut node = Node::primary();
    let address = |port: u16| SocketAddr::from(([127, 0, 0, 1], port));
    let connect = || AdminCommand::Connect {
        local: address(1),
        peer: address(2),
        options: NetOptions::default(),
        connect_params: ConnectParams::default(),
    };
    node.command(3, connect());
    assert_eq!(node.dialled, 1);
    node.handle(Event::DialFailed);
    node.handle(Event::PeerFenced);
    node.handle(Event::Opened { socket: SocketId(7), outgoing: false });
    assert_eq!(node.closed, [SocketId(7)], "a fenced peer may not reconnect");
    node.now = Instant(60_000_000_000);
    node.handle(Event::Timeout);
    assert_eq!(node.dialled, 1, "no connection to a fenced peer is attempted");
    node.command(4, AdminCommand::Disconnect { force: false });
    node.command(5, connect());
    assert_eq!(node.dialled, 2);
}
