//! Midcomms acknowledges packets as the kernel does, and never loses, duplicates or reorders them.

use std::collections::VecDeque;

use cluster_engine::dlm::MidcommsNode;
use cluster_format::dlm::{Body, LockState, Message, MessageKind, Packet};
use proptest::prelude::*;

use crate::read;

#[test]
fn packets_are_acknowledged_as_by_the_kernel() {
    for node in [1, 2] {
        let mut session = MidcommsNode::new(node);
        let mut ours = Vec::new();
        let mut theirs = Vec::new();
        for (_, _, packet) in read::captured("dlm-two-mount-gfs2") {
            if packet.from == node {
                theirs.extend(matches!(packet.body, Body::Ack(_)).then_some(packet));
                continue;
            }
            if packet.sequence == Some(0) {
                // The file system was mounted again.
                session = MidcommsNode::new(node);
            }
            let is_reliable = packet.sequence.is_some();
            let (payload, ack) = session.receive(packet.clone());
            assert_eq!(payload.is_some(), !matches!(packet.body, Body::Ack(_)), "{packet:?}");
            assert_eq!(ack.is_some(), is_reliable, "{packet:?}");
            ours.extend(ack);
        }
        assert!(ours.len() > 700, "{}", ours.len());
        // The kernel sends one ACK for each batch that it reads.
        let mut ours = ours.into_iter();
        assert!(theirs.iter().all(|ack| ours.any(|payload| payload == *ack)), "node {node}");
    }
}

proptest! {
    #![proptest_config(ProptestConfig { failure_persistence: None, ..ProptestConfig::default() })]

    /// Each peer receives every packet once and in order. Each random step sends a packet (0 to 2), breaks
    /// the connection and loses what is in flight (3), or delivers a packet.
    #[test]
    fn nothing_is_lost_doubled_or_out_of_order(steps in prop::collection::vec((0_usize..2, 0_u8..8), 1..200)) {
        let mut ends = [MidcommsNode::new(1), MidcommsNode::new(2)];
        let mut channels: [VecDeque<Packet>; 2] = Default::default();
        let mut sent = [0_u32; 2];
        let mut got = [0_u32; 2];
        let mut deliver = |from: usize, ends: &mut [MidcommsNode; 2], channels: &mut [VecDeque<Packet>; 2]| {
            let Some(packet) = channels[from].pop_front() else { return false };
            let (payload, ack) = ends[1 - from].receive(packet);
            if let Some(Body::Rcom { lockspace, .. } | Body::Message { lockspace, .. }) = payload {
                assert_eq!(lockspace, got[from]);
                got[from] += 1;
            }
            channels[1 - from].extend(ack);
            true
        };
        for (end, what) in steps {
            match what {
                0..=2 => {
                    let body = Body::Message {
                        lockspace: sent[end],
                        message: Message { kind: MessageKind::Grant, lock: LockState::default(), extra: Vec::new() },
                    };
                    sent[end] += 1;
                    channels[end].push_back(ends[end].send(body));
                }
                3 => {
                    for (end, wire) in ends.iter().zip(&mut channels) {
                        *wire = end.unacked().cloned().collect();
                    }
                }
                _ => drop(deliver(end, &mut ends, &mut channels)),
            }
        }
        while deliver(0, &mut ends, &mut channels) || deliver(1, &mut ends, &mut channels) {}
        prop_assert_eq!(got, sent);
        prop_assert!(ends.iter().all(|end| end.unacked().next().is_none()));
    }
}
