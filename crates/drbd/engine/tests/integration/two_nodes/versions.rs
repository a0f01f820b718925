//! Tests of the packet types and sizes used with older protocol versions.

use drbd_api::admin::{NetOptions, ReplicationProtocol};
use drbd_engine::event::{AdminCommand, Event, IoRequest, IoRequestId, Payload};
use drbd_format::names::{ConnectionState as C, DiskState as D};
use drbd_format::wire::{DataFlags, Packet};
use units::SectorRange;

use crate::two_nodes::pair::Pair;

/// Returns two simulated DRBD nodes that are connected and UpToDate. Node 1 offers at most protocol
/// `version`, so both use that version.
fn in_sync(seed: u64, version: u32) -> Pair {
    synced(Pair::without_disk_faults(seed), version)
}

fn synced(mut pair: Pair, version: u32) -> Pair {
    pair.nodes[1].engine.limit_protocol(version);
    pair.until((C::Connected, D::Inconsistent, D::Inconsistent));
    pair.command(0, AdminCommand::Primary { volume: 0, force: true });
    pair.until((C::Connected, D::UpToDate, D::UpToDate));
    assert_eq!(pair.agreed.protocol, version);
    pair.sent.clear();
    pair
}

fn submit(pair: &mut Pair, number: u64, op: IoRequest) {
    let request = IoRequestId(number);
    let payload = matches!(op, IoRequest::Write { .. }).then_some(Payload(Payload::FROM_DRIVER | number));
    pair.handle(0, Event::Submit { volume: 0, request, op, payload });
}

fn settle(pair: &mut Pair) {
    for _ in 0..400 {
        pair.step(0);
        pair.step(1);
    }
}

/// A 300 KiB write is sent in packets of 32 KiB, of 128 KiB, or in a single packet.
#[test]
fn a_write_goes_in_packets_that_the_version_can_carry() {
    for (version, packets) in [(86, 10), (94, 10), (95, 3), (99, 3), (100, 1), (101, 1)] {
        let mut pair = in_sync(u64::from(version), version);
        let range = SectorRange::new(8, 600);
        submit(&mut pair, 1_000_001, IoRequest::Write { range, fua: true });
        settle(&mut pair);
        let sent: Vec<_> = pair
            .sent
            .iter()
            .filter_map(|(sender, packet)| match packet {
                Packet::Data(data) if *sender == 0 => Some(*data),
                _ => None,
            })
            .collect();
        assert_eq!(sent.len(), packets, "version {version}");
        assert_eq!(sent[0].sector, 8);
        let has = |flag: DataFlags| sent[0].flags.has(flag);
        assert_eq!(has(DataFlags::FUA), version >= 95, "version {version}");
        assert_eq!(has(DataFlags::SEND_WRITE_ACK), version >= 100, "version {version}");
        let acks = pair.sent.iter().filter(|(sender, p)| *sender == 1 && matches!(p, Packet::WriteAck(_)));
        assert_eq!(acks.count(), packets, "version {version}");
        assert_eq!(pair.nodes[0].engine.leftovers(), None, "version {version}");
    }
}

#[test]
fn a_discard_is_split_at_extents_only_if_the_peer_must_log_it() {
    let mut pair = in_sync(1, 101);
    for (number, trims) in [(1_000_001, 1), (1_000_002, 3)] {
        pair.sent.clear();
        submit(&mut pair, number, IoRequest::Discard(SectorRange::new(0, 17_000)));
        settle(&mut pair);
        assert_eq!(pair.sent.iter().filter(|(_, p)| matches!(p, Packet::Trim { .. })).count(), trims);
        assert_eq!(pair.completed.last(), Some(&(IoRequestId(number), true)));
        pair.run_command(0, AdminCommand::Detach { volume: 0 });
    }
}

