//! Tests of online resize: the packets, the metadata writes and the resync.

use drbd_api::admin::{DiskOptions, ResizeParams};
use drbd_engine::event::{
    AdminCommand, CommandId, Event, FoundDisk, IoRequest, IoRequestId, MetaBlock, MetaStep, Payload,
};
use drbd_format::bitmap::Bitmap;
use drbd_format::meta::{DiskSizes, Layout, MetaFlags};
use drbd_format::names::{ConnectionState as C, DiskState as D};
use drbd_format::wire::Packet;
use units::SectorRange;

use crate::two_nodes::fresh_disk::fresh_disk;
use crate::two_nodes::pair::Pair;
use crate::two_nodes::timeouts::settle;

const IN_SYNC: (C, D, D) = (C::Connected, D::UpToDate, D::UpToDate);

/// The size in bytes of each disk at the start of a resize test. `LARGE` is the size after growing.
const SMALL: u64 = 9 << 20;
const LARGE: u64 = 17 << 20;

pub const PLAIN: ResizeParams = ResizeParams {
    size_sectors: 0,
    assume_peer_has_space: false,
    assume_clean: false,
    al_stripes: None,
    al_stripe_size_kib: None,
};

fn usable(bytes: u64) -> u64 {
    Layout::internal(bytes).expect("large enough").usable_sectors
}

fn resize(resize_params: ResizeParams) -> AdminCommand {
    AdminCommand::Resize { volume: 0, resize_params }
}

impl Pair {
    fn disk_is(&mut self, n: usize, bytes: u64) {
        self.handle(n, Event::DiskMeasured { volume: 0, sizes: DiskSizes::of_one(bytes) });
    }

    fn sizes(&self) -> [u64; 2] {
        [0, 1].map(|n| self.nodes[n].engine.status().devices[0].size_sectors)
    }

    /// Returns the number of sectors that resync requests have covered.
    fn synced(&self) -> u64 {
        let requested = self.sent.iter().filter_map(|(_, packet)| match packet {
            Packet::RsDataRequest(request) => Some(u64::from(request.blksize) / 512),
            _ => None,
        });
        requested.sum()
    }
}

#[test]
fn a_disk_that_has_grown_while_attached_keeps_the_size_that_its_handshake_has_offered() {
    let mut pair = Pair::in_sync(1);
    let before = pair.sizes();
    for n in 0..2 {
        assert_eq!(pair.run_command(n, AdminCommand::Disconnect { force: true }), 0);
        pair.disk_is(n, LARGE);
    }
    // This moves the metadata of node 0, which then offers more than node 1.
    assert_eq!(pair.run_command(0, resize(PLAIN)), 0);
    for n in 0..2 {
        pair.connect(n, Default::default());
    }
    pair.until((C::Connected, D::UpToDate, D::UpToDate));
    pair.settle_all();
    assert_eq!(pair.sizes(), before);
    assert_eq!(pair.run_command(0, resize(PLAIN)), 0);
    pair.until_holds(|pair| pair.sizes() == [usable(LARGE); 2]);
}

#[test]
fn both_grow_and_only_what_is_new_is_synced() {
    for seed in 0..20 {
        for (initiator, clean) in [(0, false), (1, false), (0, true)] {
            let mut pair = Pair::in_sync(seed);
            pair.disk_is(0, LARGE);
            pair.disk_is(1, LARGE);
            pair.sent.clear();
            pair.written.clear();
            pair.resized.clear();
            pair.log.clear();
            assert_eq!(pair.run_command(initiator, resize(ResizeParams { assume_clean: clean, ..PLAIN })), 0);
            if clean {
                pair.until_logged("suppressed with --assume-clean");
            } else {
                pair.until_logged("Began resync as SyncTarget");
            }
            pair.until_holds(|pair| pair.resized.len() == 2);
            pair.until(IN_SYNC);
            assert_eq!(pair.sizes(), [usable(LARGE); 2], "seed {seed}");
            let mut reported = pair.resized.clone();
            reported.sort_unstable();
            assert_eq!(reported, [(0, usable(LARGE)), (1, usable(LARGE))]);
            let new = if clean { 0 } else { usable(LARGE) - usable(SMALL) };
            assert_eq!(pair.synced(), new, "seed {seed}, by node {initiator}");
            let sources = pair.sent.iter().filter(|(_, p)| matches!(p, Packet::RsDataReply(_)));
            assert!(sources.clone().all(|(n, _)| *n == 0), "the primary's is the copy that counts");
        }
    }
}

