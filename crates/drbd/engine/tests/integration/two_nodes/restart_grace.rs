//! Tests of a Primary with a fencing policy whose peer, another Primary, closes the connection.

use std::net::SocketAddr;
use std::time::Duration;

use drbd_api::admin::{ConnectParams, DiskOptions, NetOptions};
use drbd_engine::Resource;
use drbd_engine::event::{AdminCommand, Event};
use drbd_format::meta::MetaFlags;
use drbd_format::names::ConnectionState as C;

use crate::fresh_disk::fresh_disk;
use crate::two_nodes::pair::{DISK_BYTES, Pair};
use crate::two_nodes::timeouts::{logged, settle, write};

const RESOURCE_ONLY: u32 = 1;
const STONITH: u32 = 2;

fn net_options() -> NetOptions {
    NetOptions { allow_two_primaries: true, ..NetOptions::default() }
}

fn two_primaries(fencing: u32) -> Pair {
    let mut pair = Pair::in_sync(1);
    for n in 0..2 {
        pair.run_command(n, AdminCommand::NetOptions(net_options()));
        let options = DiskOptions { fencing, al_extents: 7, ..DiskOptions::default() };
        pair.run_command(n, AdminCommand::DiskOptions { volume: 0, options });
    }
    assert_eq!(pair.run_command(1, AdminCommand::Primary { volume: 0, force: false }), 0);
    settle(&mut pair);
    pair
}

/// Replaces node 1 with an engine that has neither a disk nor a connection.
fn kill_peer(pair: &mut Pair) {
    pair.nodes[1].engine = Resource::new("r0", Box::new(|bytes: &mut [u8]| bytes.fill(7)));
    assert!(pair.nodes[1].engine.add_volume(0, 0));
    pair.nodes.iter_mut().for_each(|node| node.due.clear());
    let socket = pair.nodes[0].data.expect("the nodes are connected");
    pair.handle(0, Event::Closed { socket });
}

#[test]
fn the_policy_applies_when_the_peer_stays_away() {
    for (fencing, continues) in [(RESOURCE_ONLY, true), (STONITH, false)] {
        let mut pair = two_primaries(fencing);
        kill_peer(&mut pair);
        write(&mut pair, 1, 8);
        pair.advance(9_000);
        settle(&mut pair);
        assert!(!logged(&pair, "fence-peer") && pair.completed.is_empty(), "{:#?}", pair.log);
        pair.advance(1_000);
        settle(&mut pair);
        assert!(logged(&pair, "fence-peer"), "{:#?}", pair.log);
        assert_eq!(pair.completed.len(), usize::from(continues));
        assert_eq!(pair.nodes[0].engine.status().devices[0].uuids[1] != 0, continues, "a new generation");
    }
}

#[test]
fn a_write_lease_that_returns_ends_the_grace_period() {
    let mut pair = two_primaries(STONITH);
    let renew = |pair: &mut Pair, for_ms: u64| {
        let until = Some(pair.now() + Duration::from_millis(for_ms));
        pair.handle(0, Event::WriteLease { until });
    };
    renew(&mut pair, 1_000);
    kill_peer(&mut pair);
    pair.advance(500);
    renew(&mut pair, 1_000);
    pair.advance(2_000);
    assert!(!logged(&pair, "fence-peer"), "{:#?}", pair.log);
    renew(&mut pair, 1_000);
    assert!(logged(&pair, "fence-peer"), "{:#?}", pair.log);
}

#[test]
fn resuming_io_ends_the_grace_period() {
    let mut pair = two_primaries(STONITH);
    kill_peer(&mut pair);
    pair.command(0, AdminCommand::ResumeIo { volume: 0 });
    assert!(logged(&pair, "fence-peer"), "{:#?}", pair.log);
}

/// A crashed Primary's activity log covers only its own writes, and it may have crashed by losing its power.
#[test]
fn a_crashed_primary_is_sent_what_it_acknowledged_and_did_not_flush() {
    let mut pair = two_primaries(STONITH);
    write(&mut pair, 1, 8);
    pair.until_holds(|pair| !pair.completed.is_empty());
    let mut disk = fresh_disk(DISK_BYTES);
    disk.superblock.uuids = pair.nodes[1].engine.status().devices[0].uuids;
    disk.superblock.flags =
        MetaFlags::CONSISTENT.with(MetaFlags::WAS_UP_TO_DATE).with(MetaFlags::PRIMARY_IND);
    kill_peer(&mut pair);
    // With the resource's fencing policy, the disk comes back as Consistent, not as UpToDate.
    let options = DiskOptions { fencing: STONITH, al_extents: 7, ..DiskOptions::default() };
    pair.command(1, AdminCommand::Attach { volume: 0, disk, options });
    let [peer, local] = [1, 2].map(|port| SocketAddr::from(([127, 0, 0, 1], port)));
    let connect_params = ConnectParams::default();
    pair.command(1, AdminCommand::Connect { local, peer, options: net_options(), connect_params });
    pair.until_holds(|pair| pair.state(0).0 == C::WFBitMapS);
    assert_eq!(pair.nodes[0].engine.status().devices[0].counters.out_of_sync_kib, 4);
    assert_ne!(pair.nodes[0].engine.status().devices[0].uuids[1], 0, "a new generation");
    assert!(!logged(&pair, "fence-peer"), "{:#?}", pair.log);
}
