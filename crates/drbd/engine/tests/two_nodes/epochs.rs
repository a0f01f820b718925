//! Tests of how often the receiver flushes for the peer's epochs.

use drbd_engine::admin::NetOptions;
use drbd_engine::event::{Event, FrontId, FrontOp, Order, Payload};
use drbd_format::wire::Packet;
use units::SectorRange;

use crate::pair::Pair;

const LENGTH: u64 = 4;

/// Returns a pair in which node 0 has completed `writes` writes.
fn written(writes: u64) -> Pair {
    let mut pair = Pair::in_sync(1);
    let options = NetOptions { max_epoch_size: LENGTH as u32, ..NetOptions::default() };
    for n in 0..2 {
        assert_eq!(pair.ordered(n, Order::NetOptions(options.clone())), 0);
    }
    pair.seen.clear();
    for i in 0..writes {
        let payload = Some(Payload(Payload::FROM_SHELL | (1 << 40) | i));
        let op = FrontOp::Write { range: SectorRange::new(i * 8, 8), fua: false };
        pair.happens(0, Event::Submit { volume: 0, request: FrontId(1 << 40 | i), op, payload });
    }
    let acked = |pair: &Pair| pair.seen.iter().filter(|(_, p)| matches!(p, Packet::WriteAck(_))).count();
    pair.until_holds(|pair| acked(pair) as u64 == writes);
    pair
}

fn confirmed(pair: &Pair) -> usize {
    pair.seen.iter().filter(|(_, packet)| matches!(packet, Packet::BarrierAck { .. })).count()
}

#[test]
fn one_flush_does_for_full_epochs_that_nobody_waits_for() {
    let mut pair = written(5 * LENGTH + 1);
    // The last epoch is not full. It is closed when it becomes idle, and its flush covers the earlier ones.
    pair.until_holds(|pair| confirmed(pair) == 6);
    let epochs = pair.seen.iter().filter_map(|(_, packet)| match packet {
        Packet::Barrier { .. } => Some("barrier"),
        Packet::BarrierAck { .. } => Some("confirmed"),
        _ => None,
    });
    assert_eq!(epochs.collect::<Vec<_>>(), [["barrier"; 6], ["confirmed"; 6]].concat());
}

#[test]
fn a_flush_of_the_front_waits_for_no_more_epochs_though_its_own_is_full() {
    let mut pair = written(2 * LENGTH);
    assert_eq!(confirmed(&pair), 0);
    let begun = pair.now();
    pair.happens(0, Event::Submit { volume: 0, request: FrontId(1), op: FrontOp::Flush, payload: None });
    pair.until_holds(|pair| confirmed(pair) == 2);
    assert!(pair.now().since(begun).as_millis() < 500, "the peer took its time");
}
