//! Tests of the handshake's packet order against kernel captures, and of the amount that a resync sends.

use std::net::SocketAddr;

use drbd_api::admin::{ConnectParams, NetOptions};
use drbd_engine::event::{Action, AdminCommand, CommandId, Event, IoRequest, IoRequestId, Payload, SocketId};
use drbd_engine::{Instant, Resource};
use drbd_format::names::{ConnectionState as C, DiskState as D};
use drbd_format::wire::{Features, Packet};
use units::SectorRange;

use crate::two_nodes::pair::Pair;
use crate::two_nodes::timeouts::logged;

const BLOCK_SECTORS: u64 = 8;

impl Pair {
    /// Returns the names of the packets that node `n` has sent, except pings.
    fn sent_packets(&self, n: usize) -> Vec<String> {
        let output = self
            .sent
            .iter()
            .filter(|(sender, p)| *sender == n && !matches!(p, Packet::Ping | Packet::PingAck));
        output.map(|(_, packet)| packet.command().to_string()).collect()
    }
}

/// Compares the order of the handshake's packets with a packet capture of two kernel nodes (capture 01a).
#[test]
fn the_handshake_follows_the_captured_order() {
    for seed in 0..50 {
        let mut pair = Pair::without_disk_faults(seed);
        pair.until((C::Connected, D::Inconsistent, D::Inconsistent));
        for n in 0..2 {
            let output: Vec<String> =
                pair.sent_packets(n).into_iter().filter(|name| !name.starts_with("P_INITIAL")).collect();
            let captured = [
                "P_CONNECTION_FEATURES",
                "P_PROTOCOL",
                "P_SYNC_PARAM89",
                "P_SIZES",
                "P_UUIDS",
                "P_STATE",
                "P_STATE",
            ];
            assert_eq!(output, captured, "node {n}, seed {seed}");
        }
    }
}

/// Compares the packets of `primary --force` and the following full sync with a packet capture of two kernel
/// nodes (capture 01a).
#[test]
fn a_forced_promotion_and_its_sync_go_in_the_captured_order() {
    for seed in 0..50 {
        let mut pair = Pair::without_disk_faults(seed);
        pair.until((C::Connected, D::Inconsistent, D::Inconsistent));
        pair.sent.clear();
        pair.command(0, AdminCommand::Primary { volume: 0, force: true });
        pair.until((C::Connected, D::UpToDate, D::UpToDate));
        let without_repeats = |mut output: Vec<String>| {
            output.dedup();
            output
        };
        let source = without_repeats(pair.sent_packets(0));
        let captured = [
            "P_STATE_CHG_REQ",
            "P_UUIDS",
            "P_STATE",
            "P_COMPRESSED_BITMAP",
            "P_SYNC_UUID",
            "P_RS_DATA_REPLY",
        ];
        assert_eq!(source, captured, "seed {seed}");
        let target = without_repeats(pair.sent_packets(1));
        assert_eq!(
            target[..4],
            ["P_STATE_CHG_REPLY", "P_UUIDS", "P_STATE", "P_COMPRESSED_BITMAP"],
            "seed {seed}"
        );
        assert_eq!(target.last().map(String::as_str), Some("P_STATE"), "seed {seed}");
        let between = &target[4..target.len() - 1];
        assert!(
            between.iter().all(|name| name == "P_RS_DATA_REQUEST" || name == "P_RS_WRITE_ACK"),
            "{between:?}"
        );
    }
}

/// After a lost connection, only the blocks written since are resynced.
#[test]
fn a_resync_is_no_larger_than_what_was_written_alone() {
    for (seed, blocks) in [(1, 1), (2, 3), (3, 40), (4, 200)] {
        let mut pair = Pair::in_sync(seed);
        for _ in 0..100 {
            pair.step(0);
            pair.step(1);
        }
        let socket = pair.nodes[0].data.expect("connected");
        for n in 0..2 {
            pair.handle(n, Event::Closed { socket });
        }
        for block in 0..blocks {
            let range = SectorRange::new(block * 5 * BLOCK_SECTORS, BLOCK_SECTORS);
            let request = IoRequestId(1_000_000 + block);
            let payload = Some(Payload(Payload::FROM_DRIVER | request.0));
            let op = IoRequest::Write { range, fua: false };
            pair.handle(0, Event::Submit { volume: 0, request, op, payload });
        }
        pair.log.clear();
        pair.until((C::Connected, D::UpToDate, D::UpToDate));
        let expected =
            format!("Began resync as SyncSource (will sync {} KB [{blocks} bits set]).", blocks * 4);
        assert!(pair.log.iter().any(|line| line.ends_with(&expected)), "{expected} {:#?}", pair.log);
    }
}

