//! Tests of the timeouts (`ping-int`, `ping-timeout`, `timeout`, `ko-count`) and of `max-buffers`, each
//! changed while connected.

use drbd_api::admin::{ConnectParams, DiskOptions, NetOptions, ReplicationProtocol};
use drbd_engine::event::{AdminCommand, Event, IoRequest, IoRequestId, Payload, SocketId};
use drbd_format::names::{ConnectionState as C, DiskState as D, Role};
use drbd_format::wire::{BlockAck, BlockRequest, Packet, Sizes, StateWord};
use units::SectorRange;

use crate::two_nodes::pair::Pair;

/// Returns two simulated DRBD nodes that are connected and in sync. The first (node 0) has switched to the
/// net options `options`.
pub fn with_options(seed: u64, options: NetOptions) -> Pair {
    let mut pair = Pair::in_sync(seed);
    settle(&mut pair);
    pair.command(0, AdminCommand::NetOptions(options));
    settle(&mut pair);
    pair.log.clear();
    pair.sent.clear();
    pair
}

pub fn settle(pair: &mut Pair) {
    for _ in 0..300 {
        pair.step(0);
        pair.step(1);
    }
}

pub fn write(pair: &mut Pair, number: u64, sectors: u64) {
    let request = IoRequestId(1_000_000 + number);
    let payload = Some(Payload(Payload::FROM_DRIVER | request.0));
    let range = SectorRange::new(number * sectors % 17_600, sectors);
    pair.handle(0, Event::Submit { volume: 0, request, op: IoRequest::Write { range, fua: false }, payload });
}

pub fn logged(pair: &Pair, text: &str) -> bool {
    pair.log.iter().any(|line| line.contains(text))
}

/// Runs both simulated DRBD nodes, and returns the milliseconds until the first one drops the connection, or
/// `None` if it is still connected after `ms_max`.
fn ms_until_lost(pair: &mut Pair, ms_max: u64) -> Option<u64> {
    let begun = pair.now();
    while pair.now().since(begun).as_millis() < u128::from(ms_max) {
        pair.step(0);
        pair.step(1);
        if pair.state(0).0 < C::Connected {
            return Some(pair.now().since(begun).as_millis() as u64);
        }
    }
    None
}

/// Runs only node 0's timers, without delivering any packet. Returns the milliseconds until it drops the
/// connection, or `None` after `ms_max`.
fn ms_until_lost_in_silence(pair: &mut Pair, ms_max: u64) -> Option<u64> {
    let begun = pair.now();
    while pair.now().since(begun).as_millis() < u128::from(ms_max) {
        pair.advance(10);
        pair.handle(0, Event::Timeout);
        if pair.state(0).0 < C::Connected {
            return Some(pair.now().since(begun).as_millis() as u64);
        }
    }
    None
}

#[test]
fn a_silent_peer_is_pinged_and_then_dropped() {
    for (ping_int_s, ping_timeout_ds) in [(3, 5), (10, 30)] {
        let options = NetOptions { ping_int_s, ping_timeout_ds, ..NetOptions::default() };
        let mut pair = with_options(1, options);
        let socket = pair.nodes[0].meta.expect("connected");
        pair.handle(0, Event::Received { socket, volume: 0, packet: Packet::PingAck, payload: None });
        let expected = u64::from(ping_int_s) * 1000 + u64::from(ping_timeout_ds) * 100;
        let lost = ms_until_lost_in_silence(&mut pair, 60_000).expect("the connection is dropped");
        assert!((expected..=expected + 20).contains(&lost), "{lost} ms, expected {expected}");
        assert!(logged(&pair, "PingAck did not arrive in time."), "{:#?}", pair.log);
        assert!(logged(&pair, "conn( Connected -> NetworkFailure )"), "{:#?}", pair.log);
    }
}

