//! The lock manager's packets against what kernels sent each other, and against nonsense.

use std::collections::{BTreeMap, BTreeSet};

use cluster_format::dlm::{
    Body, LockState, Malformed, Message, MessageKind, Packet, Recovery, RecoveryBody, directory_node,
    lockspace_id, name_hash,
};
use proptest::prelude::*;

#[path = "captures/read.rs"]
mod read;

use read::captured;

#[test]
fn every_captured_packet_is_decoded_and_encoded_to_the_same_bytes() {
    let mut kinds = BTreeSet::new();
    let packets = [captured("dlm-two-mount-gfs2"), captured("dlm-one-of-three-dies")].concat();
    for (at, (_, bytes, packet)) in packets.iter().enumerate() {
        let mut encoded = packet.encode();
        if let Body::Recovery {
            recovery: Recovery { body: RecoveryBody::NamesReply { names, .. }, .. },
            ..
        } = &packet.body
        {
            // Behind the last name the kernel sends what its buffer last held.
            let end = 48 + names.iter().map(|name| 2 + name.len()).sum::<usize>() + 2;
            encoded[end..].copy_from_slice(&bytes[end..]);
        }
        assert_eq!(&encoded, bytes, "packet {at}: {packet:?}");
        kinds.insert(match &packet.body {
            Body::Message { message, .. } => format!("{:?}", message.kind),
            Body::Recovery { recovery, .. } => {
                format!("{:?}", recovery.body).split([' ', '(']).next().expect("a name").to_owned()
            }
            Body::Range { .. } => unreachable!("no kernel says that"),
            Body::Ack(_) => "Ack".to_owned(),
            Body::Fin => "Fin".to_owned(),
        });
    }
    // A file that got lost must not go unnoticed.
    assert_eq!((packets.len(), kinds.len()), (3558, 19), "{kinds:?}");
}

#[test]
fn names_lead_to_the_same_numbers_and_nodes_as_in_the_kernel() {
    let (mut names, mut asked) = (BTreeSet::new(), 0);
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
            asked += 1;
        }
    }
    assert_eq!((names.len(), asked), (211, 226));
}

/// What a connection of ours has to do, too: whoever gets something says up to where he has everything.
#[test]
fn acknowledgements_name_the_next_packet() {
    let (mut next, mut acknowledged) = (BTreeMap::new(), 0);
    for (to, _, packet) in captured("dlm-two-mount-gfs2") {
        if let Some(sequence) = packet.sequence {
            let next = next.entry(packet.from).or_insert(0);
            // They begin anew when the file system is mounted again.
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
fn nonsense_is_refused_by_name() {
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
        (2, 4, "a lock manager of version 0x40002, and only versions 0x30002 and before it are known here"),
        (12, 15, "a packet in 15 bytes"),
        (13, 0x20, "a packet in 8310 bytes"),
        (14, 9, "h_cmd is 9, which is not known here"),
        (18, 1, "a counted packet in 118 bytes"),
        (36, 90, "a counted packet in 118 bytes"),
        (40, 99, "m_type is 99, which is not known here"),
    ] {
        assert_eq!(with(at, byte), expected, "{at}");
    }
    let nameless = Body::Message {
        lockspace: 1,
        message: Message { kind: MessageKind::Request, lock: LockState::default(), extra: Vec::new() },
    };
    let nameless = Packet { from: 1, sequence: None, body: nameless }.encode();
    assert_eq!(Packet::decode(&nameless), Err(Malformed::Size { what: "a resource's name", bytes: 0 }));
}

proptest! {
    #![proptest_config(ProptestConfig { failure_persistence: None, ..ProptestConfig::default() })]

    /// Whatever comes: an answer, and a packet only if it says the same when it is written again.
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
