//! Tests of the commands that discard data: they act on every volume, and never on the only good copy.

use std::net::SocketAddr;

use drbd_api::admin::{ConnectParams, DiskOptions, NetOptions, ReplicationProtocol, ResizeParams};
use drbd_api::code;
use drbd_engine::event::{AdminCommand, Event, IoRequest};
use drbd_format::meta::MetaFlags;
use drbd_format::names::{ConnectionState as C, DiskState as D};
use drbd_format::wire::{Packet, StateWord};
use units::SectorRange;

use crate::two_nodes::bad_sectors::last_superblock;
use crate::two_nodes::fresh_disk::fresh_disk;
use crate::two_nodes::pair::{DISK_BYTES, Pair, net_options};

const VOLUMES: u16 = 3;

fn all_are(pair: &Pair, connection: C, disk: D) -> bool {
    let mut devices = pair.nodes.iter().flat_map(|node| node.engine.status().devices);
    devices.all(|device| (device.connection, device.disk) == (connection, disk))
}

impl Pair {
    pub fn connect(&mut self, n: usize, connect_params: ConnectParams) -> i32 {
        self.connect_with(n, net_options(), connect_params)
    }

    fn connect_with(&mut self, n: usize, options: NetOptions, connect_params: ConnectParams) -> i32 {
        let address = |n: usize| SocketAddr::from(([127, 0, 0, 1], n as u16 + 1));
        self.run_command(
            n,
            AdminCommand::Connect { local: address(n), peer: address(1 - n), options, connect_params },
        )
    }
}

/// Returns a StandAlone pair in which both nodes are Primary of all volumes.
fn split_brain(seed: u64) -> Pair {
    let mut pair = Pair::of(seed, VOLUMES, &net_options());
    pair.is_reliable = true;
    pair.until_holds(|pair| all_are(pair, C::Connected, D::Inconsistent));
    for volume in 0..VOLUMES {
        assert_eq!(pair.run_command(0, AdminCommand::NewCurrentUuid { volume, clear_bitmap: true }), 0);
    }
    pair.until_holds(|pair| all_are(pair, C::Connected, D::UpToDate));
    for n in 0..2 {
        assert_eq!(pair.run_command(n, AdminCommand::Disconnect { force: true }), 0);
        for volume in 0..VOLUMES {
            assert_eq!(pair.run_command(n, AdminCommand::Primary { volume, force: false }), 0);
        }
    }
    pair
}

fn current_uuids(pair: &Pair, n: usize) -> Vec<u64> {
    pair.nodes[n].engine.status().devices.iter().map(|device| device.uuids[0] & !1).collect()
}

#[test]
fn discard_my_data_resolves_every_volume() {
    let discard = ConnectParams { discard_my_data: true, tentative: false };
    for seed in 0..5 {
        let mut pair = split_brain(seed);
        let survivor = current_uuids(&pair, 0);
        for volume in 0..VOLUMES {
            assert_eq!(pair.connect(1, discard), code::DISCARD_IMPOSSIBLE);
            assert_eq!(pair.run_command(1, AdminCommand::Secondary { volume }), 0);
        }
        assert_eq!(pair.connect(1, discard), 0);
        assert_eq!(pair.connect(0, ConnectParams::default()), 0);
        pair.until_holds(|pair| all_are(pair, C::Connected, D::UpToDate));
        assert_eq!(current_uuids(&pair, 1), survivor);
    }
}

#[test]
fn discard_my_data_overrules_a_policy() {
    const DISCARD_LEAST_CHANGES: u32 = 4;
    let options = NetOptions { after_sb_0pri: DISCARD_LEAST_CHANGES, ..net_options() };
    // The policy breaks the tie the same way in both runs, so it contradicts one of the choices.
    for victim in 0..2 {
        let mut pair = split_brain(1);
        for (n, volume) in (0..2).flat_map(|n| (0..VOLUMES).map(move |volume| (n, volume))) {
            assert_eq!(pair.run_command(n, AdminCommand::Secondary { volume }), 0);
        }
        let survivor = current_uuids(&pair, 1 - victim);
        for n in 0..2 {
            let params = ConnectParams { discard_my_data: n == victim, tentative: false };
            assert_eq!(pair.connect_with(n, options.clone(), params), 0);
        }
        pair.until_holds(|pair| all_are(pair, C::Connected, D::UpToDate));
        assert_eq!(current_uuids(&pair, victim), survivor);
    }
}