#[test]
fn a_peer_that_answers_pings_has_ko_count_timeouts_for_a_request() {
    for protocol in [ReplicationProtocol::C, ReplicationProtocol::A] {
        let options =
            NetOptions { timeout_ds: 10, ko_count: 3, ping_int_s: 1, protocol, ..NetOptions::default() };
        let mut pair = with_options(2, options);
        pair.hung = Some(1);
        write(&mut pair, 1, 8);
        let lost = ms_until_lost(&mut pair, 20_000).expect("the connection is dropped");
        assert!((3000..3500).contains(&lost), "{protocol:?}: {lost} ms");
        let what = match protocol {
            ReplicationProtocol::A => "Remote failed to answer a P_BARRIER within ",
            _ => "Remote failed to finish a request within ",
        };
        assert!(
            logged(&pair, what) && logged(&pair, "ms > ko-count (3) * timeout (10 * 0.1s)"),
            "{:#?}",
            pair.log
        );
        assert!(logged(&pair, "conn( Connected -> Timeout )"), "{:#?}", pair.log);
    }
}

#[test]
fn without_ko_count_a_request_may_take_for_ever() {
    let options = NetOptions { timeout_ds: 10, ko_count: 0, ping_int_s: 1, ..NetOptions::default() };
    let mut pair = with_options(3, options);
    pair.hung = Some(1);
    write(&mut pair, 1, 8);
    assert_eq!(ms_until_lost(&mut pair, 20_000), None, "{:#?}", pair.log);
}

#[test]
fn a_full_data_socket_has_ko_count_timeouts_and_each_is_logged() {
    let options = NetOptions { timeout_ds: 10, ko_count: 3, ping_int_s: 1, ..NetOptions::default() };
    let mut pair = with_options(4, options);
    let socket = pair.nodes[0].data.expect("connected");
    pair.handle(0, Event::SendBlocked { socket, waits: true });
    assert_eq!(ms_until_lost(&mut pair, 900), None);
    // The socket accepts some data, which restarts the timeout.
    pair.handle(0, Event::SendBlocked { socket, waits: true });
    let lost = ms_until_lost(&mut pair, 20_000).expect("the connection is dropped");
    assert!((3000..3300).contains(&lost), "{lost} ms");
    for left in ["ko = 2", "ko = 1"] {
        assert!(logged(&pair, &format!("sock_sendmsg time expired, {left}")), "{:#?}", pair.log);
    }
    assert!(logged(&pair, "conn( Connected -> Timeout )"), "{:#?}", pair.log);
    // A drained send queue has no timeout.
    let mut pair = with_options(5, NetOptions { timeout_ds: 10, ko_count: 3, ..NetOptions::default() });
    let socket = pair.nodes[0].data.expect("connected");
    pair.handle(0, Event::SendBlocked { socket, waits: true });
    pair.handle(0, Event::SendBlocked { socket, waits: false });
    assert_eq!(ms_until_lost(&mut pair, 8_000), None);
}

#[test]
fn a_full_meta_socket_has_one_timeout() {
    let options = NetOptions { timeout_ds: 10, ko_count: 3, ping_int_s: 1, ..NetOptions::default() };
    let mut pair = with_options(6, options);
    let socket = pair.nodes[0].meta.expect("connected");
    pair.handle(0, Event::SendBlocked { socket, waits: true });
    assert!(!pair.nodes[0].engine.wants_data(), "a peer that reads no acknowledgements is not read either");
    let lost = ms_until_lost(&mut pair, 20_000).expect("the connection is dropped");
    assert!((1000..1300).contains(&lost), "{lost} ms");
}

#[test]
fn a_peer_that_pings_without_reading_is_dropped() {
    let mut pair = with_options(7, NetOptions::default());
    let socket = pair.nodes[0].meta.expect("connected");
    pair.handle(0, Event::SendBlocked { socket, waits: true });
    for _ in 0..2_000 {
        pair.handle(0, Event::Received { socket, volume: 0, packet: Packet::Ping, payload: None });
    }
    assert!(logged(&pair, "peer misbehaved: more pings than it reads answers"), "{:#?}", pair.log);
    let answers = pair.sent.iter().filter(|(n, p)| *n == 0 && *p == Packet::PingAck).count();
    assert!(answers <= 1_000, "{answers} answers");
}

