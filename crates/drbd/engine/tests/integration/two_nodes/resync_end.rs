//! Tests of a Primary's writes around the end of a resync to it. Until both superblocks record the end, a crash
//! repeats the resync, which undoes the writes that the source lacks.

use drbd_engine::event::{AdminCommand, Event, Tag};
use drbd_format::names::ConnectionState as C;
use drbd_format::wire::Packet;

use crate::two_nodes::pair::{Pair, PendingEvent};
use crate::two_nodes::timeouts::{settle, write};

/// Returns a pair whose Primary, node 0, has begun a full resync as the target.
fn resyncing() -> Pair {
    let mut pair = Pair::in_sync(1);
    settle(&mut pair);
    assert_eq!(pair.run_command(0, AdminCommand::Invalidate { volume: 0 }), 0);
    pair.until_holds(|pair| pair.state(0).0 == C::SyncTarget);
    pair
}

/// Runs until node `n` has finished the resync, and takes the superblock write that records it off its disk.
fn delay_record(pair: &mut Pair, n: usize) -> Tag {
    pair.until_holds(|pair| pair.state(n).0 == C::Connected);
    let due = &mut pair.nodes[n].due;
    let last = due.iter().rposition(|event| matches!(event, PendingEvent::Io(_)));
    match last.and_then(|at| due.remove(at)) {
        Some(PendingEvent::Io(tag)) => tag,
        _ => panic!("node {n} does not write its superblock"),
    }
}

fn confirmations(pair: &Pair) -> usize {
    pair.sent.iter().filter(|(_, packet)| matches!(packet, Packet::BarrierAck { .. })).count()
}

/// Submits a write, and returns whether the peer confirmed an epoch before it completed.
fn is_confirmed_first(pair: &mut Pair, number: u64) -> bool {
    let completed = pair.completed.len();
    let confirmed = confirmations(pair);
    write(pair, number, 8);
    pair.until_holds(|pair| pair.completed.len() > completed);
    confirmations(pair) > confirmed
}

#[test]
fn a_write_waits_until_the_source_has_recorded_the_end() {
    let mut pair = resyncing();
    let tag = delay_record(&mut pair, 1);
    write(&mut pair, 0, 8);
    settle(&mut pair);
    assert_eq!(pair.completed, []);
    pair.handle(1, Event::IoDone { tag, outcome: Ok(()) });
    pair.until_holds(|pair| pair.completed.len() == 1);
    assert!(!is_confirmed_first(&mut pair, 1), "later writes do not wait");
}

#[test]
fn writes_are_flushed_on_the_source_until_the_target_has_recorded_the_end() {
    let mut pair = resyncing();
    let tag = delay_record(&mut pair, 0);
    assert!((0..3).all(|number| is_confirmed_first(&mut pair, number)));
    pair.handle(0, Event::IoDone { tag, outcome: Ok(()) });
    assert!(!is_confirmed_first(&mut pair, 3));
}

#[test]
fn a_held_write_completes_when_the_source_is_lost() {
    let mut pair = resyncing();
    delay_record(&mut pair, 1);
    write(&mut pair, 0, 8);
    settle(&mut pair);
    pair.log.clear();
    assert_eq!(pair.run_command(0, AdminCommand::Disconnect { force: true }), 0);
    pair.until_holds(|pair| pair.completed.len() == 1);
    assert!(pair.log.iter().any(|line| line.contains("new current UUID")), "{:#?}", pair.log);
}

#[test]
fn a_resync_ends_only_when_the_source_has_confirmed_the_completed_writes() {
    let mut pair = resyncing();
    let mut written: usize = 0;
    // One write at a time keeps an epoch open throughout the resync.
    while pair.state(0).0 == C::SyncTarget {
        if pair.completed.len() == written {
            write(&mut pair, 0, 8);
            written += 1;
        }
        pair.step(1);
        pair.step(0);
    }
    let sizes = pair.sent.iter().filter_map(|(_, packet)| match packet {
        Packet::BarrierAck { set_size, .. } => Some(*set_size as usize),
        _ => None,
    });
    assert!(pair.completed.len() > 1 && sizes.sum::<usize>() >= pair.completed.len());
}
