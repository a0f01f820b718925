//! Tests of how `attach` interprets a disk's metadata.

use drbd_engine::event::{AdminCommand, Event, MetaBlock, MetaStep};
use drbd_format::bitmap::Bitmap;
use drbd_format::meta::MetaFlags;
use drbd_format::names::{ConnectionState as C, DiskState as D};

use crate::two_nodes::fresh_disk::fresh_disk;
use crate::two_nodes::pair::Pair;

const DISK_BYTES: u64 = 9 << 20;

/// The activity log is applied only if the node was Primary when it stopped. After a clean shutdown nothing
/// is marked, even if the node has not reconnected since an earlier crash.
#[test]
fn the_activity_log_applies_only_after_a_crash() {
    let good = MetaFlags::CONSISTENT.with(MetaFlags::WAS_UP_TO_DATE);
    for (flags, marked_kib) in [
        (good, 0),
        (good.with(MetaFlags::CRASHED_PRIMARY), 0),
        (good.with(MetaFlags::PRIMARY_IND), 4096),
        (good.with(MetaFlags::PRIMARY_IND).with(MetaFlags::CRASHED_PRIMARY), 4096),
    ] {
        let mut pair = Pair::without_disk_faults(1);
        pair.until((C::Connected, D::Inconsistent, D::Inconsistent));
        pair.run_command(1, AdminCommand::Disconnect { force: true });
        pair.run_command(1, AdminCommand::Detach { volume: 0 });
        let mut disk = fresh_disk(DISK_BYTES);
        disk.superblock.flags = flags;
        disk.superblock.la_size_sectors = disk.layout.usable_sectors;
        disk.bitmap = Bitmap::of_device(disk.layout.usable_sectors);
        disk.hot_extents = vec![1];
        pair.attach_disk(1, disk);
        let marked = pair.nodes[1].engine.status().devices[0].counters.out_of_sync_kib;
        assert_eq!(marked, marked_kib, "flags {flags:x?}");
    }
}

/// A disk fails just after a new UUID was generated for a lost peer. It may be attached again whether or not
/// that UUID became durable in time, because it holds all data that applications saw.
#[test]
fn a_disk_that_failed_with_a_generation_just_begun_may_come_back() {
    let mut pair = Pair::in_sync(1);
    pair.until_holds(|pair| pair.nodes[0].due.is_empty());
    pair.log.clear();
    let socket = pair.nodes[0].data.expect("connected");
    pair.close_socket(0, socket);
    pair.handle(0, Event::Closed { socket });
    assert!(pair.log.iter().any(|line| line.contains("new current UUID")), "{:#?}", pair.log);
    let begun = pair.nodes[0].engine.status().devices[0].uuids;
    pair.fail_disk(0);
    assert_eq!(pair.state(0).1, D::Diskless);
    pair.attach_generation(0, begun);
    assert_ne!(pair.state(0).1, D::Diskless, "{:?}", pair.replies);
}

/// Detaches both disks with node 0 as Primary, and delivers all packets. Also returns the UUID of the data
/// that applications have seen.
fn without_disks(seed: u64) -> (Pair, u64) {
    let mut pair = Pair::in_sync(seed);
    let is_quiet = |pair: &Pair| pair.nodes.iter().all(|node| node.due.is_empty());
    pair.run_command(1, AdminCommand::ForceDetach { volume: 0 });
    pair.until_holds(is_quiet);
    let seen = pair.nodes[0].engine.status().devices[0].uuids[0] & !1;
    pair.run_command(0, AdminCommand::ForceDetach { volume: 0 });
    pair.until((C::Connected, D::Diskless, D::Diskless));
    pair.until_holds(is_quiet);
    (pair, seen)
}

/// Without a new UUID, a peer that has started its own generation would overwrite the Primary's later writes.
#[test]
fn a_primary_that_loses_its_peer_while_it_attaches_begins_a_generation() {
    let (mut pair, seen) = without_disks(1);
    pair.attach_generation(0, [seen, 0, 0, 0]);
    assert_eq!(pair.state(0), (C::Connected, D::Negotiating, D::Diskless));
    let socket = pair.nodes[0].data.expect("connected");
    pair.handle(0, Event::Closed { socket });
    assert_eq!(pair.state(0).1, D::UpToDate);
    let [current, bitmap, ..] = pair.nodes[0].engine.status().devices[0].uuids;
    assert_ne!(current & !1, seen);
    assert_eq!(bitmap & !1, seen);
}

/// Both nodes attach at the same time. Node 1 mistakes an earlier `P_STATE` for the reply to its attach, and
/// generates a UUID for a peer that it still believes to be Primary.
#[test]
fn two_disks_that_are_attached_at_once_agree_on_the_source() {
    for seed in 0..20 {
        let (mut pair, seen) = without_disks(seed);
        pair.command(0, AdminCommand::PauseSync { volume: 0, paused: true });
        pair.command(0, AdminCommand::PauseSync { volume: 0, paused: false });
        pair.command(0, AdminCommand::Secondary { volume: 0 });
        pair.attach_generation(1, [seen, 0, 0, 0]);
        let mut crashed = fresh_disk(DISK_BYTES);
        crashed.superblock.uuids = [seen, 0, 0, 0];
        crashed.superblock.flags =
            MetaFlags::CONSISTENT.with(MetaFlags::WAS_UP_TO_DATE).with(MetaFlags::PRIMARY_IND);
        pair.log.clear();
        pair.attach_disk(0, crashed);
        pair.until_logged("Resync done");
        pair.until((C::Connected, D::UpToDate, D::UpToDate));
        assert!(!pair.log.iter().any(|line| line.contains("Connection closed")), "{:#?}", pair.log);
    }
}

/// Without `PRIMARY_IND`, the next attach would ignore the extents of the writes that a crash has interrupted.
#[test]
fn a_primary_that_attaches_records_its_role_before_it_activates_an_extent() {
    for seed in 0..20 {
        let mut pair = Pair::in_sync(seed);
        let seen = pair.nodes[0].engine.status().devices[0].uuids[0] & !1;
        assert_eq!(pair.run_command(0, AdminCommand::Detach { volume: 0 }), 0);
        pair.until_holds(|pair| pair.nodes.iter().all(|node| node.due.is_empty()));
        pair.written.clear();
        pair.attach_generation(0, [seen, 0, 0, 0]);
        (0..8).for_each(|_| pair.submit_random_io());
        pair.until_holds(|pair| pair.completed.len() == 8);
        let steps = pair.written.iter().filter(|(node, _)| *node == 0).flat_map(|(_, steps)| steps);
        let blocks: Vec<&MetaBlock> = steps
            .filter_map(|step| if let MetaStep::Write(blocks) = step { Some(blocks) } else { None })
            .flatten()
            .collect();
        let role = blocks.iter().position(
            |block| matches!(block, MetaBlock::SuperBlock(own) if own.flags.has(MetaFlags::PRIMARY_IND)),
        );
        let extent = blocks
            .iter()
            .position(|block| matches!(block, MetaBlock::ActivityLog(own) if !own.updates.is_empty()));
        assert!(role.is_some() && role < extent, "seed {seed}: {role:?}, {extent:?}");
    }
}