/// An attach during the initial state exchange must wait, or the nodes would decide from different disk
/// states.
#[test]
fn a_disk_attached_during_the_state_exchange_is_synced() {
    for seed in 0..50 {
        let mut pair = Pair::in_sync(seed);
        pair.command(0, AdminCommand::Secondary { volume: 0 });
        pair.command(1, AdminCommand::Detach { volume: 0 });
        pair.until_holds(|pair| pair.state(0).2 == D::Diskless && pair.state(1).1 == D::Diskless);
        let socket = pair.nodes[1].data.expect("connected");
        pair.close_socket(0, socket);
        pair.handle(0, Event::Closed { socket });
        let late = pair.rng.below(3);
        pair.until_holds(|pair| pair.state(1).0 == C::WFReportParams);
        for _ in 0..late {
            pair.step(0);
        }
        pair.attach_newer(1);
        pair.until((C::Connected, D::UpToDate, D::UpToDate));
    }
}

/// Creates an engine that is trying to connect. It has the smaller address, so it adopts the peer's data
/// socket if both nodes open one at the same time.
fn dialler() -> Resource {
    let mut engine = Resource::new("r0", Box::new(|bytes| bytes.fill(7)));
    assert!(engine.add_volume(0, 0));
    let address = |port| SocketAddr::from(([127, 0, 0, 1], port));
    let local = address(1);
    let peer = address(2);
    let options = NetOptions::default();
    let command = AdminCommand::Connect { local, peer, options, connect_params: ConnectParams::default() };
    engine.handle(Instant(0), Event::Admin { ticket: CommandId(1), command }, &mut Vec::new());
    engine
}

/// Passes `event` to the DRBD state machine `engine`, and returns one line of text for each packet that it
/// sends and each socket that it closes in response.
fn reactions(engine: &mut Resource, event: Event) -> Vec<String> {
    let mut actions = Vec::new();
    engine.handle(Instant(1), event, &mut actions);
    let output = actions.into_iter().filter_map(|action| match action {
        Action::Send { socket, packet, .. } => Some(format!("{}: {}", socket.0, packet.command())),
        Action::Close { socket, .. } => Some(format!("close {}", socket.0)),
        _ => None,
    });
    output.collect()
}

/// After the peer has restarted, the features sent on its old socket are sent again on the new one.
#[test]
fn features_are_resent_on_a_replaced_data_socket() {
    let mut engine = dialler();
    let opened = |socket, outgoing| Event::Opened { socket: SocketId(socket), outgoing };
    let received =
        |socket, packet| Event::Received { socket: SocketId(socket), volume: 0, packet, payload: None };
    assert_eq!(reactions(&mut engine, opened(1, true)), ["1: P_INITIAL_DATA"]);
    assert_eq!(reactions(&mut engine, opened(2, false)), [""; 0]);
    assert_eq!(reactions(&mut engine, opened(3, false)), [""; 0]);
    let output = reactions(&mut engine, opened(4, true));
    assert_eq!(output, ["4: P_INITIAL_META", "1: P_CONNECTION_FEATURES"]);
    let output = reactions(&mut engine, received(2, Packet::InitialData));
    assert_eq!(output, ["close 1", "2: P_CONNECTION_FEATURES"]);
    let theirs =
        Packet::ConnectionFeatures(Features { protocol_min: 86, protocol_max: 101, feature_flags: 15 });
    let output = reactions(&mut engine, received(2, theirs));
    assert_eq!(output.first().map(String::as_str), Some("2: P_PROTOCOL"));
    // A socket that is identified after the handshake has started is closed.
    assert_eq!(reactions(&mut engine, received(3, Packet::InitialMeta)), ["close 3"]);
}

