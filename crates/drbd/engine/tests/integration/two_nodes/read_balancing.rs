//! Tests of the `read-balancing` policies.

use drbd_api::admin::DiskOptions;
use drbd_engine::event::{AdminCommand, Event, IoRequest, IoRequestId};
use drbd_format::names::{ConnectionState as C, DiskState as D};
use drbd_format::wire::Packet;
use units::SectorRange;

use crate::two_nodes::pair::Pair;
use crate::two_nodes::timeouts::settle;

/// Issues six 4 KiB reads at multiples of 32 KiB, and returns for each whether the peer served it.
fn read_by_peer(read_balancing: u32) -> Vec<bool> {
    let mut pair = Pair::in_sync(5);
    let options = DiskOptions { read_balancing, al_extents: 7, ..DiskOptions::default() };
    assert_eq!(pair.run_command(0, AdminCommand::DiskOptions { volume: 0, options }), 0);
    settle(&mut pair);
    let by_peer = (0..6).map(|number| {
        pair.sent.clear();
        let op = IoRequest::Read(SectorRange::new(number * 64, 8));
        pair.handle(
            0,
            Event::Submit { volume: 0, request: IoRequestId(2_000_000 + number), op, payload: None },
        );
        settle(&mut pair);
        pair.sent.iter().any(|(_, packet)| matches!(packet, Packet::DataRequest(_)))
    });
    let by_peer = by_peer.collect();
    assert_eq!(pair.nodes[0].engine.status().devices[0].counters.application_pending, 0);
    by_peer
}

#[test]
fn reads_are_shared_as_asked_for() {
    for (policy, by_peer) in [
        (0, [false; 6]),
        (1, [true; 6]),
        (2, [true, false, true, false, true, false]),
        (3, [false; 6]),
        (4, [false; 6]),
        (5, [false, true, false, true, false, true]),
        (6, [false, false, true, true, false, false]),
    ] {
        assert_eq!(read_by_peer(policy), by_peer, "policy {policy}");
    }
}

#[test]
fn a_peer_that_is_not_current_reads_nothing() {
    let mut pair = Pair::in_sync(6);
    let options = DiskOptions { read_balancing: 1, al_extents: 7, ..DiskOptions::default() };
    assert_eq!(pair.run_command(0, AdminCommand::DiskOptions { volume: 0, options }), 0);
    assert_eq!(pair.run_command(1, AdminCommand::Detach { volume: 0 }), 0);
    pair.until_holds(|pair| pair.state(0) == (C::Connected, D::UpToDate, D::Diskless));
    pair.sent.clear();
    let op = IoRequest::Read(SectorRange::new(0, 8));
    pair.handle(0, Event::Submit { volume: 0, request: IoRequestId(1), op, payload: None });
    settle(&mut pair);
    assert!(!pair.sent.iter().any(|(_, packet)| matches!(packet, Packet::DataRequest(_))));
    assert_eq!(pair.nodes[0].engine.status().devices[0].counters.application_pending, 0);
}

#[test]
fn what_the_peer_cannot_read_is_read_here() {
    let mut pair = Pair::in_sync(7);
    let options = DiskOptions { read_balancing: 1, al_extents: 7, ..DiskOptions::default() };
    assert_eq!(pair.run_command(0, AdminCommand::DiskOptions { volume: 0, options }), 0);
    settle(&mut pair);
    let op = IoRequest::Read(SectorRange::new(0, 8));
    pair.handle(0, Event::Submit { volume: 0, request: IoRequestId(1), op, payload: None });
    pair.fail_disk(1);
    pair.until_holds(|pair| pair.nodes[0].engine.status().devices[0].counters.application_pending == 0);
    assert!(pair.sent.iter().any(|(_, packet)| matches!(packet, Packet::NegDreply(_))));
    assert_eq!(pair.nodes[0].engine.status().devices[0].counters.disk_read_kib % 8, 4, "read here");
}