/// A resize moves internal metadata, which must be safe after a crash at any point of the move.
#[test]
fn moving_metadata_is_marked_for_a_full_sync() {
    let mut pair = Pair::in_sync(1);
    pair.disk_is(0, LARGE);
    pair.disk_is(1, LARGE);
    pair.written.clear();
    assert_eq!(pair.run_command(0, resize(PLAIN)), 0);
    let layout = Layout::internal(LARGE).expect("large enough");
    let moved = pair.written.iter().find(|(n, steps)| *n == 0 && steps.contains(&MetaStep::Move(layout)));
    let (_, steps) = moved.expect("the meta-data moved");
    let blocks = steps.iter().map(|step| match step {
        MetaStep::Flush => "flush",
        MetaStep::Move(_) => "move",
        MetaStep::Write(blocks) => match &blocks[0] {
            MetaBlock::SuperBlock(block) if !block.extension.is_erased_on_move => "leaving",
            MetaBlock::ErasedSuperBlock { offset_bytes } => {
                assert_eq!(*offset_bytes, SMALL - 4096);
                "erase"
            }
            MetaBlock::SuperBlock(block) if block.flags.has(MetaFlags::FULL_SYNC) => "uncertain",
            MetaBlock::SuperBlock(block) => {
                // The device grows only when the peer has reported a larger disk too.
                assert_eq!(block.la_size_sectors, usable(SMALL));
                assert_eq!(block.md_size_sectors, layout.md_size_sectors);
                "certain"
            }
            MetaBlock::ActivityLog(_) => "log",
            MetaBlock::BitmapPage { .. } => "bitmap",
        },
    });
    let order: Vec<&str> = blocks.collect();
    let expected = "flush leaving flush move uncertain flush erase log bitmap flush certain flush";
    assert_eq!(order.join(" "), expected);
    pair.until_holds(|pair| pair.moved.len() == 2);
    assert_eq!(pair.moved, [(0, LARGE), (1, LARGE)], "both nodes record the new position");
}

#[test]
fn the_smaller_disk_decides() {
    let mut pair = Pair::in_sync(2);
    pair.disk_is(0, LARGE);
    assert_eq!(pair.run_command(0, resize(PLAIN)), 0);
    for _ in 0..500 {
        pair.step(0);
        pair.step(1);
    }
    assert_eq!(pair.sizes(), [usable(SMALL); 2]);
    // The metadata has moved anyway. Once the other disk has grown, the device grows on both nodes.
    pair.disk_is(1, LARGE);
    assert_eq!(pair.run_command(1, resize(PLAIN)), 0);
    pair.until_holds(|pair| pair.sizes() == [usable(LARGE); 2]);
    pair.until(IN_SYNC);
}

#[test]
fn the_outcome_waits_for_the_peer_and_explains_an_unchanged_size() {
    let outcome = || AdminCommand::ResizeOutcome { volume: 0, former_sectors: usable(SMALL) };
    let mut pair = Pair::in_sync(2);
    for (grown, size, warning) in [(0, SMALL, Some("the peer's disk has no room")), (1, LARGE, None)] {
        pair.disk_is(grown, LARGE);
        assert_eq!(pair.run_command(0, resize(PLAIN)), 0);
        assert_eq!(pair.run_command(0, outcome()), drbd_api::code::IN_TRANSIENT_STATE);
        let is_settled = (0..1000).any(|_| {
            (0..2).for_each(|n| pair.step(n));
            pair.run_command(0, outcome()) == 0
        });
        assert!(is_settled);
        assert_eq!(pair.sizes(), [usable(size); 2]);
        let warnings = pair.replies.values().next_back().expect("a reply").as_ref().expect("settled");
        assert_eq!(
            warnings.first().map(|text| warning.is_some_and(|part| text.contains(part))),
            warning.map(|_| true)
        );
    }
}

#[test]
fn an_explicit_size_applies_to_both_nodes() {
    for initiator in 0..2 {
        let mut pair = Pair::in_sync(3);
        assert_eq!(pair.run_command(initiator, resize(ResizeParams { size_sectors: 8000, ..PLAIN })), 0);
        pair.until_holds(|pair| pair.sizes() == [8000, 8000]);
        assert_eq!(pair.run_command(1 - initiator, resize(PLAIN)), 0);
        pair.until_holds(|pair| pair.sizes() == [usable(SMALL); 2]);
        pair.until(IN_SYNC);
    }
}

