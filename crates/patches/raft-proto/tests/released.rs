//! The bytes that releases 0.1.0 and 0.2.0 store and send. The published `raft-proto` 0.7.0 produced them, with
//! rust-protobuf 2.28. If a test fails, fix the code: logs on disk and servers in a mixed pool depend on them.

use std::fmt::Debug;

use prost::encoding::{DecodeContext, decode_key, skip_field};
use raft_proto::eraftpb::MessageType::{
    MsgAppend, MsgAppendResponse, MsgBeat, MsgCheckQuorum, MsgHeartbeat, MsgHeartbeatResponse, MsgHup,
    MsgPropose, MsgReadIndex, MsgReadIndexResp, MsgRequestPreVote, MsgRequestPreVoteResponse, MsgRequestVote,
    MsgRequestVoteResponse, MsgSnapStatus, MsgSnapshot, MsgTimeoutNow, MsgTransferLeader, MsgUnreachable,
};
use raft_proto::eraftpb::{
    ConfChange, ConfChangeSingle, ConfChangeTransition, ConfChangeType, ConfChangeV2, ConfState, Entry,
    EntryType, HardState, Message, MessageType, Snapshot, SnapshotMetadata,
};

/// Raft ids are halves of UUIDs, so they use all 64 bits.
const A: u64 = 0xfedc_ba98_7654_3210;
const B: u64 = 0x0123_4567_89ab_cdef;

fn entry(entry_type: EntryType) -> Entry {
    Entry {
        entry_type: entry_type.into(),
        term: 3,
        index: 300,
        data: b"data".to_vec(),
        context: b"context".to_vec(),
        ..Entry::default()
    }
}

fn snapshot() -> Snapshot {
    let members = ConfState {
        voters: vec![A, B],
        learners: vec![3],
        voters_outgoing: vec![4, 5],
        learners_next: vec![6],
        auto_leave: true,
    };
    let metadata = SnapshotMetadata { conf_state: Some(members), index: 200, term: 2 };
    Snapshot { data: b"{}".to_vec(), metadata: Some(metadata) }
}

fn message(msg_type: MessageType) -> Message {
    Message { msg_type: msg_type.into(), to: A, from: B, term: 3, ..Message::default() }
}

fn members(transition: ConfChangeTransition, change_type: ConfChangeType) -> ConfChangeV2 {
    let changes = vec![ConfChangeSingle { change_type: change_type.into(), node_id: A }];
    ConfChangeV2 { transition: transition.into(), changes, ..ConfChangeV2::default() }
}

fn bytes(hex: &str) -> Vec<u8> {
    (0..hex.len()).step_by(2).map(|at| u8::from_str_radix(&hex[at..at + 2], 16).unwrap()).collect()
}

#[track_caller]
fn same_bytes<T: prost::Message + Debug + Default + PartialEq>(value: T, hex: &str) {
    assert_eq!(T::decode(&bytes(hex)[..]).unwrap(), value);
    assert_eq!(value.encode_to_vec(), bytes(hex));
}

/// rust-protobuf writes fields in the order of their declaration, and prost by number. Both read any order.
#[track_caller]
fn same_fields<T: prost::Message + Debug + Default + PartialEq>(value: T, hex: &str) {
    let released = bytes(hex);
    assert_eq!(T::decode(&released[..]).unwrap(), value);
    let mut rest = &released[..];
    let mut fields = Vec::new();
    while !rest.is_empty() {
        let start = rest;
        let (number, wire_type) = decode_key(&mut rest).unwrap();
        skip_field(wire_type, number, &mut rest, DecodeContext::default()).unwrap();
        fields.push((number, &start[..start.len() - rest.len()]));
    }
    fields.sort_by_key(|(number, _)| *number);
    let sorted: Vec<_> = fields.into_iter().flat_map(|(_, field)| field).copied().collect();
    assert_eq!(value.encode_to_vec(), sorted);
}

#[test]
fn log_records_keep_their_bytes() {
    same_bytes(HardState::default(), "");
    same_bytes(HardState { term: 3, vote: A, commit: 300 }, "08031090e4d0b287d3aeeefe0118ac02");
    same_bytes(Snapshot::default(), "");
    same_bytes(
        snapshot(),
        "0a027b7d12260a1f0890e4d0b287d3aeeefe0108ef9bafcdf8acd191011003180418052006280110c8011802",
    );
    same_bytes(entry(EntryType::EntryNormal), "100318ac022204646174613207636f6e74657874");
    same_bytes(entry(EntryType::EntryConfChange), "0801100318ac022204646174613207636f6e74657874");
    same_bytes(entry(EntryType::EntryConfChangeV2), "0802100318ac022204646174613207636f6e74657874");
    same_bytes(Entry { term: 3, index: 300, sync_log: true, ..Entry::default() }, "100318ac022801");
}

#[test]
fn membership_changes_keep_their_bytes() {
    same_bytes(members(ConfChangeTransition::Auto, ConfChangeType::AddNode), "120b1090e4d0b287d3aeeefe01");
    same_bytes(
        members(ConfChangeTransition::Auto, ConfChangeType::RemoveNode),
        "120d08011090e4d0b287d3aeeefe01",
    );
    same_bytes(
        members(ConfChangeTransition::Implicit, ConfChangeType::AddLearnerNode),
        "0801120d08021090e4d0b287d3aeeefe01",
    );
    same_bytes(
        members(ConfChangeTransition::Explicit, ConfChangeType::AddNode),
        "0802120b1090e4d0b287d3aeeefe01",
    );
    same_bytes(
        ConfChangeV2 { context: b"context".to_vec(), ..ConfChangeV2::default() },
        "1a07636f6e74657874",
    );
}

