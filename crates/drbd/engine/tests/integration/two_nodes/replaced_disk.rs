//! Tests of a disk that returns after another one has taken its place.

use drbd_engine::event::{AdminCommand, IoRequest};
use drbd_format::bitmap::Bitmap;
use drbd_format::meta::MetaFlags;
use drbd_format::names::{ConnectionState as C, DiskState as D};
use drbd_format::wire::Packet;
use units::SectorRange;

use crate::two_nodes::fresh_disk::fresh_disk;
use crate::two_nodes::pair::{DISK_BYTES, Pair};

const IN_SYNC: (C, D, D) = (C::Connected, D::UpToDate, D::UpToDate);

/// Detaches the disk of node `n`, and returns its UUIDs.
fn take_out(pair: &mut Pair, n: usize) -> [u64; 4] {
    let uuids = pair.nodes[n].engine.status().devices[0].uuids;
    assert_eq!(pair.run_command(n, AdminCommand::Detach { volume: 0 }), 0);
    pair.settle_all();
    uuids
}

/// Attaches a disk with an empty bitmap to node `n`. Returns the number of blocks that its resync covers.
fn put_back(pair: &mut Pair, n: usize, uuids: [u64; 4], flags: MetaFlags) -> u64 {
    let mut disk = fresh_disk(DISK_BYTES);
    disk.superblock.uuids = uuids;
    disk.superblock.flags = flags;
    disk.superblock.la_size_sectors = disk.layout.usable_sectors;
    disk.bitmap = Bitmap::of_device(disk.layout.usable_sectors);
    pair.attach_disk(n, disk);
    pair.until_holds(|pair| pair.state(n).0 == C::SyncTarget);
    let blocks = pair.nodes[n].engine.status().devices[0].counters.out_of_sync_kib / 4;
    pair.until(IN_SYNC);
    blocks
}

fn all_blocks() -> u64 {
    fresh_disk(DISK_BYTES).layout.usable_sectors.div_ceil(8)
}

fn up_to_date() -> MetaFlags {
    MetaFlags::CONSISTENT.with(MetaFlags::WAS_UP_TO_DATE)
}

/// Attaches a new disk to node `n`, and runs until the source has cleared some of its bits.
fn begin_replacement(pair: &mut Pair, n: usize) {
    pair.sent.clear();
    pair.attach(n);
    pair.until_holds(|pair| pair.sent.iter().any(|(_, packet)| matches!(packet, Packet::RsWriteAck(_))));
    assert_eq!(pair.run_command(n, AdminCommand::PauseSync { volume: 0, paused: true }), 0);
    pair.settle_all();
    assert_eq!(pair.state(n).1, D::Inconsistent);
}

/// Detaches the unfinished disk of node `n`, and returns its UUIDs.
fn abandon_replacement(pair: &mut Pair, n: usize) -> [u64; 4] {
    let uuids = take_out(pair, n);
    assert_eq!(pair.run_command(n, AdminCommand::PauseSync { volume: 0, paused: false }), 0);
    uuids
}

#[test]
fn the_old_disk_gets_everything_after_an_unfinished_replacement() {
    for n in 0..2 {
        let mut pair = Pair::in_sync(1);
        let old = take_out(&mut pair, n);
        begin_replacement(&mut pair, n);
        abandon_replacement(&mut pair, n);
        assert_eq!(put_back(&mut pair, n, old, up_to_date()), all_blocks(), "node {n}");
    }
}

#[test]
fn an_interrupted_replacement_continues_where_it_stopped() {
    let mut pair = Pair::in_sync(1);
    take_out(&mut pair, 1);
    begin_replacement(&mut pair, 1);
    let new = abandon_replacement(&mut pair, 1);
    assert!(put_back(&mut pair, 1, new, MetaFlags(0)) < all_blocks());
}

#[test]
fn a_disk_that_was_replaced_between_secondaries_gets_everything() {
    let mut pair = Pair::in_sync(1);
    assert_eq!(pair.run_command(0, AdminCommand::Secondary { volume: 0 }), 0);
    pair.settle_all();
    let old = take_out(&mut pair, 1);
    pair.attach(1);
    pair.until(IN_SYNC);
    let current = |n: usize| pair.nodes[n].engine.status().devices[0].uuids[0];
    assert_eq!(current(0), current(1));
    assert_eq!(pair.run_command(0, AdminCommand::Primary { volume: 0, force: false }), 0);
    pair.submit(0, IoRequest::Write { range: SectorRange::new(0, 8), fua: true });
    pair.settle_all();
    take_out(&mut pair, 1);
    assert_eq!(put_back(&mut pair, 1, old, up_to_date()), all_blocks());
}
