//! Tests of the `on-congestion` policies.

use drbd_api::admin::{NetOptions, ReplicationProtocol};
use drbd_engine::event::{AdminCommand, Event};
use drbd_format::names::{ConnectionState as C, DiskState as D};
use drbd_format::wire::Packet;

use crate::two_nodes::pair::Pair;
use crate::two_nodes::timeouts::{logged, settle, with_options, write};

const BLOCK: u32 = 0;
const PULL_AHEAD: u32 = 1;
const DISCONNECT: u32 = 2;

fn options(on_congestion: u32) -> NetOptions {
    let protocol = ReplicationProtocol::A;
    let congestion_fill_sectors = 64;
    NetOptions { protocol, on_congestion, congestion_fill_sectors, ..NetOptions::default() }
}

/// Returns a pair in which node 0 has issued eight writes of 16 sectors and node 1 has confirmed none.
fn congested(seed: u64, on_congestion: u32) -> Pair {
    let mut pair = with_options(seed, options(on_congestion));
    pair.hung = Some(1);
    for number in 0..8 {
        write(&mut pair, number, 16);
        settle(&mut pair);
    }
    pair
}

#[test]
fn pull_ahead_reports_missed_blocks_and_resyncs_them_later() {
    for seed in 0..5 {
        let mut pair = congested(seed, PULL_AHEAD);
        assert!(logged(&pair, "Congestion-fill threshold reached"), "{:#?}", pair.log);
        assert_eq!((pair.state(0).0, pair.state(1).0), (C::Ahead, C::Behind));
        let of = |packet: fn(&Packet) -> bool| pair.sent.iter().filter(|(n, p)| *n == 0 && packet(p)).count();
        assert_eq!(of(|p| matches!(p, Packet::Data(_))), 4, "at most 64 sectors may be in flight");
        assert_eq!(of(|p| matches!(p, Packet::OutOfSync { .. })), 4);
        let pending = pair.nodes[0].engine.status().devices[0].counters.application_pending;
        assert_eq!(pending, 0, "application writes do not wait");
        // A block that is already out of sync is not reported again.
        write(&mut pair, 7, 16);
        settle(&mut pair);
        pair.hung = None;
        pair.until((C::Connected, D::UpToDate, D::UpToDate));
        assert!(logged(&pair, "conn( Ahead -> SyncSource )"), "{:#?}", pair.log);
        assert_eq!(pair.sent.iter().filter(|(_, p)| matches!(p, Packet::OutOfSync { .. })).count(), 4);
        settle(&mut pair);
        for node in &pair.nodes {
            assert_eq!(node.engine.status().devices[0].counters.out_of_sync_kib, 0);
            assert_eq!(node.engine.leftovers(), None);
        }
    }
}

#[test]
fn a_verify_ends_where_the_peer_falls_behind() {
    for node_index in 0..2 {
        let net = NetOptions { verify_alg: "crc32c".into(), ..options(PULL_AHEAD) };
        let mut pair = with_options(4, net);
        pair.hung = Some(1);
        let order = AdminCommand::Verify { volume: 0, start_sector: None, stop_sector: None };
        assert_eq!(pair.run_command(node_index, order), 0);
        settle(&mut pair);
        assert!(matches!(pair.state(0).0, C::VerifyS | C::VerifyT), "{:#?}", pair.log);
        for number in 0..8 {
            write(&mut pair, 1500 + number, 8);
            write(&mut pair, 1600 + number, 8);
            settle(&mut pair);
        }
        assert_eq!((pair.state(0).0, pair.state(1).0), (C::Ahead, C::Behind), "{:#?}", pair.log);
        pair.hung = None;
        pair.until((C::Connected, D::UpToDate, D::UpToDate));
        settle(&mut pair);
        for node in &pair.nodes {
            assert_eq!(node.engine.leftovers(), None);
        }
    }
}

#[test]
fn the_disconnect_policy_drops_a_congested_peer() {
    let pair = congested(1, DISCONNECT);
    assert_eq!(pair.state(0).0, C::StandAlone, "{:#?}", pair.log);
}

#[test]
fn the_block_policy_waits_for_the_send_queue() {
    let mut pair = with_options(2, options(BLOCK));
    let socket = pair.nodes[0].data.expect("connected");
    pair.handle(0, Event::SendBlocked { socket, waits: true });
    write(&mut pair, 1, 8);
    settle(&mut pair);
    let pending = |pair: &Pair| pair.nodes[0].engine.status().devices[0].counters.application_pending;
    assert_eq!(pending(&pair), 1);
    pair.handle(0, Event::SendBlocked { socket, waits: false });
    assert_eq!(pending(&pair), 0);
    // Protocol A waits only for a full socket, not for the peer.
    pair.hung = Some(1);
    write(&mut pair, 1, 8);
    settle(&mut pair);
    assert_eq!((pending(&pair), pair.state(0).0), (0, C::Connected));
}

#[test]
fn pull_ahead_needs_protocol_a() {
    let mut pair = Pair::in_sync(3);
    let options = NetOptions { protocol: ReplicationProtocol::C, ..options(PULL_AHEAD) };
    assert_eq!(pair.run_command(0, AdminCommand::NetOptions(options)), 155);
}

/// The peer's disk is detached in the middle of a resync, so some resync blocks are never acknowledged.
#[test]
fn a_peer_catches_up_after_a_resync_that_was_broken_off() {
    for seed in 0..10 {
        let mut pair = with_options(seed, options(PULL_AHEAD));
        assert_eq!(pair.run_command(0, AdminCommand::InvalidateRemote { volume: 0 }), 0);
        pair.until_holds(|pair| pair.sent.iter().any(|(_, p)| matches!(p, Packet::RsDataReply(_))));
        assert_eq!(pair.run_command(1, AdminCommand::ForceDetach { volume: 0 }), 0);
        settle(&mut pair);
        pair.attach(1);
        pair.until((C::Connected, D::UpToDate, D::UpToDate));
        pair.log.clear();
        pair.hung = Some(1);
        for number in 0..8 {
            write(&mut pair, number, 16);
            settle(&mut pair);
        }
        assert_eq!(pair.state(0).0, C::Ahead, "{:#?}", pair.log);
        pair.hung = None;
        pair.until((C::Connected, D::UpToDate, D::UpToDate));
    }
}

#[test]
fn a_verify_takes_no_more_digests_while_its_disk_is_behind() {
    let mut pair = Pair::in_sync(1);
    let verify = AdminCommand::Verify { volume: 0, start_sector: None, stop_sector: None };
    assert_eq!(pair.run_command(0, verify), 0);
    pair.hung = Some(0);
    pair.until_holds(|pair| !pair.nodes[0].engine.wants_data());
    pair.hung = None;
    pair.until_holds(|pair| pair.nodes[0].engine.wants_data());
    pair.until_logged("Online verify done");
}
