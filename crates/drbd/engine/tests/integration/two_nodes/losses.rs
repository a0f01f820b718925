//! Tests of races between state changes and the loss of a disk or the peer.

use drbd_api::admin::{DiskOptions, NetOptions, ResourceOptions};
use drbd_engine::event::{Action, AdminCommand, CommandId, Event, IoRequest, IoRequestId, Payload};
use drbd_format::meta::MetaFlags;
use drbd_format::names::{ConnectionState as C, DiskState as D, Role};
use drbd_format::wire::{BlockAck, Packet, StateWord};
use units::SectorRange;

use crate::two_nodes::pair::{Pair, PendingEvent};
use crate::two_nodes::timeouts::{settle, write};

/// The source's disk fails while the target is still preparing, so no UpToDate data is left.
#[test]
fn a_target_is_not_current_when_its_source_has_just_lost_its_disk() {
    for disk in [D::Outdated, D::Consistent] {
        let mut pair = Pair::in_sync(1);
        pair.run_command(0, AdminCommand::Detach { volume: 0 });
        pair.until_holds(|pair| pair.state(0).1 == D::Diskless);
        let word = StateWord::new(Role::Secondary, Role::Primary, C::WFBitMapT, disk, D::UpToDate);
        let socket = pair.nodes[0].data.expect("the nodes are connected");
        let packet = Packet::State(word);
        pair.handle(0, Event::Received { socket, volume: 0, packet, payload: None });
        assert_eq!(pair.state(0), (C::Connected, D::Diskless, D::Inconsistent), "the peer's was {disk}");
    }
}

/// The source still considers a target UpToDate that is preparing a full resync. When the source's disk
/// fails, the target must report that its data is stale.
#[test]
fn a_source_learns_that_its_target_is_stale_when_its_own_disk_fails() {
    let mut pair = Pair::in_sync(1);
    pair.command(0, AdminCommand::InvalidateRemote { volume: 0 });
    pair.until_holds(|pair| pair.state(1).0 == C::StartingSyncT);
    assert_eq!(pair.state(0), (C::Connected, D::UpToDate, D::UpToDate));
    pair.fail_disk(0);
    pair.until_holds(|pair| pair.state(0) == (C::Connected, D::Diskless, D::Inconsistent));
}

/// A target that prepares a full resync must refuse its source's detach, because no disk would then hold the
/// Primary's data.
#[test]
fn a_target_that_prepares_does_not_agree_to_its_sources_detaching() {
    let mut pair = Pair::in_sync(1);
    pair.command(0, AdminCommand::InvalidateRemote { volume: 0 });
    pair.until_holds(|pair| pair.state(1).0 == C::StartingSyncT);
    let disk_of = |disk| StateWord::new(Role::Unknown, Role::Unknown, C::StandAlone, disk, D::Diskless);
    let packet = Packet::StateChgReq { mask: disk_of(D(15)), val: disk_of(D::Failed) };
    let socket = pair.nodes[1].data.expect("the nodes are connected");
    pair.handle(1, Event::Received { socket, volume: 0, packet, payload: None });
    assert_eq!(pair.sent.last(), Some(&(1, Packet::StateChgReply(-2))));
}

/// Losing the last UpToDate disk must not block a demotion. Upstream is Secondary as soon as the command
/// arrives, and a Secondary waits neither for data nor for the peer.
#[test]
fn a_demotion_ends_though_the_last_data_are_lost_meanwhile() {
    let mut pair = Pair::in_sync(1);
    let options = ResourceOptions { on_no_data_accessible: 1, ..ResourceOptions::default() };
    pair.run_command(0, AdminCommand::ResourceOptions(options));
    pair.run_command(0, AdminCommand::Detach { volume: 0 });
    let op = IoRequest::Write { range: SectorRange::new(0, 8), fua: false };
    let payload = Some(Payload(Payload::FROM_DRIVER));
    pair.handle(0, Event::Submit { volume: 0, request: IoRequestId(1), op, payload });
    let mut actions = Vec::new();
    let now = pair.now();
    let command = AdminCommand::Secondary { volume: 0 };
    pair.nodes[0].engine.handle(now, Event::Admin { ticket: CommandId(1 << 40), command }, &mut actions);
    assert!(!actions.iter().any(|a| matches!(a, Action::Reply { .. })), "the write is under way");
    let socket = pair.nodes[0].data.expect("the nodes are connected");
    pair.nodes[0].engine.handle(now, Event::Closed { socket }, &mut actions);
    assert!(actions.iter().any(|a| matches!(a, Action::Complete { outcome: Err(_), .. })), "{actions:?}");
    assert!(actions.iter().any(|a| matches!(a, Action::Reply { outcome: Ok(_), .. })), "{actions:?}");
    assert_eq!(pair.nodes[0].engine.role(), Role::Secondary);
}

