//! Tests the DLM codec against captured kernel traffic and against malformed input.

use std::collections::{BTreeMap, BTreeSet};

use cluster_format::dlm::{
    Body, LockState, Malformed, Message, MessageKind, Packet, Rcom, RcomBody, directory_node, lockspace_id,
    name_hash,
};
use proptest::prelude::*;

use crate::read;

use read::captured;

#[test]
fn every_captured_packet_is_decoded_and_encoded_to_the_same_bytes() {
    let mut kinds = BTreeSet::new();
    let packets = [captured("dlm-two-mount-gfs2"), captured("dlm-one-of-three-dies")].concat();
    for (at, (_, bytes, packet)) in packets.iter().enumerate() {
        let mut encoded = packet.encode();
        if let Body::Rcom { rcom: Rcom { body: RcomBody::NamesReply { names, .. }, .. }, .. } = &packet.body {
            // After the last name, the kernel sends stale buffer contents.
            let end = 48 + names.iter().map(|name| 2 + name.len()).sum::<usize>() + 2;
            encoded[end..].copy_from_slice(&bytes[end..]);
        }
        assert_eq!(&encoded, bytes, "packet {at}: {packet:?}");
        kinds.insert(match &packet.body {
            Body::Message { message, .. } => format!("{:?}", message.kind),
            Body::Rcom { rcom, .. } => {
                format!("{:?}", rcom.body).split([' ', '(']).next().expect("a name").to_owned()
            }
            Body::Plock { .. } => unreachable!("the kernel sends no plock packets"),
            Body::Ack(_) => "Ack".to_owned(),
            Body::Fin => "Fin".to_owned(),
        });
    }
    // The exact counts detect a missing capture file.
    assert_eq!((packets.len(), kinds.len()), (3558, 19), "{kinds:?}");
}

#[test]
fn names_lead_to_the_same_numbers_and_nodes_as_in_the_kernel() {
    let mut names = BTreeSet::new();
    let mut lookups = 0;
    for (to, _, packet) in captured("dlm-two-mount-gfs2") {
        let Body::Message { lockspace, message: Message { kind, lock, extra } } = packet.body else {
            continue;
        };
        assert_eq!(lockspace, lockspace_id("pcmk"));
        if matches!(kind, MessageKind::Request | MessageKind::Lookup | MessageKind::Remove) {
            assert_eq!(lock.hash, name_hash(&extra), "{}", extra.escape_ascii());
            names.insert(extra);
        }
        if kind == MessageKind::Lookup {
            assert_eq!(directory_node(lock.hash.get(), &[1, 2]), to);
            lookups += 1;
        }
    }
    assert_eq!((names.len(), lookups), (211, 226));
}

/// In the kernel's captured traffic, an ACK carries the next expected sequence number. Lockstep's ACKs must
/// do likewise.
#[test]
fn acknowledgements_name_the_next_packet() {
    let mut next = BTreeMap::new();
    let mut acknowledged = 0;
    for (to, _, packet) in captured("dlm-two-mount-gfs2") {
        if let Some(sequence) = packet.sequence {
            let next = next.entry(packet.from).or_insert(0);
            // Sequence numbers restart when the file system is mounted again.
            assert!(sequence == *next || sequence == 0, "{packet:?} instead of {next}");
            *next = sequence + 1;
        }
        if let Body::Ack(upto) = packet.body {
            assert!(upto <= next[&to], "{upto} of node {to}");
            acknowledged += 1;
        }
    }
    assert_eq!(acknowledged, 1523);
}

#[test]
fn decode_errors_name_the_defect() {
    let message = Body::Message {
        lockspace: 1,
        message: Message { kind: MessageKind::Lookup, lock: LockState::default(), extra: b"a name".to_vec() },
    };
    let good = Packet { from: 1, sequence: Some(7), body: message }.encode();
    for end in 0..good.len() {
        assert_eq!(Packet::decode(&good[..end]), Ok(None), "{end}");
    }
    let with = |at: usize, byte: u8| {
        let mut bytes = good.clone();
        bytes[at] = byte;
        Packet::decode(&bytes).map(|_| ()).expect_err("nonsense").to_string()
    };
    for (at, byte, expected) in [
        (2, 4, "unsupported DLM protocol version 0x40002 (this release supports 0x30002)"),
        (12, 15, "invalid length of a packet: 15 bytes"),
        (13, 0x20, "invalid length of a packet: 8310 bytes"),
        (14, 9, "invalid value of h_cmd: 9"),
        (18, 1, "invalid length of a DLM_OPTS packet: 118 bytes"),
        (36, 90, "invalid length of a DLM_OPTS packet: 118 bytes"),
        (40, 99, "invalid value of m_type: 99"),
    ] {
        assert_eq!(with(at, byte), expected, "{at}");
    }
    let nameless = Body::Message {
        lockspace: 1,
        message: Message { kind: MessageKind::Request, lock: LockState::default(), extra: Vec::new() },
    };
    let nameless = Packet { from: 1, sequence: None, body: nameless }.encode();
    assert_eq!(Packet::decode(&nameless), Err(Malformed::Size { what: "a resource name", bytes: 0 }));
}

proptest! {
    #![proptest_config(ProptestConfig { failure_persistence: None, ..ProptestConfig::default() })]

    /// Decoding never panics, and any packet that decodes survives a round trip.
    #[test]
    fn decoding_is_total(at in 0_usize..3207, changes in prop::collection::vec((0_usize..160, any::<u8>()), 0..4)) {
        thread_local!(static PACKETS: Vec<(u32, Vec<u8>, Packet)> = captured("dlm-two-mount-gfs2"));
        let mut bytes = PACKETS.with(|packets| packets[at].1.clone());
        for (place, byte) in changes {
            let length = bytes.len();
            bytes[place % length] = byte;
        }
        if let Ok(Some((packet, _))) = Packet::decode(&bytes) {
            let again = packet.encode();
            prop_assert_eq!(Packet::decode(&again), Ok(Some((packet, again.len()))));
        }
    }
}
