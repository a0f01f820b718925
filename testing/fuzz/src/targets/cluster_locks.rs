//! Fuzzes the DLM packet decoder, and the lock manager that processes the packets.

use cluster_engine::dlm::{ClientRequest, Flags, LockspaceCommand, Manager, Mode};
use cluster_format::dlm::{Body, Packet, lockspace_id};

const SPACE: &str = "test";

/// Fuzz target: decodes the input as DLM packets, checks that each is unchanged by encoding and decoding, and
/// feeds it to a lock manager that is in recovery.
pub fn run(input: &[u8]) {
    let mut ours = Manager::new(1);
    let mut out = Vec::new();
    ours.handle_request(1, ClientRequest::Join(SPACE.to_owned()), &mut out);
    ours.apply_change(
        SPACE,
        LockspaceCommand::Start { members: vec![1], new: vec![1], initial_sequence: 0 },
        &mut out,
    );
    for lock in 0..6 {
        let name = format!("name-0{lock}").into_bytes();
        let mode = Mode::ALL[lock as usize];
        let flags = Flags::VALBLK;
        ours.handle_request(1, ClientRequest::Lock { lock, name, mode, flags, wants_bast: true }, &mut out);
    }
    ours.apply_change(SPACE, LockspaceCommand::Stop, &mut out);
    ours.apply_change(
        SPACE,
        LockspaceCommand::Start { members: vec![1, 2, 3], new: vec![2, 3], initial_sequence: 0 },
        &mut out,
    );
    let mut rest = input;
    while let Ok(Some((mut packet, length))) = Packet::decode(rest) {
        let again = Packet::decode(&packet.encode());
        assert_eq!(again.map(|again| again.map(|(again, _)| again)), Ok(Some(packet.clone())));
        rest = &rest[length..];
        if let Body::Message { lockspace, .. } | Body::Rcom { lockspace, .. } = &mut packet.body {
            *lockspace = lockspace_id(SPACE);
        }
        // Clear the sequence number, or the packet would be dropped as out of order.
        packet.sequence = None;
        ours.receive(2 + packet.from % 2, packet, &mut out);
        ours.retry(&mut out);
    }
    ours.disconnect_client(1, &mut out);
    ours.drop_unused_resources(&mut out);
}