/// A source that has agreed to a disconnect no longer replicates, but acknowledgements still arrive.
#[test]
fn a_late_resync_acknowledgement_does_not_clear_the_bit_of_a_newer_write() {
    let mut pair = Pair::in_sync(1);
    pair.run_command(1, AdminCommand::Invalidate { volume: 0 });
    pair.until_holds(|pair| pair.state(1).0 == C::SyncTarget);
    pair.command(1, AdminCommand::Disconnect { force: false });
    while pair.state(0).0 != C::TearDown {
        pair.step(0);
    }
    let out_of_sync = |pair: &Pair| pair.nodes[0].engine.status().devices[0].counters.out_of_sync_kib;
    let before = out_of_sync(&pair);
    let socket = pair.nodes[0].meta.expect("the sockets are still open");
    let packet = Packet::RsWriteAck(BlockAck { sector: 0, block_id: u64::MAX, blksize: 4096, seq_num: 1 });
    pair.handle(0, Event::Received { socket, volume: 0, packet, payload: None });
    assert_eq!((pair.state(0).0, out_of_sync(&pair)), (C::TearDown, before));
}

/// A Primary that was suspended for fencing would take the acknowledged write for safe.
#[test]
fn a_node_flushes_the_writes_of_a_lost_connection_before_it_reconnects() {
    let mut pair = Pair::in_sync(1);
    settle(&mut pair);
    write(&mut pair, 0, 8);
    pair.until_holds(|pair| !pair.completed.is_empty());
    pair.hung = Some(1);
    pair.sent.clear();
    let socket = pair.nodes[1].data.expect("the nodes are connected");
    pair.handle(1, Event::Closed { socket });
    let offers = |pair: &Pair, node: usize| {
        pair.sent.iter().any(|(n, packet)| *n == node && matches!(packet, Packet::ConnectionFeatures(_)))
    };
    pair.until_holds(|pair| offers(pair, 0));
    settle(&mut pair);
    assert!(!offers(&pair, 1));
    pair.hung = None;
    pair.until((C::Connected, D::UpToDate, D::UpToDate));
}

/// Returns a diskless Primary that lost its peer while a flush waited for it. `policy` is the value of
/// `on-no-data-accessible`.
fn flush_without_data(policy: u32) -> Pair {
    let mut pair = Pair::in_sync(1);
    let options = ResourceOptions { on_no_data_accessible: policy, ..ResourceOptions::default() };
    pair.run_command(0, AdminCommand::ResourceOptions(options));
    pair.run_command(0, AdminCommand::Detach { volume: 0 });
    settle(&mut pair);
    write(&mut pair, 0, 8);
    pair.until_holds(|pair| !pair.completed.is_empty());
    pair.completed.clear();
    pair.handle(0, Event::Submit { volume: 0, request: IoRequestId(1), op: IoRequest::Flush, payload: None });
    let socket = pair.nodes[0].data.expect("the nodes are connected");
    pair.handle(0, Event::Closed { socket });
    pair
}

/// The peer may have lost its power, and with it the writes that it had acknowledged.
#[test]
fn a_flush_fails_when_no_up_to_date_disk_is_left() {
    let mut pair = flush_without_data(0);
    pair.handle(0, Event::Submit { volume: 0, request: IoRequestId(2), op: IoRequest::Flush, payload: None });
    assert_eq!(pair.completed, [(IoRequestId(1), false), (IoRequestId(2), false)]);
}

#[test]
fn a_flush_waits_while_io_is_suspended_for_lack_of_data() {
    let mut pair = flush_without_data(1);
    assert_eq!(pair.completed, []);
    pair.run_command(0, AdminCommand::FailSuspendedIo);
    assert_eq!(pair.completed, [(IoRequestId(1), false)]);
}