#[test]
fn the_disk_of_another_mirror_is_not_taken_for_a_split_brain() {
    for history in [[0, 0], [0x1_0000_0000_0004, 4]] {
        let mut pair = Pair::in_sync(1);
        for (n, current) in [(0, 0x1111_0000), (1, 0x2222_0000)] {
            assert_eq!(pair.run_command(n, AdminCommand::Disconnect { force: true }), 0);
            assert_eq!(pair.run_command(n, AdminCommand::Secondary { volume: 0 }), 0);
            assert_eq!(pair.run_command(n, AdminCommand::DetachForDown { volume: 0 }), 0);
            pair.attach_generation(n, [current, 0, history[0], history[1]]);
            pair.until_holds(|pair| pair.state(n).1 >= D::Consistent);
        }
        pair.connect(1, ConnectParams { discard_my_data: true, tentative: false });
        pair.connect(0, ConnectParams::default());
        pair.until_logged("Unrelated data");
        assert_eq!(current_uuids(&pair, 1), [0x2222_0000]);
    }
}

#[test]
fn a_dry_run_covers_the_volumes_after_a_diskless_one() {
    let mut pair = split_brain(1);
    for volume in 0..VOLUMES {
        assert_eq!(pair.run_command(1, AdminCommand::Secondary { volume }), 0);
    }
    assert_eq!(pair.run_command(1, AdminCommand::Detach { volume: 0 }), 0);
    pair.connect(1, ConnectParams { discard_my_data: true, tentative: true });
    pair.connect(0, ConnectParams::default());
    pair.until_logged("dry-run connect: Would become SyncTarget");
}

/// Returns a connected pair of Secondaries in which a write has failed on node 1, so that only node 0 is UpToDate.
fn with_one_good_disk() -> Pair {
    let mut pair = Pair::in_sync(1);
    let options = DiskOptions { on_io_error: 0, ..DiskOptions::default() };
    assert_eq!(pair.run_command(1, AdminCommand::DiskOptions { volume: 0, options }), 0);
    pair.settle_all();
    pair.fail_next_write(1);
    pair.until_holds(|pair| pair.state(0) == (C::Connected, D::UpToDate, D::Inconsistent));
    assert_eq!(pair.run_command(0, AdminCommand::Secondary { volume: 0 }), 0);
    pair
}

#[test]
fn an_inconsistent_disk_never_overwrites_the_only_good_one() {
    let mut pair = with_one_good_disk();
    assert_eq!(pair.run_command(0, AdminCommand::Invalidate { volume: 0 }), code::NO_UP_TO_DATE_DISK);
    assert_eq!(pair.run_command(1, AdminCommand::InvalidateRemote { volume: 0 }), code::NO_UP_TO_DATE_DISK);
    // A peer of another implementation asks without checking.
    let packet =
        Packet::StateChgReq { mask: StateWord(31 << 4), val: StateWord(u32::from(C::StartingSyncS.0) << 4) };
    let socket = pair.nodes[0].data.expect("connected");
    pair.handle(0, Event::Received { socket, volume: 0, packet, payload: None });
    assert_eq!(pair.sent.last(), Some(&(0, Packet::StateChgReply(code::NO_UP_TO_DATE_DISK))));
    pair.settle_all();
    assert_eq!(pair.state(0), (C::Connected, D::UpToDate, D::Inconsistent));
    assert_eq!(pair.run_command(1, AdminCommand::Invalidate { volume: 0 }), 0);
    pair.until((C::Connected, D::UpToDate, D::UpToDate));
}

#[test]
fn the_only_good_disk_is_not_invalidated_after_a_disconnect() {
    let mut pair = with_one_good_disk();
    assert_eq!(pair.run_command(0, AdminCommand::Disconnect { force: false }), 0);
    assert_eq!(pair.run_command(0, AdminCommand::Invalidate { volume: 0 }), code::NO_UP_TO_DATE_DISK);
    assert_eq!(pair.state(0), (C::StandAlone, D::UpToDate, D::Inconsistent));
}