#[test]
fn messages_keep_their_bytes() {
    same_bytes(
        Message { entries: vec![entry(EntryType::EntryNormal)], ..message(MsgPropose) },
        "08021090e4d0b287d3aeeefe0118ef9bafcdf8acd1910120033a14100318ac022204646174613207636f6e74657874",
    );
    same_bytes(
        Message {
            log_term: 2,
            index: 299,
            entries: vec![entry(EntryType::EntryConfChangeV2), Entry::default()],
            commit: 298,
            ..message(MsgAppend)
        },
        "08031090e4d0b287d3aeeefe0118ef9bafcdf8acd191012003280230ab023a160802100318ac02220464617461320763\
         6f6e746578743a0040aa02",
    );
    same_bytes(
        Message { index: 300, commit: 298, ..message(MsgAppendResponse) },
        "08041090e4d0b287d3aeeefe0118ef9bafcdf8acd19101200330ac0240aa02",
    );
    same_bytes(
        Message { log_term: 2, index: 299, reject: true, reject_hint: 250, ..message(MsgAppendResponse) },
        "08041090e4d0b287d3aeeefe0118ef9bafcdf8acd191012003280230ab02500158fa01",
    );
    same_bytes(
        Message { snapshot: Some(snapshot()), ..message(MsgSnapshot) },
        "08071090e4d0b287d3aeeefe0118ef9bafcdf8acd1910120034a2c0a027b7d12260a1f0890e4d0b287d3aeeefe0108ef\
         9bafcdf8acd191011003180418052006280110c8011802",
    );
    same_bytes(
        Message { commit: 298, ..message(MsgHeartbeat) },
        "08081090e4d0b287d3aeeefe0118ef9bafcdf8acd19101200340aa02",
    );
    same_bytes(
        Message { commit: 298, context: b"context".to_vec(), ..message(MsgHeartbeatResponse) },
        "08091090e4d0b287d3aeeefe0118ef9bafcdf8acd19101200340aa026207636f6e74657874",
    );
    same_bytes(
        Message { log_term: 2, index: 299, commit: 298, commit_term: 2, ..message(MsgRequestVote) },
        "08051090e4d0b287d3aeeefe0118ef9bafcdf8acd191012003280230ab0240aa027802",
    );
    same_bytes(
        Message { log_term: 2, index: 299, commit: 298, commit_term: 2, ..message(MsgRequestPreVote) },
        "08111090e4d0b287d3aeeefe0118ef9bafcdf8acd191012003280230ab0240aa027802",
    );
    same_bytes(message(MsgRequestVoteResponse), "08061090e4d0b287d3aeeefe0118ef9bafcdf8acd191012003");
    same_bytes(message(MsgRequestPreVoteResponse), "08121090e4d0b287d3aeeefe0118ef9bafcdf8acd191012003");
    same_bytes(message(MsgHup), "1090e4d0b287d3aeeefe0118ef9bafcdf8acd191012003");
    same_bytes(message(MsgBeat), "08011090e4d0b287d3aeeefe0118ef9bafcdf8acd191012003");
    same_bytes(message(MsgUnreachable), "080a1090e4d0b287d3aeeefe0118ef9bafcdf8acd191012003");
    same_bytes(message(MsgSnapStatus), "080b1090e4d0b287d3aeeefe0118ef9bafcdf8acd191012003");
    same_bytes(message(MsgCheckQuorum), "080c1090e4d0b287d3aeeefe0118ef9bafcdf8acd191012003");
    same_bytes(message(MsgTransferLeader), "080d1090e4d0b287d3aeeefe0118ef9bafcdf8acd191012003");
    same_bytes(message(MsgTimeoutNow), "080e1090e4d0b287d3aeeefe0118ef9bafcdf8acd191012003");
    same_bytes(message(MsgReadIndex), "080f1090e4d0b287d3aeeefe0118ef9bafcdf8acd191012003");
    same_bytes(message(MsgReadIndexResp), "08101090e4d0b287d3aeeefe0118ef9bafcdf8acd191012003");
}

#[test]
fn other_messages_keep_their_fields() {
    same_fields(
        Message { commit: 298, commit_term: 2, reject: true, ..message(MsgRequestVoteResponse) },
        "08061090e4d0b287d3aeeefe0118ef9bafcdf8acd19101200340aa0278025001",
    );
    same_fields(
        Message { commit: 298, commit_term: 2, reject: true, ..message(MsgRequestPreVoteResponse) },
        "08121090e4d0b287d3aeeefe0118ef9bafcdf8acd19101200340aa0278025001",
    );
    same_fields(
        Message { request_snapshot: 200, reject: true, reject_hint: 250, ..message(MsgAppendResponse) },
        "08041090e4d0b287d3aeeefe0118ef9bafcdf8acd19101200368c801500158fa01",
    );
    same_fields(
        Message { commit_term: 2, deprecated_priority: 7, priority: -7, ..message(MsgRequestVote) },
        "08051090e4d0b287d3aeeefe0118ef9bafcdf8acd191012003780270078001f9ffffffffffffffff01",
    );
    same_fields(
        ConfChange {
            id: 1,
            change_type: ConfChangeType::RemoveNode.into(),
            node_id: A,
            context: b"context".to_vec(),
        },
        "10011890e4d0b287d3aeeefe012207636f6e746578740801",
    );
}