/// A peer that has agreed to a detach no longer replicates to this disk, so a read must come from the peer.
#[test]
fn application_io_waits_during_a_detach() {
    let mut pair = Pair::in_sync(1);
    pair.command(0, AdminCommand::Detach { volume: 0 });
    let op = IoRequest::Read(SectorRange::new(0, 8));
    let mut actions = Vec::new();
    let now = pair.now();
    let read = Event::Submit { volume: 0, request: IoRequestId(1), op, payload: None };
    pair.nodes[0].engine.handle(now, read, &mut actions);
    assert!(!actions.iter().any(|a| matches!(a, Action::Read { .. })), "{actions:?}");
    pair.until_holds(|pair| pair.sent.iter().any(|(n, p)| *n == 0 && matches!(p, Packet::DataRequest(_))));
    assert_eq!(pair.state(0).1, D::Diskless);
}

/// The write still waits for the activity log when the peer is lost. The nodes reconnect with equal UUIDs
/// before the peer is fenced, so the write must reach both.
#[test]
fn a_write_that_starts_while_suspended_for_fencing_reaches_the_peer() {
    for seed in 0..5 {
        let mut pair = Pair::in_sync(seed);
        let options = DiskOptions { fencing: 2, al_extents: 7, ..DiskOptions::default() };
        assert_eq!(pair.run_command(0, AdminCommand::DiskOptions { volume: 0, options }), 0);
        pair.until_holds(|pair| (0..2).all(|n| pair.nodes[n].due.is_empty()));
        let op = IoRequest::Write { range: SectorRange::new(8, 8), fua: false };
        let payload = Some(Payload(Payload::FROM_DRIVER));
        pair.handle(0, Event::Submit { volume: 0, request: IoRequestId(1), op, payload });
        pair.sent.clear();
        let socket = pair.nodes[0].data.expect("the nodes are connected");
        pair.close_socket(1, socket);
        pair.until_holds(|pair| pair.nodes[0].engine.status().devices[0].counters.application_pending == 0);
        assert_eq!(pair.state(0), (C::Connected, D::UpToDate, D::UpToDate));
        assert_eq!(pair.nodes[0].engine.status().devices[0].counters.out_of_sync_kib, 0, "{:#?}", pair.log);
        assert!(pair.sent.iter().any(|(n, packet)| *n == 0 && matches!(packet, Packet::Data(_))));
    }
}

/// A write on a diskless Primary waits for an overlapping one until a newly attached disk is Negotiating. The
/// peer would assume that the new disk gets the write too, so the write must wait until that is true.
#[test]
fn a_write_waits_for_a_new_disk_instead_of_bypassing_it() {
    let mut pair = Pair::in_sync(1);
    settle(&mut pair);
    let uuids = pair.nodes[0].engine.status().devices[0].uuids;
    assert_eq!(pair.run_command(0, AdminCommand::Detach { volume: 0 }), 0);
    settle(&mut pair);
    pair.hung = Some(1);
    write(&mut pair, 1, 8);
    write(&mut pair, 2201, 8);
    settle(&mut pair);
    pair.sent.clear();
    let mut disk = crate::two_nodes::fresh_disk::fresh_disk(9 << 20);
    let sectors = disk.layout.usable_sectors;
    disk.bitmap = drbd_format::bitmap::Bitmap::of_device(sectors);
    disk.superblock.la_size_sectors = sectors;
    disk.superblock.uuids = uuids;
    disk.superblock.flags = MetaFlags(MetaFlags::CONSISTENT.0 | MetaFlags::WAS_UP_TO_DATE.0);
    pair.attach_disk(0, disk);
    let has_sent = |pair: &Pair, by: usize, what: fn(&Packet) -> bool| {
        pair.sent.iter().any(|(n, packet)| *n == by && what(packet))
    };
    while !has_sent(&pair, 1, |packet| matches!(packet, Packet::WriteAck(_))) {
        let io = pair.nodes[1]
            .due
            .iter()
            .position(|due| matches!(due, PendingEvent::Io(_)))
            .expect("a write is under way");
        let Some(PendingEvent::Io(tag)) = pair.nodes[1].due.remove(io) else { unreachable!() };
        pair.handle(1, Event::IoDone { tag, outcome: Ok(()) });
    }
    let has_sent_write = |pair: &Pair| has_sent(pair, 0, |packet| matches!(packet, Packet::Data(_)));
    for _ in 0..1000 {
        pair.step(0);
    }
    assert_eq!((pair.state(0).1, has_sent_write(&pair)), (D::Negotiating, false));
    pair.hung = None;
    pair.until_holds(has_sent_write);
    assert!(pair.state(0).1 > D::Negotiating);
    pair.until((C::Connected, D::UpToDate, D::UpToDate));
}