/// Replies without data also take memory in the send queue of a socket that the peer does not read.
#[test]
fn a_peer_that_reads_no_replies_is_no_longer_read() {
    let request = BlockRequest { sector: 0, block_id: u64::MAX, blksize: 4096 };
    let sizes = Sizes {
        d_size: 18_352,
        u_size: 0,
        c_size: 8,
        max_bio_size: 1 << 20,
        queue_order_type: 0,
        dds_flags: 0,
        limits: None,
    };
    let behind = StateWord::new(Role::Secondary, Role::Primary, C::Connected, D::Inconsistent, D::UpToDate);
    for packet in [Packet::Sizes(sizes), Packet::RsThinReq(request), Packet::State(behind)] {
        let mut pair = with_options(7, NetOptions { max_buffers: 32, ..NetOptions::default() });
        if matches!(packet, Packet::State(_)) {
            // A source replies to the state of a peer that does not know of the resync yet.
            pair.command(0, AdminCommand::InvalidateRemote { volume: 0 });
            pair.until_holds(|pair| pair.state(0).0 == C::SyncSource);
        }
        let socket = pair.nodes[0].data.expect("connected");
        pair.handle(0, Event::SendBlocked { socket, waits: true });
        pair.sent.clear();
        for _ in 0..5_000 {
            if pair.nodes[0].engine.wants_data() {
                pair.handle(0, Event::Received { socket, volume: 0, packet: packet.clone(), payload: None });
            }
            pair.step(0);
        }
        let answers = pair.sent.iter().filter(|(n, _)| *n == 0).count();
        assert!((10..2_000).contains(&answers), "{answers} answers to {packet:?}, {:#?}", pair.log);
    }
}

/// An unidentified socket is closed after four ping timeouts, and only a few are kept at a time.
#[test]
fn unidentified_sockets_are_closed() {
    let mut pair = Pair::without_disk_faults(8);
    for n in 0..6 {
        pair.handle(0, Event::Opened { socket: SocketId(900 + n), outgoing: false });
    }
    assert_eq!(pair.nodes[0].closed, 2, "four may wait");
    for _ in 0..19 {
        pair.advance(100);
        pair.handle(0, Event::Timeout);
    }
    assert_eq!(pair.nodes[0].closed, 2);
    pair.advance(100);
    pair.handle(0, Event::Timeout);
    assert_eq!(pair.nodes[0].closed, 6);
}

/// `max-buffers` limits the memory that the peer's writes occupy, whatever the peer sends.
#[test]
fn no_more_is_read_than_max_buffers_hold() {
    for (max_buffers, at_least) in [(32, 16), (2048, 1024)] {
        let mut pair = with_options(9, NetOptions::default());
        pair.command(1, AdminCommand::NetOptions(NetOptions { max_buffers, ..NetOptions::default() }));
        pair.hung = Some(1);
        let mut taken = 0;
        while pair.nodes[1].engine.wants_data() && taken < 3_000 {
            // Each 8 KiB write takes two buffers.
            write(&mut pair, taken, 16);
            pair.step(0);
            pair.step(0);
            pair.step(1);
            let read = pair.nodes[1].engine.wants_data();
            taken += 1;
            if !read {
                break;
            }
        }
        let sent = pair.sent.iter().filter(|(_, p)| matches!(p, Packet::Data(_))).count();
        assert!(taken < 3_000, "it never stops reading: {sent} sent, {:#?}", pair.log);
        assert!(taken >= at_least, "{taken} writes of two buffers each fill {max_buffers}");
    }
}

/// A peer in state Ahead reports the ranges that it writes, and later resyncs them without a bitmap exchange.
#[test]
fn a_node_falls_behind_and_catches_up() {
    let mut pair = with_options(10, NetOptions::default());
    let socket = pair.nodes[1].data.expect("connected");
    let deliver = |pair: &mut Pair, packet| {
        pair.handle(1, Event::Received { socket, volume: 0, packet, payload: None });
    };
    let word = StateWord::new(Role::Primary, Role::Secondary, C::Ahead, D::UpToDate, D::Consistent);
    deliver(&mut pair, Packet::State(word));
    assert_eq!(pair.state(1), (C::Behind, D::Outdated, D::UpToDate));
    for sector in [0, 800] {
        deliver(&mut pair, Packet::OutOfSync { sector, blksize: 8192 });
    }
    deliver(&mut pair, Packet::SyncUuid(0x1234_5678_9abc_def0));
    // Let the `before-resync-target` handler finish.
    for _ in 0..20 {
        pair.step(1);
    }
    assert_eq!(pair.state(1), (C::SyncTarget, D::Inconsistent, D::UpToDate));
    assert!(logged(&pair, "Began resync as SyncTarget (will sync 16 KB [4 bits set])."), "{:#?}", pair.log);
}

