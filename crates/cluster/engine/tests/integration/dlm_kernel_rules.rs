//! Messages that only the kernel's DLM sends, and races that it resolves in its own way.

use cluster_engine::dlm::{Effect, Flags, LVB_BYTES, Lockspace, Mode};
use cluster_format::dlm::{
    LockState, Message, MessageKind, Rcom, RcomBody, RcomConfig, RcomLock, directory_node, name_hash,
};

/// Node 1 of two, and a name whose directory node is `directory`.
fn lockspace(directory: u32) -> (Lockspace, Vec<u8>) {
    let mut ours = Lockspace::new(1, vec![1, 2]);
    ours.expect_kernel_peers();
    let is_meant = |name: &Vec<u8>| directory_node(name_hash(name), &[1, 2]) == directory;
    (ours, (b'a'..).map(|letter| vec![letter]).find(is_meant).unwrap())
}

fn sent(out: Vec<Effect>) -> Vec<Message> {
    out.into_iter()
        .filter_map(|effect| if let Effect::Send { message, .. } = effect { Some(message) } else { None })
        .collect()
}

fn receive(ours: &mut Lockspace, kind: MessageKind, lock: LockState, extra: &[u8]) -> Vec<Message> {
    let mut out = Vec::new();
    ours.receive(2, Message { kind, lock, extra: extra.to_vec() }, &mut out);
    sent(out)
}

fn request(ours: &mut Lockspace, name: &[u8]) -> u32 {
    ours.request(name, Mode::Ex, Flags::default(), true, 0, &mut Vec::new()).unwrap()
}

#[test]
fn enotblk_makes_the_owner_look_the_master_up_again() {
    let (mut ours, name) = lockspace(2);
    let lock = LockState {
        remote_id: request(&mut ours, &name).into(),
        result: (-15).into(),
        ..LockState::default()
    };
    assert_eq!(receive(&mut ours, MessageKind::RequestReply, lock, &[])[0].kind, MessageKind::Lookup);
}

#[test]
fn a_request_of_the_directory_node_recreates_a_dropped_resource() {
    let (mut ours, name) = lockspace(2);
    let lock = LockState { id: 7.into(), ..LockState::default() };
    assert_eq!(receive(&mut ours, MessageKind::Request, lock, &name)[0].lock.result, 0);
}

#[test]
fn the_directory_keeps_a_master_whose_remove_crossed_a_request() {
    let (mut ours, name) = lockspace(1);
    ours.record_masters(2, [name.clone()]);
    request(&mut ours, &name);
    receive(&mut ours, MessageKind::Remove, LockState::default(), &name);
    let second = request(&mut ours, &name);
    assert_eq!(ours.lock(second).unwrap().granted, None, "node 2 is still the master");
}

#[test]
fn only_the_second_scan_drops_a_resource() {
    let (mut ours, name) = lockspace(2);
    let lock = request(&mut ours, &name);
    receive(
        &mut ours,
        MessageKind::LookupReply,
        LockState { id: lock.into(), node: 1.into(), ..LockState::default() },
        &[],
    );
    ours.unlock(lock, Flags::default(), [0; LVB_BYTES], 0, &mut Vec::new()).unwrap();
    for removes in [0, 1] {
        let mut out = Vec::new();
        ours.drop_unused_resources(&mut out);
        assert_eq!(sent(out).len(), removes);
    }
}

fn recovering() -> (Lockspace, Vec<u8>) {
    let (mut ours, name) = lockspace(1);
    ours.stop();
    ours.start(vec![1, 2], &[], &mut Vec::new());
    (ours, name)
}

fn rcom(ours: &mut Lockspace, result: u32, body: RcomBody) -> Vec<Effect> {
    let mut out = Vec::new();
    ours.receive_rcom(2, Rcom { result, id: 1, sequence: 1, reply_sequence: 1, body }, &mut out);
    out
}

fn status(lvb_bytes: u32, flags: u32) -> RcomBody {
    RcomBody::StatusReply(RcomConfig { lvb_bytes, flags, slot: 0, generation: 0, slots: Vec::new() })
}

#[test]
fn recovery_waits_for_a_kernel_that_is_not_ready_or_incompatible() {
    for (result, reply, named) in [
        (-3_i32 as u32, status(u32::MAX, 0), None),
        (1, status(64, 0), Some("64 bytes")),
        (1, status(32, 1), Some("nodir")),
    ] {
        let (mut ours, _) = recovering();
        assert_eq!(rcom(&mut ours, result, reply), []);
        assert_eq!(ours.incompatibility().map(|why| why.contains(named.unwrap())), named.map(|_| true));
    }
}

#[test]
fn a_member_that_asks_for_no_names_has_no_directory() {
    let (mut ours, _) = recovering();
    rcom(&mut ours, 0x5, status(32, 0));
    rcom(&mut ours, 0, RcomBody::NamesReply { names: Vec::new(), is_last: true });
    assert!(ours.incompatibility().unwrap().contains("nodir"));
}

#[test]
fn recovery_stops_at_a_member_with_weights() {
    for (shares, is_refused) in [(&[1, 2][..], false), (&[2], true), (&[1], true), (&[1, 2, 2, 2], true)] {
        let (mut ours, _) = recovering();
        rcom(&mut ours, 0x55, status(32, 0));
        rcom(&mut ours, 0, RcomBody::Names { after: Vec::new() });
        for effect in rcom(&mut ours, 0, RcomBody::NamesReply { names: Vec::new(), is_last: true }) {
            let Effect::SendRcom { rcom: Rcom { id, body: RcomBody::Lookup { name }, .. }, .. } = effect
            else {
                continue;
            };
            let result = if directory_node(name_hash(&name), shares) == 2 { 1 } else { -22_i32 as u32 };
            let reply = Rcom { result, id, sequence: 1, reply_sequence: 1, body: RcomBody::LookupReply };
            ours.receive_rcom(2, reply, &mut Vec::new());
        }
        assert_eq!(
            ours.incompatibility().is_some_and(|why| why.contains("weights")),
            is_refused,
            "{shares:?}"
        );
        assert_eq!(ours.is_running(), !is_refused, "{shares:?}");
    }
}

#[test]
fn a_recovered_lock_goes_on_the_queue_that_the_kernel_names() {
    let (mut ours, name) = recovering();
    let lock = LockState {
        id: 7.into(),
        granted: 3.into(),
        requested: 5.into(),
        queue: 2.into(),
        ..LockState::default()
    };
    rcom(&mut ours, 0, RcomBody::Lock(Box::new(RcomLock::new(&lock, &name)), Vec::new()));
    let lock = &ours.resources()[0].locks[0];
    assert_eq!((lock.granted, lock.requested), (Some(Mode::Pr), None));
}