/// The peer's disk got a new UUID before it failed. It would look newer than the Primary's disk unless the
/// Primary generates a new UUID too.
#[test]
fn a_primary_that_gets_its_disk_back_while_the_peer_has_none_begins_a_generation() {
    let mut pair = Pair::in_sync(1);
    let uuids = |pair: &Pair| pair.nodes[0].engine.status().devices[0].uuids;
    let before = uuids(&pair);
    pair.log.clear();
    pair.fail_disk(0);
    pair.until_logged("new current UUID");
    // Node 0 never receives the new UUID, because the peer's disk and connection fail together.
    pair.nodes[0].due.clear();
    pair.fail_disk(1);
    let socket = pair.nodes[1].data.expect("connected");
    pair.close_socket(1, socket);
    pair.handle(1, Event::Closed { socket });
    pair.until((C::Connected, D::Diskless, D::Diskless));
    pair.attach_generation(0, before);
    pair.until_holds(|pair| pair.state(0).1 == D::UpToDate);
    let after = uuids(&pair);
    assert_ne!(after[0], before[0]);
    assert_eq!(after[1] & !1, before[0] & !1, "what it was before is what the peer has");
}

/// A sync source that has lost its disk must not adopt its target's UUID. Applications never saw that
/// generation, and the source's own disk may return.
#[test]
fn a_source_without_its_disk_does_not_believe_an_inconsistent_target() {
    for seed in 0..20 {
        let mut pair = Pair::without_disk_faults(seed);
        pair.until((C::Connected, D::Inconsistent, D::Inconsistent));
        pair.command(0, AdminCommand::Primary { volume: 0, force: true });
        pair.until_holds(|pair| pair.state(0).0 == C::SyncSource && pair.state(1).0 == C::SyncTarget);
        let uuids = pair.nodes[0].engine.status().devices[0].uuids;
        for _ in 0..2 {
            pair.fail_disk(0);
            (0..40).for_each(|n| pair.step(n % 2));
            pair.attach_generation(0, uuids);
        }
        pair.until((C::Connected, D::UpToDate, D::UpToDate));
    }
}

/// With `connect --tentative` both nodes log the resync direction and change nothing. The peer keeps trying
/// to connect.
#[test]
fn a_tentative_connect_changes_nothing() {
    let mut pair = Pair::in_sync(5);
    for is_newer in [false, true] {
        // A Primary starts a new generation when it is disconnected.
        let order = if is_newer {
            AdminCommand::Primary { volume: 0, force: false }
        } else {
            AdminCommand::Secondary { volume: 0 }
        };
        assert_eq!(pair.run_command(0, order), 0);
        assert_eq!(pair.run_command(1, AdminCommand::Disconnect { force: false }), 0);
        pair.until_holds(|pair| pair.state(0).0 == C::WFConnection);
        let before = [0, 1].map(|n| pair.nodes[n].engine.status().devices[0].uuids);
        pair.log.clear();
        let address = |port| SocketAddr::from(([127, 0, 0, 1], port));
        let local = address(2);
        let peer = address(1);
        let options = NetOptions { verify_alg: "crc32c".into(), ..NetOptions::default() };
        let params = ConnectParams { tentative: true, ..ConnectParams::default() };
        assert_eq!(
            pair.run_command(
                1,
                AdminCommand::Connect { local, peer, options: options.clone(), connect_params: params }
            ),
            0
        );
        pair.until_holds(|pair| pair.state(1).0 == C::StandAlone);
        let lines: &[&str] = if is_newer {
            &[
                "dry-run connect: Would become SyncSource, doing a bit-map based resync.",
                "dry-run connect: Would become SyncTarget, doing a bit-map based resync.",
            ]
        } else {
            &["dry-run connect: No resync, would become Connected immediately."]
        };
        assert!(lines.iter().all(|line| logged(&pair, line)), "{:#?}", pair.log);
        assert!(pair.state(0).0 > C::StandAlone, "{:#?}", pair.log);
        assert_eq!([0, 1].map(|n| pair.nodes[n].engine.status().devices[0].uuids), before);
        pair.command(
            1,
            AdminCommand::Connect { local, peer, options, connect_params: ConnectParams::default() },
        );
        pair.until((C::Connected, D::UpToDate, D::UpToDate));
    }
}