#[test]
fn a_hung_disk_is_detached_and_io_continues_on_the_peer() {
    for disk_timeout_ds in [0, 20] {
        let mut pair = Pair::in_sync(6);
        settle(&mut pair);
        let options = DiskOptions { disk_timeout_ds, al_extents: 7, ..DiskOptions::default() };
        assert_eq!(pair.run_command(0, AdminCommand::DiskOptions { volume: 0, options }), 0);
        // This activates the extent, so that the next write goes straight to the disk.
        write(&mut pair, 1, 8);
        settle(&mut pair);
        pair.hung = Some(0);
        write(&mut pair, 1, 8);
        write(&mut pair, 1200, 8);
        let pending = |pair: &Pair| pair.nodes[0].engine.status().devices[0].counters.application_pending;
        let begun = pair.now();
        settle(&mut pair);
        assert_eq!((pending(&pair), pair.state(0).1), (2, D::UpToDate), "both wait for the disk");
        if disk_timeout_ds == 0 {
            assert_eq!(pair.run_command(0, AdminCommand::ForceDetach { volume: 0 }), 0);
        } else {
            pair.until_holds(|pair| pair.state(0).1 == D::Diskless);
            let ms = pair.now().since(begun).as_millis();
            assert!((2000..2100).contains(&ms), "{ms} ms");
            assert!(logged(&pair, "Local backing device failed to meet the disk-timeout"), "{:#?}", pair.log);
        }
        pair.until_holds(|pair| pending(pair) == 0);
        assert_eq!(pair.state(0), (C::Connected, D::Diskless, D::UpToDate));
        // Late completions from the detached disk are ignored.
        pair.hung = None;
        settle(&mut pair);
        assert_eq!(pair.nodes[0].engine.leftovers(), None);
    }
}

#[test]
fn the_handshake_waits_for_socket_check_timeout() {
    let mut pair = Pair::in_sync(8);
    for n in 0..2 {
        assert_eq!(pair.run_command(n, AdminCommand::Disconnect { force: true }), 0);
    }
    settle(&mut pair);
    pair.sent.clear();
    let begun = pair.now();
    for n in 0..2 {
        let address = |n: usize| std::net::SocketAddr::from(([127, 0, 0, 1], n as u16 + 1));
        let options =
            NetOptions { socket_check_timeout_ds: 10, verify_alg: "crc32c".into(), ..NetOptions::default() };
        let local = address(n);
        let peer = address(1 - n);
        pair.command(
            n,
            AdminCommand::Connect { local, peer, options, connect_params: ConnectParams::default() },
        );
    }
    pair.until_holds(|pair| pair.sent.iter().any(|(_, p)| matches!(p, Packet::ConnectionFeatures(_))));
    let ms = pair.now().since(begun).as_millis();
    assert!((1000..1200).contains(&ms), "{ms} ms");
    pair.until((C::Connected, D::UpToDate, D::UpToDate));
}

#[test]
fn an_acknowledgement_must_match_its_write() {
    for (sectors, is_right) in [(8, true), (4, false), (16, false)] {
        let mut pair = with_options(8, NetOptions::default());
        write(&mut pair, 1, 8);
        let sent = |pair: &Pair| {
            pair.sent.iter().find_map(|(_, packet)| match packet {
                Packet::Data(data) => Some(*data),
                _ => None,
            })
        };
        pair.until_holds(|pair| sent(pair).is_some());
        let sent = sent(&pair).expect("the request is sent to the peer");
        let ack =
            BlockAck { sector: sent.sector, block_id: sent.block_id, blksize: sectors * 512, seq_num: 1 };
        let socket = pair.nodes[0].meta.expect("connected");
        pair.handle(0, Event::Received { socket, volume: 0, packet: Packet::WriteAck(ack), payload: None });
        let text = "an acknowledgement does not match the range of its write";
        assert_eq!(!logged(&pair, text), is_right, "{sectors}: {:#?}", pair.log);
    }
}
