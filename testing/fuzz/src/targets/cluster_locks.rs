//! Fuzzes the DLM packet decoder, and the lock manager that processes the packets.

use cluster_engine::dlm::{Change, Flags, Manager, Mode, Order};
use cluster_format::dlm::{Body, Packet, lockspace_id};

const SPACE: &str = "test";

/// Decodes a stream of packets, checks that each survives a round trip, and feeds it to a lock manager in
/// recovery.
pub fn run(input: &[u8]) {
    let (mut ours, mut out) = (Manager::new(1), Vec::new());
    ours.order(1, Order::Join(SPACE.to_owned()), &mut out);
    ours.change(SPACE, Change::Start { members: vec![1], new: vec![1], first: 0 }, &mut out);
    for lock in 0..6 {
        let (name, mode) = (format!("name-0{lock}").into_bytes(), Mode::ALL[lock as usize]);
        let flags = Flags::VALUE;
        ours.order(1, Order::Lock { lock, name, mode, flags, wants_notice: true }, &mut out);
    }
    ours.change(SPACE, Change::Stop, &mut out);
    ours.change(SPACE, Change::Start { members: vec![1, 2, 3], new: vec![2, 3], first: 0 }, &mut out);
    let mut rest = input;
    while let Ok(Some((mut packet, length))) = Packet::decode(rest) {
        let again = Packet::decode(&packet.encode());
        assert_eq!(again.map(|again| again.map(|(again, _)| again)), Ok(Some(packet.clone())));
        rest = &rest[length..];
        if let Body::Message { lockspace, .. } | Body::Recovery { lockspace, .. } = &mut packet.body {
            *lockspace = lockspace_id(SPACE);
        }
        // Clear the sequence number, or the packet would be dropped as out of order.
        packet.sequence = None;
        ours.receive(2 + packet.from % 2, packet, &mut out);
        ours.ask_again(&mut out);
    }
    ours.end(1, &mut out);
    ours.forget_unused(&mut out);
}
