//! Tests of the commands that control resyncs, and of the packets that they cause.

use drbd_engine::event::{Action, AdminCommand, CommandId, Event};
use drbd_format::names::{ConnectionState as C, DiskState as D};
use drbd_format::wire::Packet;

use crate::two_nodes::pair::Pair;

const NEW: (C, D, D) = (C::Connected, D::Inconsistent, D::Inconsistent);
const IN_SYNC: (C, D, D) = (C::Connected, D::UpToDate, D::UpToDate);

#[test]
fn invalidate_brings_everything_again_from_the_other_side() {
    for seed in 0..5 {
        for (initiator, remote, source) in [(0, false, 1), (1, false, 0), (0, true, 0), (1, true, 1)] {
            let mut pair = Pair::in_sync(seed);
            pair.log.clear();
            pair.sent.clear();
            let order = match remote {
                false => AdminCommand::Invalidate { volume: 0 },
                true => AdminCommand::InvalidateRemote { volume: 0 },
            };
            pair.command(initiator, order);
            pair.until_logged("Began resync as SyncTarget");
            pair.until(IN_SYNC);
            let bitmaps = pair.sent.iter().filter(|(_, p)| matches!(p, Packet::Bitmap(_)));
            assert_eq!(bitmaps.count(), 0, "both nodes set all bits, so no bitmap is sent");
            let replies = pair.sent.iter().filter(|(_, p)| matches!(p, Packet::RsDataReply(_)));
            assert!(replies.clone().count() > 1, "{:#?}", pair.log);
            assert!(replies.clone().all(|(n, _)| *n == source), "order to {initiator}, remote {remote}");
        }
    }
}

#[test]
fn a_paused_resync_sends_no_requests() {
    for seed in 0..5 {
        for initiator in 0..2 {
            let mut pair = Pair::without_disk_faults(seed);
            pair.until(NEW);
            pair.command(initiator, AdminCommand::PauseSync { volume: 0, paused: true });
            pair.command(0, AdminCommand::Primary { volume: 0, force: true });
            pair.until_logged("-> PausedSyncT )");
            for _ in 0..500 {
                pair.step(0);
                pair.step(1);
            }
            let requests = pair.sent.iter().filter(|(_, p)| matches!(p, Packet::RsDataRequest(_))).count();
            assert_eq!(requests, 0, "paused by node {initiator}, seed {seed}");
            assert_eq!((pair.state(0).0, pair.state(1).0), (C::PausedSyncS, C::PausedSyncT));
            pair.command(initiator, AdminCommand::PauseSync { volume: 0, paused: false });
            pair.until(IN_SYNC);
        }
    }
}

#[test]
fn a_resync_waits_for_its_resync_after_dependency() {
    for initiator in 0..2 {
        let mut pair = Pair::without_disk_faults(7);
        pair.until(NEW);
        pair.handle(initiator, Event::ResyncWaits { volume: 0, waits: true });
        pair.command(0, AdminCommand::Primary { volume: 0, force: true });
        pair.until_logged("-> PausedSyncT )");
        pair.until_holds(|pair| (0..2).all(|n| pair.nodes[n].due.is_empty()));
        let requests = pair.sent.iter().filter(|(_, p)| matches!(p, Packet::RsDataRequest(_))).count();
        assert_eq!(requests, 0, "node {initiator} waits");
        let flags = |n: usize| pair.nodes[n].engine.status().devices[0].flags;
        assert!(flags(initiator).resync_after && !flags(initiator).resync_paused_by_peer);
        assert!(!flags(1 - initiator).resync_after && flags(1 - initiator).resync_paused_by_peer);
        let resume = || AdminCommand::PauseSync { volume: 0, paused: false };
        assert_eq!(pair.run_command(initiator, resume()), 156, "a local resync-after dependency");
        assert_eq!(pair.run_command(1 - initiator, resume()), 157, "paused by the peer node");
        pair.handle(initiator, Event::ResyncWaits { volume: 0, waits: false });
        pair.until(IN_SYNC);
    }
}

#[test]
fn clear_bitmap_skips_the_initial_resync() {
    for seed in 0..5 {
        let mut pair = Pair::without_disk_faults(seed);
        pair.until(NEW);
        pair.command(0, AdminCommand::NewCurrentUuid { volume: 0, clear_bitmap: true });
        pair.until(IN_SYNC);
        let generations = |n: usize| pair.nodes[n].engine.status().devices[0].uuids;
        assert_eq!(generations(0)[..2], generations(1)[..2], "seed {seed}");
        assert_eq!(pair.nodes[0].engine.status().devices[0].counters.out_of_sync_kib, 0);
        assert!(!pair.log.iter().any(|line| line.contains("Began resync")));
    }
}

/// The error codes are those that drbdsetup prints.
#[test]
fn refusals_have_the_kernels_numbers() {
    let refusal = |pair: &mut Pair, n: usize, command: AdminCommand| {
        let mut actions = Vec::new();
        let event = Event::Admin { ticket: CommandId(u64::MAX), command };
        let now = pair.now();
        pair.nodes[n].engine.handle(now, event, &mut actions);
        actions.into_iter().find_map(|action| match action {
            Action::Reply { outcome: Err(refusal), .. } => Some(refusal.code),
            _ => None,
        })
    };
    let mut pair = Pair::in_sync(1);
    let paused = |paused| AdminCommand::PauseSync { volume: 0, paused };
    assert_eq!(refusal(&mut pair, 0, paused(false)), Some(135), "Sync-pause flag is already cleared");
    assert_eq!(refusal(&mut pair, 0, paused(true)), None);
    assert_eq!(refusal(&mut pair, 0, paused(true)), Some(134), "Sync-pause flag is already set");
    let new_generation = AdminCommand::NewCurrentUuid { volume: 0, clear_bitmap: true };
    assert_eq!(refusal(&mut pair, 0, new_generation.clone()), Some(151), "Operation is invalid with a peer");
    pair.command(1, AdminCommand::Disconnect { force: true });
    pair.command(1, AdminCommand::Detach { volume: 0 });
    pair.until_logged("disk( Failed -> Diskless )");
    assert_eq!(refusal(&mut pair, 1, AdminCommand::Invalidate { volume: 0 }), Some(138), "no disk");
    assert_eq!(refusal(&mut pair, 1, new_generation), Some(138), "no disk");
    let ours = AdminCommand::Invalidate { volume: 0 };
    assert_eq!(refusal(&mut pair, 0, ours), Some(-15), "Need a connection to start verify or resync");
    let remote = AdminCommand::InvalidateRemote { volume: 0 };
    assert_eq!(refusal(&mut pair, 0, remote), Some(-15), "the same");
}