#[test]
fn upstreams_refusals() {
    let mut pair = Pair::without_disk_faults(4);
    pair.until((C::Connected, D::Inconsistent, D::Inconsistent));
    assert_eq!(pair.run_command(0, resize(PLAIN)), 131, "both are secondary");
    pair.command(0, AdminCommand::Primary { volume: 0, force: true });
    pair.until_logged("Began resync");
    assert_eq!(pair.run_command(0, resize(PLAIN)), 130, "they sync");
    pair.until(IN_SYNC);
    let al = |stripes, blocks: u32| ResizeParams {
        al_stripes: Some(stripes),
        al_stripe_size_kib: Some(4 * blocks),
        ..PLAIN
    };
    assert_eq!(pair.run_command(0, resize(al(1, 7))), 168);
    assert_eq!(pair.run_command(0, resize(al(1 << 11, (1 << 11) + 1))), 167);
    // A larger activity log would take space from the data and shrink the device.
    assert_eq!(pair.run_command(0, resize(al(4, 64))), 170);
    assert_eq!(pair.run_command(0, resize(ResizeParams { size_sectors: 16_000, ..al(4, 64) })), 0);
    pair.until_holds(|pair| pair.sizes() == [16_000, 16_000]);
    pair.until(IN_SYNC);
    pair.command(1, AdminCommand::Disconnect { force: false });
    pair.until_holds(|pair| pair.state(0).0 < C::Connected);
    assert_eq!(pair.run_command(0, resize(ResizeParams { size_sectors: 16_000, ..al(1, 8) })), 166);
    pair.command(0, AdminCommand::Detach { volume: 0 });
}

#[test]
fn application_io_continues_during_a_resize() {
    for seed in 0..40 {
        let mut pair = Pair::in_sync(seed);
        for round in 0..6 {
            for _ in 0..5 {
                pair.submit_random_io();
            }
            let size_sectors = if round % 2 == 0 { 17_000 } else { 0 };
            let initiator = (seed as usize + round) % 2;
            let number = pair.run_command(initiator, resize(ResizeParams { size_sectors, ..PLAIN }));
            assert!(number == 0 || number == 130, "{number}");
            pair.until_holds(|pair| pair.sizes()[0] == pair.sizes()[1]);
        }
        pair.until(IN_SYNC);
        pair.until_holds(|pair| pair.nodes.iter().all(|node| node.engine.leftovers().is_none()));
    }
}

/// Returns a pair whose diskless Primary has begun three overlapping writes, and then an attach. The peer has
/// shrunk to 8000 sectors, and its new size is in flight ahead of its reply to the attach.
fn attaching_while_the_peer_shrinks() -> Pair {
    let mut pair = Pair::in_sync(1);
    settle(&mut pair);
    let uuids = pair.nodes[0].engine.status().devices[0].uuids;
    assert_eq!(pair.run_command(0, AdminCommand::Detach { volume: 0 }), 0);
    settle(&mut pair);
    let ticket = CommandId(pair.number());
    pair.handle(1, Event::Admin { ticket, command: resize(ResizeParams { size_sectors: 8000, ..PLAIN }) });
    while !pair.replies.contains_key(&ticket) {
        pair.step(1);
    }
    for _ in 0..3 {
        submit(&mut pair, IoRequest::Write { range: SectorRange::new(8, 8), fua: false });
    }
    pair.attach_disk(0, used_disk(uuids, usable(SMALL)));
    pair.sent.clear();
    pair
}

/// Returns an UpToDate disk that was last part of a device of `sectors` sectors.
fn used_disk(uuids: [u64; 4], sectors: u64) -> Box<FoundDisk> {
    let mut disk = fresh_disk(SMALL);
    disk.bitmap = Bitmap::of_device(sectors);
    disk.superblock.la_size_sectors = sectors;
    disk.superblock.uuids = uuids;
    disk.superblock.flags = MetaFlags::CONSISTENT.with(MetaFlags::WAS_UP_TO_DATE);
    disk
}

fn submit(pair: &mut Pair, op: IoRequest) {
    let request = IoRequestId(pair.number());
    let payload = matches!(op, IoRequest::Write { .. }).then(|| Payload(Payload::FROM_DRIVER | request.0));
    pair.handle(0, Event::Submit { volume: 0, request, op, payload });
}

