//! Fuzzes the decoder of `dlm_controld`'s messages, and the state machine that processes them.

use std::time::Duration;

use cluster_engine::dlm::controld::{Action, ConfigChange, Controld, Event, Group, Options, Step, Time};
use cluster_engine::dlm::{ClientRequest, Manager};
use cluster_format::controld::Message;

const SPACE: &str = "test";

/// Fuzz target: splits the input into messages, each after its length in two bytes. Checks that each is
/// unchanged by encoding and decoding, and delivers it in both groups of a node that joins a lockspace.
pub fn run(mut input: &[u8]) {
    let mut controld = Controld::new(Options {
        me: 1,
        nodes: vec![1, 2],
        is_two_node: true,
        enable_fencing: true,
        enable_startup_fencing: true,
        enable_concurrent_fencing: false,
        repeat_failed_fencing: true,
        enable_quorum_fencing: false,
        enable_quorum_lockspace: false,
        post_join_delay: Duration::from_secs(30),
    });
    let mut manager = Manager::with_kernel_peers(1);
    let mut outputs = Vec::new();
    let mut actions = Vec::new();
    manager.handle_request(1, ClientRequest::Join(SPACE.to_owned()), &mut outputs);
    let mut step =
        Step { now: Time::default(), manager: &mut manager, outputs: &mut outputs, actions: &mut actions };
    let groups = [Group::Daemon, Group::Lockspace(SPACE.to_owned())];
    let change = ConfigChange { members: vec![1, 2], left: Vec::new(), joined: vec![1] };
    controld.handle(Event::ConfigChange(Group::Daemon, change.clone()), &mut step);
    while let Some((length, rest)) = input.split_first_chunk() {
        let bytes: &[u8];
        (bytes, input) = rest.split_at(rest.len().min(u16::from_le_bytes(*length).into()));
        let Ok(message) = Message::decode(bytes) else { continue };
        assert_eq!(Message::decode(&message.encode()).as_ref(), Ok(&message));
        for group in groups.clone() {
            controld.handle(Event::Message { group, from: message.from, bytes: bytes.to_vec() }, &mut step);
        }
        controld.poll(&mut step);
        if step.actions.drain(..).any(|action| matches!(action, Action::Join(_))) {
            controld.handle(Event::ConfigChange(groups[1].clone(), change.clone()), &mut step);
        }
    }
}
