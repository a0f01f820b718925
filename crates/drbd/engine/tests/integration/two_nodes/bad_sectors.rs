//! Tests of unreadable sectors on the only UpToDate disk.

use drbd_api::admin::ConnectParams;
use drbd_api::status::DeviceStatus;
use drbd_engine::event::{AdminCommand, IoRequest, MetaBlock, MetaStep};
use drbd_format::meta::SuperBlock;
use drbd_format::names::{ConnectionState as C, DiskState as D};
use drbd_format::wire::Packet;
use units::SectorRange;

use crate::two_nodes::fresh_disk::fresh_disk;
use crate::two_nodes::pair::{DISK_BYTES, Pair};

const IN_SYNC: (C, D, D) = (C::Connected, D::UpToDate, D::UpToDate);

/// The block that holds the bad sector, and the one after it.
const BAD: SectorRange = SectorRange::new(4000, 8);
const GOOD: SectorRange = SectorRange::new(4008, 8);

pub fn device(pair: &Pair, n: usize) -> DeviceStatus {
    pair.nodes[n].engine.status().devices.remove(0)
}

pub fn succeeds(pair: &mut Pair, n: usize, op: IoRequest) -> bool {
    let request = pair.submit(n, op);
    pair.until_holds(|pair| pair.completed.iter().any(|(done, _)| *done == request));
    pair.completed.contains(&(request, true))
}

fn write(range: SectorRange) -> IoRequest {
    IoRequest::Write { range, fua: false }
}

pub fn last_superblock(pair: &Pair, n: usize) -> SuperBlock {
    let steps = pair.written.iter().filter(|(node, _)| *node == n).flat_map(|(_, steps)| steps);
    let mut superblocks = steps.filter_map(|step| match step {
        MetaStep::Write(blocks) => match blocks.first() {
            Some(MetaBlock::SuperBlock(block)) => Some(block.clone()),
            _ => None,
        },
        _ => None,
    });
    superblocks.next_back().expect("an attach writes the superblock")
}

/// Starts the first sync from node 0, whose disk cannot read `sectors`.
fn syncing(seed: u64, sectors: impl IntoIterator<Item = u64>) -> Pair {
    let mut pair = Pair::without_disk_faults(seed);
    pair.until((C::Connected, D::Inconsistent, D::Inconsistent));
    pair.bad_sectors[0].extend(sectors);
    assert_eq!(pair.run_command(0, AdminCommand::Primary { volume: 0, force: true }), 0);
    pair
}

/// Returns a pair whose first sync has copied everything but `BAD`.
fn waiting(seed: u64) -> Pair {
    let mut pair = syncing(seed, [BAD.start + 3]);
    pair.until_holds(|pair| (0..2).all(|n| device(pair, n).awaits_unreadable));
    pair
}

#[test]
fn a_resync_copies_everything_else_and_ends_when_the_sector_is_written() {
    for seed in 0..3 {
        let mut pair = waiting(seed);
        assert_eq!(pair.state(0), (C::SyncSource, D::UpToDate, D::Inconsistent));
        for n in 0..2 {
            assert_eq!(
                (device(&pair, n).unreadable, device(&pair, n).counters.out_of_sync_kib),
                (vec![BAD], 4)
            );
        }
        assert_eq!(
            pair.log.iter().filter(|line| line.contains("sector 4000 ")).count(),
            2,
            "{:#?}",
            pair.log
        );
        assert_eq!(pair.blocks_dependents, [false; 2]);
        assert!(!succeeds(&mut pair, 0, IoRequest::Read(BAD)));
        assert!(succeeds(&mut pair, 0, IoRequest::Read(GOOD)) && succeeds(&mut pair, 0, write(GOOD)));
        assert!(
            pair.sent
                .iter()
                .any(|(_, packet)| matches!(packet, Packet::Data(data) if data.sector == GOOD.start))
        );
        assert!(succeeds(&mut pair, 0, write(BAD)) && succeeds(&mut pair, 0, IoRequest::Read(BAD)));
        pair.until(IN_SYNC);
        assert_eq!([0, 1].map(|n| device(&pair, n).unreadable), [[], []]);
    }
}

#[test]
fn a_resync_ends_when_the_disk_recovers() {
    let mut pair = waiting(1);
    pair.bad_sectors[0].clear();
    pair.until(IN_SYNC);
    assert_eq!(last_superblock(&pair, 1).extension.lost, []);
}

