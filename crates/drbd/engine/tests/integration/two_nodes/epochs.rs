//! Tests of how often the receiver flushes for the peer's epochs.

use drbd_api::admin::NetOptions;
use drbd_engine::event::{AdminCommand, Event, IoRequest, IoRequestId, Payload};
use drbd_format::wire::Packet;
use units::SectorRange;

use crate::two_nodes::pair::Pair;

const LENGTH: u64 = 4;

/// Returns two connected DRBD test nodes, of which node 0 has completed `writes` writes.
fn written(writes: u64) -> Pair {
    let mut pair = Pair::in_sync(1);
    let options = NetOptions { max_epoch_size: LENGTH as u32, ..NetOptions::default() };
    for n in 0..2 {
        assert_eq!(pair.run_command(n, AdminCommand::NetOptions(options.clone())), 0);
    }
    pair.sent.clear();
    for i in 0..writes {
        let payload = Some(Payload(Payload::FROM_DRIVER | (1 << 40) | i));
        let op = IoRequest::Write { range: SectorRange::new(i * 8, 8), fua: false };
        pair.handle(0, Event::Submit { volume: 0, request: IoRequestId(1 << 40 | i), op, payload });
    }
    let acked = |pair: &Pair| pair.sent.iter().filter(|(_, p)| matches!(p, Packet::WriteAck(_))).count();
    pair.until_holds(|pair| acked(pair) as u64 == writes);
    pair
}

fn confirmed(pair: &Pair) -> usize {
    pair.sent.iter().filter(|(_, packet)| matches!(packet, Packet::BarrierAck { .. })).count()
}

#[test]
fn one_flush_covers_several_full_epochs() {
    let mut pair = written(5 * LENGTH + 1);
    // The last epoch is not full. It is closed when it becomes idle, and its flush covers the earlier ones.
    pair.until_holds(|pair| confirmed(pair) == 6);
    let epochs = pair.sent.iter().filter_map(|(_, packet)| match packet {
        Packet::Barrier { .. } => Some("barrier"),
        Packet::BarrierAck { .. } => Some("confirmed"),
        _ => None,
    });
    assert_eq!(epochs.collect::<Vec<_>>(), [["barrier"; 6], ["confirmed"; 6]].concat());
}

#[test]
fn an_application_flush_is_not_delayed_by_a_full_epoch() {
    let mut pair = written(2 * LENGTH);
    assert_eq!(confirmed(&pair), 0);
    let begun = pair.now();
    pair.handle(0, Event::Submit { volume: 0, request: IoRequestId(1), op: IoRequest::Flush, payload: None });
    pair.until_holds(|pair| confirmed(pair) == 2);
    assert!(pair.now().since(begun).as_millis() < 500, "the peer took its time");
}
