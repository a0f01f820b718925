//! Tests the codec of `dlm_controld`'s messages against those that the original has sent.

use std::collections::BTreeSet;

use cluster_format::controld::{Body, FenceReport, Message, Version};
use cluster_format::dlm::lockspace_id;

use crate::read::unpacked;

fn captured() -> Vec<(Vec<u8>, Message)> {
    let all = unpacked("dlm_controld.messages");
    let mut rest = &all[..];
    let mut messages = Vec::new();
    while let Some((length, tail)) = rest.split_first_chunk() {
        let (bytes, tail) = tail.split_at(u32::from_le_bytes(*length) as usize);
        messages.push((bytes.to_vec(), Message::decode(bytes).unwrap()));
        rest = tail;
    }
    messages
}

#[test]
fn every_captured_message_is_encoded_to_the_same_bytes() {
    let messages = captured();
    // The payload of an ownership message is not decoded, and Lockstep sends none.
    for (bytes, message) in
        messages.iter().filter(|(_, message)| !matches!(message.body, Body::PlockOwnership(_)))
    {
        assert_eq!(&message.encode(), bytes, "{message:?}");
    }
    assert_eq!(messages.len(), 70);
}

#[test]
fn the_fields_of_captured_messages_say_what_happened() {
    let mut seen = BTreeSet::new();
    for (_, Message { from, lockspace, body, .. }) in captured() {
        assert_eq!(from, 1);
        let is_for_daemons = matches!(body, Body::Protocol(_) | Body::FenceResult(_) | Body::FenceClear(_));
        assert_eq!(lockspace, if is_for_daemons { 0 } else { lockspace_id("data") });
        seen.insert(match body {
            Body::Protocol(protocol) => {
                assert_eq!(protocol.max, [Version([3, 1, 1]), Version([1, 1, 1])]);
                format!("protocol, stateful {}", protocol.is_stateful)
            }
            Body::FenceResult(FenceReport { node, result, .. }) => format!("node {node} fenced: {result}"),
            Body::FenceClear(FenceReport { node, flags, .. }) => format!("node {node} clear: {flags}"),
            Body::Start(change) | Body::PlocksDone { change, .. } => {
                assert_eq!(change.members.len(), change.counts.members as usize);
                assert_eq!(change.is_joining, change.started_count == 0);
                format!("{} failed", change.counts.failed)
            }
            Body::Plock(request) => format!("{:?} by node {}", request.operation, request.lock.node),
            Body::PlocksData(data) => format!("{} locks, owner {}", data.locks.len(), data.owning_node),
            other => format!("{other:?}"),
        });
    }
    let changes = ["0 failed", "1 failed", "protocol, stateful false", "protocol, stateful true"];
    let fencing = ["node 3 fenced: 1", "node 3 fenced: 0", "node 3 clear: 2", "node 3 clear: 6"];
    let plocks = ["Try by node 1", "Wait by node 1", "Test by node 1", "Close by node 1", "3 locks, owner 0"];
    let ownership = ["PlockOwnership(4)", "0 locks, owner 1"];
    let expected = [&changes[..], &fencing, &plocks, &ownership].concat();
    assert_eq!(seen, expected.into_iter().map(str::to_owned).collect());
}