#[test]
fn a_primary_target_fails_reads_of_the_sector() {
    let mut pair = waiting(1);
    assert_eq!(pair.run_command(0, AdminCommand::Secondary { volume: 0 }), 0);
    pair.settle_all();
    assert_eq!(pair.run_command(1, AdminCommand::Primary { volume: 0, force: false }), 0);
    assert!(!succeeds(&mut pair, 1, IoRequest::Read(BAD)) && succeeds(&mut pair, 1, IoRequest::Read(GOOD)));
    assert!(succeeds(&mut pair, 1, write(BAD)));
    pair.until(IN_SYNC);
}

#[test]
fn a_forced_target_never_serves_the_stale_sector() {
    let mut pair = waiting(1);
    assert_eq!(pair.run_command(1, AdminCommand::Disconnect { force: true }), 0);
    assert_eq!(pair.run_command(1, AdminCommand::Detach { volume: 0 }), 0);
    let mut disk = fresh_disk(DISK_BYTES);
    disk.superblock = SuperBlock::decode(&last_superblock(&pair, 1).encode()).unwrap();
    pair.attach_disk(1, disk);
    assert_eq!(pair.run_command(1, AdminCommand::Primary { volume: 0, force: false }), -2);
    assert_eq!(pair.run_command(1, AdminCommand::Primary { volume: 0, force: true }), 0);
    assert!(!succeeds(&mut pair, 1, IoRequest::Read(BAD)) && succeeds(&mut pair, 1, IoRequest::Read(GOOD)));

    // The forced node does not pass the stale sector on to a new disk either.
    assert_eq!(pair.run_command(0, AdminCommand::Secondary { volume: 0 }), 0);
    assert_eq!(pair.run_command(0, AdminCommand::Detach { volume: 0 }), 0);
    pair.bad_sectors[0].clear();
    pair.attach(0);
    assert_eq!(pair.connect(1, ConnectParams::default()), 0);
    pair.until_holds(|pair| pair.state(0).0 == C::SyncTarget && device(pair, 0).awaits_unreadable);
    assert_eq!(device(&pair, 0).unreadable, [BAD]);

    let half = SectorRange::new(BAD.start, 4);
    assert!(succeeds(&mut pair, 1, write(half)) && succeeds(&mut pair, 1, IoRequest::Read(half)));
    assert_eq!(last_superblock(&pair, 1).extension.lost, [SectorRange::new(half.end(), 4)]);
    assert!(!succeeds(&mut pair, 1, IoRequest::Read(BAD)) && succeeds(&mut pair, 1, write(BAD)));
    pair.until(IN_SYNC);
}

#[test]
fn a_target_that_does_not_ask_again_ends_the_resync_on_both_nodes() {
    let mut pair = syncing(1, [BAD.start]);
    pair.refusal_id = Some(u64::MAX);
    pair.until_logged("failed blocks");
    pair.until_holds(|pair| pair.state(0).0 == C::Connected && device(pair, 0).unreadable == [BAD]);
    assert_eq!(pair.state(0), (C::Connected, D::UpToDate, D::Inconsistent));
    assert_eq!(pair.state(1), (C::Connected, D::Inconsistent, D::UpToDate));
    assert!(succeeds(&mut pair, 0, write(BAD)));
    assert_eq!(pair.run_command(0, AdminCommand::Disconnect { force: false }), 0);
    assert_eq!(pair.connect(0, ConnectParams::default()), 0);
    pair.until(IN_SYNC);
}

#[test]
fn many_bad_areas_cost_only_themselves() {
    let mut pair = syncing(1, (0..60).map(|at| at * 200).chain(13_000..14_000));
    pair.until_holds(|pair| (0..2).all(|n| device(pair, n).awaits_unreadable));
    assert_eq!(device(&pair, 1).counters.out_of_sync_kib, 60 * 4 + 500);
    assert_eq!(device(&pair, 0).unreadable.len(), 61);
}

#[test]
fn a_disk_is_detached_only_if_the_peer_can_serve() {
    let mut pair = Pair::in_sync(1);
    pair.bad_sectors = [[BAD.start].into(), [GOOD.start].into()];
    assert!(succeeds(&mut pair, 0, IoRequest::Read(BAD)));
    pair.until_holds(|pair| pair.state(1) == (C::Connected, D::UpToDate, D::Diskless));
    assert!(!succeeds(&mut pair, 0, IoRequest::Read(GOOD)) && succeeds(&mut pair, 0, IoRequest::Read(BAD)));
    assert_eq!(pair.state(1), (C::Connected, D::UpToDate, D::Diskless));
}