#[test]
fn a_disk_is_not_invalidated_if_its_peer_was_last_seen_diskless() {
    let mut pair = Pair::in_sync(1);
    assert_eq!(pair.run_command(1, AdminCommand::Detach { volume: 0 }), 0);
    pair.submit(0, IoRequest::Write { range: SectorRange::new(0, 8), fua: false });
    pair.settle_all();
    assert_eq!(pair.run_command(0, AdminCommand::Secondary { volume: 0 }), 0);
    assert_eq!(pair.run_command(0, AdminCommand::Disconnect { force: false }), 0);
    assert_eq!(pair.run_command(0, AdminCommand::Invalidate { volume: 0 }), code::NO_UP_TO_DATE_DISK);
    assert!(last_superblock(&pair, 0).extension.is_peer_stale);
}

#[test]
fn a_disk_is_not_invalidated_if_its_peer_is_outdated() {
    let mut pair = Pair::in_sync(1);
    assert_eq!(pair.run_command(1, AdminCommand::Disconnect { force: true }), 0);
    assert_eq!(pair.run_command(1, AdminCommand::Detach { volume: 0 }), 0);
    let mut disk = fresh_disk(DISK_BYTES);
    disk.superblock.uuids = [0x77aa_0000, 0x66aa_0000, 0, 0];
    disk.superblock.flags =
        MetaFlags::CONSISTENT.with(MetaFlags::WAS_UP_TO_DATE).with(MetaFlags::PEER_OUT_DATED);
    pair.attach_disk(1, disk);
    assert_eq!(pair.state(1), (C::StandAlone, D::UpToDate, D::Outdated));
    assert_eq!(pair.run_command(1, AdminCommand::Invalidate { volume: 0 }), code::NO_UP_TO_DATE_DISK);
}

#[test]
fn the_only_good_disk_is_not_invalidated_after_a_restart() {
    let mut pair = with_one_good_disk();
    assert_eq!(pair.run_command(0, AdminCommand::Disconnect { force: false }), 0);
    assert_eq!(pair.run_command(0, AdminCommand::Detach { volume: 0 }), 0);
    let mut disk = fresh_disk(DISK_BYTES);
    disk.superblock = last_superblock(&pair, 0);
    let mut restarted = Pair::in_sync(2);
    assert_eq!(restarted.run_command(1, AdminCommand::Disconnect { force: true }), 0);
    assert_eq!(restarted.run_command(1, AdminCommand::Detach { volume: 0 }), 0);
    restarted.attach_disk(1, disk);
    assert_eq!(restarted.state(1), (C::StandAlone, D::UpToDate, D::Outdated));
    assert_eq!(restarted.run_command(1, AdminCommand::Invalidate { volume: 0 }), code::NO_UP_TO_DATE_DISK);
}

#[test]
fn a_disk_may_be_invalidated_once_its_peer_is_whole_again() {
    let mut pair = with_one_good_disk();
    assert_eq!(pair.run_command(1, AdminCommand::Invalidate { volume: 0 }), 0);
    pair.until((C::Connected, D::UpToDate, D::UpToDate));
    assert_eq!(pair.run_command(0, AdminCommand::Disconnect { force: false }), 0);
    assert_eq!(pair.run_command(0, AdminCommand::Invalidate { volume: 0 }), 0);
}

#[test]
fn a_stale_disk_is_not_attached_while_the_newer_one_is_detached() {
    let mut pair = Pair::in_sync(1);
    let uuids = |pair: &Pair, n: usize| pair.nodes[n].engine.status().devices[0].uuids;
    let stale = uuids(&pair, 1);
    assert_eq!(pair.run_command(1, AdminCommand::Detach { volume: 0 }), 0);
    pair.settle_all();
    assert_eq!(pair.run_command(0, AdminCommand::Secondary { volume: 0 }), 0);
    let newer = uuids(&pair, 0);
    assert_eq!(pair.run_command(0, AdminCommand::Detach { volume: 0 }), 0);
    pair.settle_all();
    pair.attach_generation(1, stale);
    let reply = pair.replies.values().next_back().expect("a reply");
    assert_eq!(reply.as_ref().map_err(|refusal| refusal.code), Err(code::DATA_NOT_CURRENT));
    pair.attach_generation(0, newer);
    pair.until_holds(|pair| pair.state(1).2 == D::UpToDate);
    pair.attach_generation(1, stale);
    pair.until((C::Connected, D::UpToDate, D::UpToDate));
}

