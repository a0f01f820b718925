//! Tests of discards that cover whole bitmap pages.

use drbd_api::admin::NetOptions;
use drbd_engine::event::{AdminCommand, Event, IoRequest, IoRequestId};
use drbd_format::meta::MetaFlags;
use drbd_format::names::{ConnectionState as C, DiskState as D};
use units::SectorRange;

use crate::two_nodes::fresh_disk::fresh_disk;
use crate::two_nodes::pair::Pair;

const GIB: u64 = 1 << 21;

/// A pair in sync with `gib` GiB and a little more, of which node 0 is Primary.
fn large_pair(seed: u64, gib: u64, al_extents: u32) -> Pair {
    let disk = || {
        let mut disk = fresh_disk((gib << 30) + (50 << 20));
        let sectors = disk.layout.usable_sectors;
        disk.superblock.uuids = [0x77aa_0000, 0, 0, 0];
        disk.superblock.la_size_sectors = sectors;
        disk.superblock.flags = MetaFlags(MetaFlags::CONSISTENT.0 | MetaFlags::WAS_UP_TO_DATE.0);
        disk.bitmap = drbd_format::bitmap::Bitmap::of_device(sectors);
        disk
    };
    let mut pair = Pair::with_disks(seed, 1, &NetOptions::default(), disk, al_extents);
    pair.is_reliable = true;
    pair.until((C::Connected, D::UpToDate, D::UpToDate));
    assert_eq!(pair.run_command(0, AdminCommand::Primary { volume: 0, force: false }), 0);
    pair
}

fn discard(pair: &mut Pair, start: u64, sectors: u64) -> IoRequestId {
    let request = IoRequestId(pair.number());
    let op = IoRequest::Discard(SectorRange::new(start, sectors));
    pair.handle(0, Event::Submit { volume: 0, request, op, payload: None });
    request
}

#[test]
fn a_discard_costs_a_few_flushes_for_each_request_of_a_loop_device() {
    let mut pair = large_pair(1, 100, 1237);
    let before = pair.durable.flushes;
    for start in (0..100).step_by(4) {
        let request = discard(&mut pair, start * GIB, 4 * GIB);
        pair.until_holds(|pair| pair.completed.contains(&(request, true)));
        assert!(pair.durable.bitmap().count() * 8 <= 10 * GIB, "a crash would resync too much");
    }
    let flushes = pair.durable.flushes - before;
    assert!(flushes <= 75, "{flushes} flushes for 25 requests");
}

#[test]
fn a_crash_at_any_moment_resyncs_every_unconfirmed_discard() {
    for seed in 0..8 {
        let mut pair = large_pair(seed, 4, [64, 100, 200, 1237][seed as usize % 4]);
        let mut requests = 0;
        while requests < 15 || pair.completed.len() < requests {
            if requests < 15 && pair.rng.below(30) == 0 {
                let sectors = 1 + pair.rng.next() % [GIB, 64][pair.rng.below(2)];
                let start = pair.rng.next() % (3 * GIB);
                discard(&mut pair, start, sectors);
                requests += 1;
            }
            if seed >= 4 && pair.rng.below(200) == 0 {
                pair.advance(400);
            }
            let n = pair.rng.below(2);
            pair.step(n);
            assert_eq!(pair.durable.lost_in_a_crash(), None, "seed {seed}");
        }
    }
}

#[test]
fn discards_without_a_peer_stay_out_of_sync() {
    let mut pair = large_pair(1, 4, 64);
    assert_eq!(pair.run_command(0, AdminCommand::Disconnect { force: false }), 0);
    let request = discard(&mut pair, 0, 2 * GIB);
    pair.until_holds(|pair| pair.completed.contains(&(request, true)));
    assert_eq!(pair.run_command(0, AdminCommand::Secondary { volume: 0 }), 0);
    assert_eq!(pair.durable.bitmap().next_clear(0), Some(2 * GIB / 8));
    assert_eq!(pair.durable.bitmap().count(), 2 * GIB / 8);
}

#[test]
fn the_marks_leave_the_disk_with_a_demotion_or_when_idle() {
    for demotes in [true, false] {
        let mut pair = large_pair(1, 4, 1237);
        let request = discard(&mut pair, 0, 2 * GIB);
        pair.until_holds(|pair| pair.completed.contains(&(request, true)));
        assert!(pair.durable.bitmap().count() > 0);
        if demotes {
            assert_eq!(pair.run_command(0, AdminCommand::Secondary { volume: 0 }), 0);
        } else {
            let end = pair.now() + std::time::Duration::from_secs(8);
            pair.until_holds(|pair| pair.now() > end);
        }
        assert_eq!(pair.durable.bitmap().count(), 0);
    }
}

#[test]
fn a_discard_stays_marked_while_the_local_disk_is_slower_than_the_peer() {
    for sectors in [8, GIB] {
        let mut pair = large_pair(1, 4, 1237);
        let request = discard(&mut pair, 0, sectors);
        pair.stalls_discards = true;
        let end = pair.now() + std::time::Duration::from_secs(8);
        while pair.now() < end {
            let n = pair.rng.below(2);
            pair.step(n);
            assert_eq!(pair.durable.lost_in_a_crash(), None);
        }
        pair.stalls_discards = false;
        pair.until_holds(|pair| pair.completed.contains(&(request, true)));
    }
}