/// The peer no longer marks such a write, so only the local disk's activity log could record that it lacks it.
#[test]
fn a_shrink_lets_no_write_bypass_a_disk_that_is_being_attached() {
    let mut pair = attaching_while_the_peer_shrinks();
    let has_sent_write = |pair: &Pair| pair.sent.iter().any(|(_, packet)| matches!(packet, Packet::Data(_)));
    pair.until_holds(has_sent_write);
    assert!(pair.state(0).1 > D::Negotiating, "the write has left in the state {:?}", pair.state(0));
    pair.until_holds(|pair| pair.completed.len() == 3);
    assert!(pair.completed.iter().all(|(_, is_ok)| *is_ok));
}

/// The reply to the read follows the peer's new size on the data socket, so it waits for the shrink.
#[test]
fn a_shrink_does_not_wait_for_a_read_from_the_peer() {
    let mut pair = Pair::in_sync(1);
    let options = DiskOptions { read_balancing: 1, ..DiskOptions::default() };
    assert_eq!(pair.run_command(0, AdminCommand::DiskOptions { volume: 0, options }), 0);
    settle(&mut pair);
    pair.command(1, resize(ResizeParams { size_sectors: 8000, ..PLAIN }));
    (0..50).for_each(|_| pair.step(1));
    submit(&mut pair, IoRequest::Read(SectorRange::new(8, 8)));
    pair.until_holds(|pair| pair.completed.len() == 1 && pair.sizes() == [8000, 8000]);
    assert!(!pair.log.iter().any(|line| line.contains("Connection closed")), "{:#?}", pair.log);
}

#[test]
fn a_waiting_write_fails_if_a_shrink_has_removed_its_range() {
    let mut pair = Pair::in_sync(1);
    settle(&mut pair);
    pair.hung = Some(1);
    for _ in 0..2 {
        submit(&mut pair, IoRequest::Write { range: SectorRange::new(9000, 8), fua: false });
    }
    settle(&mut pair);
    assert_eq!(pair.run_command(0, resize(ResizeParams { size_sectors: 8000, ..PLAIN })), 0);
    pair.hung = None;
    pair.until_holds(|pair| pair.completed.len() == 2 && pair.sizes() == [8000, 8000]);
    pair.completed.sort();
    assert_eq!(pair.completed.iter().map(|(_, is_ok)| *is_ok).collect::<Vec<_>>(), [true, false]);
    assert_eq!(pair.state(0), IN_SYNC);
}

/// The target has every write, and maybe some that have failed on the source's disk.
#[test]
fn a_growing_target_stays_up_to_date_if_the_sources_disk_fails_before_the_resync() {
    let mut pair = Pair::in_sync(1);
    (0..2).for_each(|n| pair.disk_is(n, LARGE));
    pair.command(0, resize(PLAIN));
    pair.until_holds(|pair| pair.state(1).0 == C::WFSyncUUID);
    pair.command(0, AdminCommand::ForceDetach { volume: 0 });
    settle(&mut pair);
    assert_eq!(pair.state(0), (C::Connected, D::Diskless, D::UpToDate));
    assert_eq!(pair.state(1), (C::Connected, D::UpToDate, D::Diskless));
}

#[test]
fn a_device_has_the_larger_blocks_of_the_two_disks() {
    let mut pair = Pair::in_sync(4);
    let blocks = |pair: &Pair| [0, 1].map(|n| pair.nodes[n].engine.status().devices[0].block_bytes);
    assert_eq!(blocks(&pair), [512, 512]);
    assert_eq!(pair.run_command(1, AdminCommand::Detach { volume: 0 }), 0);
    let mut disk = fresh_disk(SMALL);
    disk.logical_block_bytes = 4096;
    pair.attach_disk(1, disk);
    pair.until(IN_SYNC);
    assert_eq!(blocks(&pair), [4096, 4096]);
}

#[test]
fn a_primary_warns_of_a_disk_with_larger_blocks() {
    for replaced in [0, 1] {
        let mut pair = Pair::in_sync(4);
        assert_eq!(pair.run_command(replaced, AdminCommand::Detach { volume: 0 }), 0);
        let mut disk = fresh_disk(SMALL);
        disk.logical_block_bytes = 4096;
        pair.attach_disk(replaced, disk);
        pair.until(IN_SYNC);
        let warnings = pair.log.iter().filter(|line| line.contains("its logical block size (512 -> 4096)"));
        assert_eq!(warnings.count(), 1, "{:#?}", pair.log);
    }
}