#[test]
fn an_old_peer_that_is_behind_learns_of_a_discard_in_pieces_that_it_accepts() {
    let pull_ahead = NetOptions {
        protocol: ReplicationProtocol::A,
        on_congestion: 1,
        congestion_fill_sectors: 8,
        ..NetOptions::default()
    };
    let mut pair = Pair::of(1, 1, &pull_ahead);
    pair.is_reliable = true;
    let mut pair = synced(pair, 100);
    pair.hung = Some(1);
    submit(&mut pair, 1_000_001, IoRequest::Write { range: SectorRange::new(17_000, 16), fua: false });
    settle(&mut pair);
    submit(&mut pair, 1_000_002, IoRequest::Discard(SectorRange::new(0, 16_384)));
    settle(&mut pair);
    let missed = pair
        .sent
        .iter()
        .filter_map(|(_, p)| if let Packet::OutOfSync { blksize, .. } = p { Some(*blksize) } else { None });
    assert_eq!(Vec::from_iter(missed), [1 << 20; 8]);
}

/// A discard is sent as explicit zeroes unless the peer supports `P_TRIM`.
#[test]
fn a_discard_reaches_a_peer_without_trim_support() {
    for (version, data, trims) in [(86, 4, 0), (100, 1, 0), (101, 0, 1)] {
        let mut pair = in_sync(u64::from(version), version);
        submit(&mut pair, 1_000_001, IoRequest::Discard(SectorRange::new(0, 256)));
        settle(&mut pair);
        let count = |wanted: fn(&Packet) -> bool| pair.sent.iter().filter(|(_, p)| wanted(p)).count();
        assert_eq!(count(|p| matches!(p, Packet::Data(_))), data, "version {version}");
        assert_eq!(count(|p| matches!(p, Packet::Trim { .. })), trims, "version {version}");
    }
}

/// A diskless Primary splits a long read into several requests.
#[test]
fn a_read_through_the_peer_is_put_together() {
    for (version, expected_requests) in [(86, 4), (95, 1), (101, 1)] {
        let mut pair = in_sync(u64::from(version), version);
        pair.command(0, AdminCommand::Detach { volume: 0 });
        settle(&mut pair);
        pair.sent.clear();
        submit(&mut pair, 1_000_001, IoRequest::Read(SectorRange::new(16, 256)));
        settle(&mut pair);
        let requests =
            pair.sent.iter().filter(|(sender, p)| *sender == 0 && matches!(p, Packet::DataRequest(_)));
        assert_eq!(requests.count(), expected_requests, "version {version}");
        assert_eq!(pair.nodes[0].engine.leftovers(), None, "version {version}");
    }
}

/// Before version 100, a disconnect is requested with a per-device state change packet.
#[test]
fn a_disconnect_request_uses_the_versions_packet_type() {
    for (version, by_device) in [(86, true), (99, true), (100, false)] {
        let mut pair = in_sync(u64::from(version), version);
        pair.command(1, AdminCommand::Disconnect { force: false });
        settle(&mut pair);
        let was_sent = |wanted: fn(&Packet) -> bool| pair.sent.iter().any(|(_, p)| wanted(p));
        assert_eq!(was_sent(|p| matches!(p, Packet::StateChgReq { .. })), by_device, "version {version}");
        assert_eq!(was_sent(|p| matches!(p, Packet::StateChgReply(1))), by_device, "version {version}");
        assert_eq!(was_sent(|p| matches!(p, Packet::ConnStChgReq { .. })), !by_device, "version {version}");
        assert_eq!(pair.state(1).0, C::StandAlone, "version {version}");
        assert!(pair.state(0).0 < C::Connected && pair.state(0).0 != C::StandAlone, "version {version}");
    }
}

/// Versions before 100 can address only volume 0.
#[test]
fn several_volumes_need_version_100() {
    for (version, connects) in [(99, false), (100, true)] {
        let mut pair = Pair::without_disk_faults(1);
        pair.nodes[0].engine.limit_protocol(version);
        assert!(pair.nodes[1].engine.add_volume(1, 1));
        if connects {
            pair.until_logged("Agreed network protocol version 100");
        } else {
            pair.until_logged("knows no volumes but 0");
            assert_eq!(pair.state(1).0, C::StandAlone);
        }
    }
}