/// Writes that the peer acknowledged may have been only in its disk's cache. If that disk is gone when the
/// nodes reconnect, they are out of sync.
#[test]
fn writes_that_went_with_the_peers_disk_are_out_of_sync() {
    for seed in 0..5 {
        let mut pair = Pair::in_sync(seed);
        let options = DiskOptions { fencing: 2, al_extents: 7, ..DiskOptions::default() };
        assert_eq!(pair.run_command(0, AdminCommand::DiskOptions { volume: 0, options }), 0);
        settle(&mut pair);
        write(&mut pair, 1, 8);
        pair.until_holds(|pair| pair.nodes[0].engine.status().devices[0].counters.application_pending == 0);
        pair.command(1, AdminCommand::ForceDetach { volume: 0 });
        pair.until_holds(|pair| pair.state(0) == (C::Connected, D::UpToDate, D::Diskless));
        assert_eq!(pair.nodes[0].engine.status().devices[0].counters.out_of_sync_kib, 4, "seed {seed}");
    }
}

/// An acknowledgement from an aborted resync arrives after the block was written again.
#[test]
fn a_late_ack_of_an_aborted_resync_clears_no_bit() {
    let mut pair = Pair::in_sync(1);
    pair.run_command(1, AdminCommand::Detach { volume: 0 });
    pair.until_holds(|pair| pair.state(0).2 == D::Diskless);
    let op = IoRequest::Write { range: SectorRange::new(0, 8), fua: false };
    let payload = Some(Payload(Payload::FROM_DRIVER));
    pair.handle(0, Event::Submit { volume: 0, request: IoRequestId(1), op, payload });
    let out_of_sync_kib = |pair: &Pair| pair.nodes[0].engine.status().devices[0].counters.out_of_sync_kib;
    pair.until_holds(|pair| out_of_sync_kib(pair) == 4);
    let socket = pair.nodes[0].meta.expect("the nodes are connected");
    let ack = BlockAck { sector: 0, block_id: u64::MAX, blksize: 4096, seq_num: 1 };
    let packet = Packet::RsWriteAck(ack);
    pair.handle(0, Event::Received { socket, volume: 0, packet, payload: None });
    assert_eq!(out_of_sync_kib(&pair), 4);
}

/// A diskless Primary depends on its peer's disk, so only a forced disconnect may separate them.
#[test]
fn a_diskless_primary_and_its_peer_refuse_to_disconnect() {
    const NO_UP_TO_DATE_DISK: i32 = -2;
    const FAILED_BY_PEER: i32 = -10;
    let mut pair = Pair::in_sync(1);
    pair.run_command(0, AdminCommand::Detach { volume: 0 });
    assert_eq!(pair.run_command(0, AdminCommand::Disconnect { force: false }), NO_UP_TO_DATE_DISK);
    assert_eq!(pair.run_command(1, AdminCommand::Disconnect { force: false }), FAILED_BY_PEER);
    assert_eq!(pair.state(0), (C::Connected, D::Diskless, D::UpToDate));
    assert_eq!(pair.run_command(1, AdminCommand::Disconnect { force: true }), 0);
}

/// Both nodes are Primary, and one is diskless. Its write waits for the other's metadata when the connection
/// is lost. Applied later, it would overwrite writes that the other node has completed since.
#[test]
fn a_lost_primarys_write_does_not_come_after_ours() {
    let mut pair = Pair::in_sync(1);
    settle(&mut pair);
    let net = NetOptions { allow_two_primaries: true, verify_alg: "crc32c".into(), ..NetOptions::default() };
    assert_eq!(pair.run_command(0, AdminCommand::NetOptions(net)), 0);
    settle(&mut pair);
    assert_eq!(pair.run_command(1, AdminCommand::Primary { volume: 0, force: false }), 0);
    assert_eq!(pair.run_command(0, AdminCommand::Detach { volume: 0 }), 0);
    settle(&mut pair);
    pair.hung = Some(1);
    write(&mut pair, 1, 8);
    settle(&mut pair);
    let written = |pair: &Pair| pair.nodes[1].engine.status().devices[0].counters.disk_written_kib;
    let before = written(&pair);
    assert_eq!(pair.run_command(1, AdminCommand::Disconnect { force: true }), 0);
    pair.hung = None;
    settle(&mut pair);
    assert_eq!((written(&pair), pair.nodes[1].engine.leftovers()), (before, None));
}
