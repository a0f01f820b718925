//! Tests of the `on-congestion` policies.

use drbd_engine::admin::{NetOptions, ReplicationProtocol};
use drbd_engine::event::{Event, Order};
use drbd_format::names::{ConnectionState as C, DiskState as D};
use drbd_format::wire::Packet;

use crate::pair::Pair;
use crate::patience::{said, settle, with_options, write};

const BLOCK: u32 = 0;
const PULL_AHEAD: u32 = 1;
const DISCONNECT: u32 = 2;

fn options(on_congestion: u32) -> NetOptions {
    let (protocol, congestion_fill_sectors) = (ReplicationProtocol::A, 64);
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
fn who_pulls_ahead_says_what_the_peer_misses_and_syncs_it_later() {
    for seed in 0..5 {
        let mut pair = congested(seed, PULL_AHEAD);
        assert!(said(&pair, "Congestion-fill threshold reached"), "{:#?}", pair.log);
        assert_eq!((pair.state(0).0, pair.state(1).0), (C::Ahead, C::Behind));
        let of = |packet: fn(&Packet) -> bool| pair.seen.iter().filter(|(n, p)| *n == 0 && packet(p)).count();
        assert_eq!(of(|p| matches!(p, Packet::Data(_))), 4, "at most 64 sectors may be in flight");
        assert_eq!(of(|p| matches!(p, Packet::OutOfSync { .. })), 4);
        let pending = pair.nodes[0].engine.status().devices[0].counters.application_pending;
        assert_eq!(pending, 0, "application writes do not wait");
        // A block that is already out of sync is not reported again.
        write(&mut pair, 7, 16);
        settle(&mut pair);
        pair.hung = None;
        pair.until((C::Connected, D::UpToDate, D::UpToDate));
        assert!(said(&pair, "conn( Ahead -> SyncSource )"), "{:#?}", pair.log);
        assert_eq!(pair.seen.iter().filter(|(_, p)| matches!(p, Packet::OutOfSync { .. })).count(), 4);
        settle(&mut pair);
        for node in &pair.nodes {
            assert_eq!(node.engine.status().devices[0].counters.out_of_sync_kib, 0);
            assert_eq!(node.engine.leftovers(), None);
        }
    }
}

#[test]
fn a_verify_ends_where_the_peer_falls_behind() {
    for who in 0..2 {
        let net = NetOptions { verify_alg: "crc32c".into(), ..options(PULL_AHEAD) };
        let mut pair = with_options(4, net);
        pair.hung = Some(1);
        let order = Order::Verify { volume: 0, start_sector: None, stop_sector: None };
        assert_eq!(pair.ordered(who, order), 0);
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
fn a_peer_that_holds_others_up_may_be_left() {
    let pair = congested(1, DISCONNECT);
    assert_eq!(pair.state(0).0, C::StandAlone, "{:#?}", pair.log);
}

#[test]
fn otherwise_the_front_waits_until_its_writes_are_on_their_way() {
    let mut pair = with_options(2, options(BLOCK));
    let socket = pair.nodes[0].data.expect("connected");
    pair.happens(0, Event::Sending { socket, waits: true });
    write(&mut pair, 1, 8);
    settle(&mut pair);
    let pending = |pair: &Pair| pair.nodes[0].engine.status().devices[0].counters.application_pending;
    assert_eq!(pending(&pair), 1);
    pair.happens(0, Event::Sending { socket, waits: false });
    assert_eq!(pending(&pair), 0);
    // Protocol A waits only for a full socket, not for the peer.
    pair.hung = Some(1);
    write(&mut pair, 1, 8);
    settle(&mut pair);
    assert_eq!((pending(&pair), pair.state(0).0), (0, C::Connected));
}

#[test]
fn only_protocol_a_has_a_peer_that_may_be_behind() {
    let mut pair = Pair::in_sync(3);
    let options = NetOptions { protocol: ReplicationProtocol::C, ..options(PULL_AHEAD) };
    assert_eq!(pair.ordered(0, Order::NetOptions(options)), 155);
}

/// The peer's disk is detached in the middle of a resync, so some resync blocks are never acknowledged.
#[test]
fn a_peer_catches_up_after_a_resync_that_was_broken_off() {
    for seed in 0..10 {
        let mut pair = with_options(seed, options(PULL_AHEAD));
        assert_eq!(pair.ordered(0, Order::InvalidateRemote { volume: 0 }), 0);
        pair.until_holds(|pair| pair.seen.iter().any(|(_, p)| matches!(p, Packet::RsDataReply(_))));
        assert_eq!(pair.ordered(1, Order::ForceDetach { volume: 0 }), 0);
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