#[test]
fn a_split_brain_at_an_attach_is_no_disk_failure() {
    let mut pair = Pair::in_sync(1);
    let common = pair.nodes[1].engine.status().devices[0].uuids[0];
    assert_eq!(pair.run_command(1, AdminCommand::Detach { volume: 0 }), 0);
    pair.settle_all();
    pair.attach_generation(1, [0x77aa_0000, common, 0, 0]);
    let outcome = |pair: &mut Pair| pair.run_command(1, AdminCommand::AttachOutcome { volume: 0 });
    assert_eq!(outcome(&mut pair), code::IN_TRANSIENT_STATE);
    pair.until_holds(|pair| pair.state(1).1 == D::Diskless);
    assert_eq!(outcome(&mut pair), code::STATE_NOT_ALLOWED);
    let is_logged = |text: &str| pair.log.iter().any(|line| line.contains(text));
    assert!(is_logged("Split-Brain detected") && !is_logged("local IO failed"), "{:#?}", pair.log);
}

#[test]
fn a_diskless_peer_is_neither_synced_nor_declared_equal() {
    let mut pair = Pair::without_disk_faults(1);
    pair.until((C::Connected, D::Inconsistent, D::Inconsistent));
    assert_eq!(pair.run_command(1, AdminCommand::Detach { volume: 0 }), 0);
    pair.until_holds(|pair| pair.state(0).2 == D::Diskless);
    assert_eq!(pair.run_command(0, AdminCommand::Invalidate { volume: 0 }), code::NO_REMOTE_DISK);
    assert_eq!(pair.run_command(0, AdminCommand::InvalidateRemote { volume: 0 }), code::NO_REMOTE_DISK);
    let skip = AdminCommand::NewCurrentUuid { volume: 0, clear_bitmap: true };
    assert_eq!(pair.run_command(0, skip), code::CONNECTED);
    assert_eq!(pair.state(0), (C::Connected, D::Inconsistent, D::Diskless));
}

#[test]
fn a_size_beyond_the_disk_is_refused() {
    let mut pair = Pair::in_sync(1);
    let size_sectors = fresh_disk(DISK_BYTES).layout.usable_sectors + 8;
    let resize_params = ResizeParams { size_sectors, ..ResizeParams::default() };
    assert_eq!(pair.run_command(0, AdminCommand::Resize { volume: 0, resize_params }), code::DISK_TOO_SMALL);
}

/// The peer has confirmed the receipt, but its error arrives while the Primary's own disk is still writing.
#[test]
fn protocol_b_fails_a_write_that_is_known_to_have_missed_the_only_good_disk() {
    let mut pair = Pair::of(1, 1, &NetOptions { protocol: ReplicationProtocol::B, ..net_options() });
    pair.is_reliable = true;
    pair.until((C::Connected, D::Inconsistent, D::Inconsistent));
    for command in [
        AdminCommand::NewCurrentUuid { volume: 0, clear_bitmap: true },
        AdminCommand::Primary { volume: 0, force: false },
        AdminCommand::PauseSync { volume: 0, paused: true },
        AdminCommand::Invalidate { volume: 0 },
    ] {
        assert_eq!(pair.run_command(0, command), 0);
        pair.settle_all();
    }
    assert_eq!(pair.state(0), (C::PausedSyncT, D::Inconsistent, D::UpToDate));
    // This activates the extent, for which the next write would otherwise wait on the hung disk.
    pair.submit(0, IoRequest::Write { range: SectorRange::new(0, 8), fua: false });
    pair.settle_all();
    pair.hung = Some(0);
    pair.fail_next_write(1);
    pair.until_holds(|pair| pair.state(0).2 < D::Inconsistent || pair.state(0).0 < C::Connected);
    pair.hung = None;
    pair.until_holds(|pair| pair.completed.len() == 2);
    assert_eq!([pair.completed[0].1, pair.completed[1].1], [true, false]);
}
