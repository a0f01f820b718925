use gluster_format::ROOT;

use super::*;

const PAUSE: Duration = Duration::from_secs(3600);

pub(super) fn claim(client: u64) -> LockRequest<'static> {
    let client = ClientId(client);
    let owner = Owner { client, name: b"owner--A".to_vec() };
    let pending_reply = PendingReply { client, xid: 1, reply: Vec::new() };
    LockRequest {
        gfid: ROOT,
        domain: b"dom",
        owner,
        pid: 101,
        pending_reply,
        contention_interval: Some(PAUSE),
    }
}

/// A lock's holder must get only one contention upcall per interval. The expected bytes were captured
/// from GlusterFS 10.3 for the same requests.
#[test]
fn a_holder_gets_one_contention_upcall_per_interval() {
    let locks = Locks::default();
    let kind = LockKind::Write as u32;
    let whole = LockRange { kind, pid: 77, ..LockRange::default() };
    let part = LockRange { start: 5, length: 10, ..whole.clone() };
    let now = LockCommand::Set as u32;
    let waits = LockCommand::SetWait as u32;
    assert_eq!(locks.inodelk(claim(1), &whole, now), Ok(LockResult::Done(Vec::new())));
    let Ok(LockResult::Blocked(notices)) = locks.inodelk(claim(2), &part, waits) else {
        panic!("the request should block")
    };
    let [Upcall { client: ClientId(1), arguments, .. }] = &notices[..] else { panic!("{notices:?}") };
    let hex: String = arguments.iter().map(|byte| format!("{byte:02x}")).collect();
    assert_eq!(
        hex,
        "00000000000000000000000000000001\
         0000000100000000000000000000000000000000000000000000004d000000086f776e65722d2d41\
         0000006500000003646f6d0000000000"
    );
    assert_eq!(locks.inodelk(claim(3), &part, now), Ok(LockResult::Busy(Vec::new())));
}

#[test]
fn metadata_locks_do_not_conflict_with_data_locks() {
    let locks = Locks::default();
    let now = LockCommand::Set as u32;
    let whole = LockRange { kind: LockKind::Write as u32, ..LockRange::default() };
    let attributes = LockRange { start: METADATA_START, ..whole.clone() };
    assert_eq!(locks.inodelk(claim(1), &whole, now), Ok(LockResult::Done(Vec::new())));
    assert_eq!(locks.inodelk(claim(2), &attributes, now), Ok(LockResult::Done(Vec::new())));
    assert!(matches!(locks.inodelk(claim(3), &attributes, now), Ok(LockResult::Busy(_))));
    let unlock = LockRange { kind: LockKind::Unlock as u32, ..attributes.clone() };
    assert_eq!(locks.inodelk(claim(2), &unlock, now), Ok(LockResult::Done(Vec::new())));
    assert_eq!(locks.inodelk(claim(3), &attributes, now), Ok(LockResult::Done(Vec::new())));
}

#[test]
fn locks_conflict_after_their_replica_set_is_renumbered() {
    let locks = Locks::default();
    let done = Ok(LockResult::Done(Vec::new()));
    let old = || LockRequest { domain: b"v-replicate-1", ..claim(1) };
    let new = || LockRequest { domain: b"v-replicate-0", ..claim(2) };
    let [lock, unlock] = [LockKind::Write, LockKind::Unlock]
        .map(|kind| LockRange { kind: kind as u32, ..LockRange::default() });
    let waits = LockCommand::SetWait as u32;
    assert_eq!(locks.inodelk(old(), &lock, waits), done);
    assert!(matches!(locks.inodelk(new(), &lock, waits), Ok(LockResult::Blocked(_))));
    assert_eq!([old(), new()].map(|it| locks.inodelk_count(&ROOT, Some(it.domain))), [2, 2]);
    assert_eq!(locks.inodelk(old(), &unlock, waits), Ok(LockResult::Done(vec![new().pending_reply])));
    assert_eq!(locks.inodelk(new(), &unlock, waits), done);
    assert_eq!(locks.entrylk(old(), b"f", EntryLockCommand::TryLock as u32), done);
    assert!(matches!(locks.entrylk(new(), b"f", EntryLockCommand::TryLock as u32), Ok(LockResult::Busy(_))));
}

#[test]
fn an_interrupt_cancels_only_blocked_requests() {
    let locks = Locks::default();
    let range = LockRange { kind: LockKind::Write as u32, ..LockRange::default() };
    let ask = |client| {
        let LockRequest { gfid, owner, pending_reply, .. } = claim(client);
        let command = LockCommand::SetWait as u32;
        let request = Lk { gfid, fd: 3, command, range: range.clone(), ..Lk::default() };
        locks.posix_lock(&request, owner, false, pending_reply)
    };
    assert_eq!(ask(1), Ok((LockResult::Done(Vec::new()), None)));
    assert_eq!(ask(2), Ok((LockResult::Blocked(Vec::new()), None)));
    assert_eq!(locks.interrupt(ROOT, &claim(1).owner, &range), [], "a granted lock cannot be interrupted");
    assert_eq!(locks.interrupt(ROOT, &claim(2).owner, &range), [claim(2).pending_reply]);
    assert_eq!(locks.remove_client(ClientId(1)), [], "no request is blocked");
}

#[test]
fn closing_a_descriptor_answers_its_blocked_requests() {
    let locks = Locks::default();
    let range = LockRange { kind: LockKind::Write as u32, ..LockRange::default() };
    for client in [1, 2] {
        let LockRequest { gfid, owner, pending_reply, .. } = claim(client);
        let request =
            Lk { gfid, fd: 3, command: LockCommand::SetWait as u32, range: range.clone(), ..Lk::default() };
        locks.posix_lock(&request, owner, false, pending_reply).unwrap();
    }
    let reply = encode_reply::<LockRange<'_>>(Err(Errno::AGAIN.into()));
    assert_eq!(locks.release(&ROOT, ClientId(2), 3), [PendingReply { reply, ..claim(2).pending_reply }]);
    assert_eq!(locks.release(&ROOT, ClientId(1), 3), [], "no request is blocked");
}

#[test]
fn the_lock_limit_applies_per_client() {
    let locks = Locks::default();
    let now = LockCommand::Set as u32;
    let take = |client, number: u64| {
        let requested =
            LockRange { kind: LockKind::Write as u32, start: number, length: 1, ..LockRange::default() };
        // One lock per inode. The inodes need not exist.
        let gfid = u128::from(number).to_be_bytes();
        locks.inodelk(LockRequest { gfid, ..claim(client) }, &requested, now)
    };
    for number in 0..LOCKS_MAX as u64 {
        assert_eq!(take(1, number), Ok(LockResult::Done(Vec::new())));
    }
    assert_eq!(take(1, u64::MAX - 1), Err(Errno::NOLCK));
    assert_eq!(take(2, u64::MAX - 1), Ok(LockResult::Done(Vec::new())));
    locks.remove_client(ClientId(1));
    assert_eq!(take(1, 7), Ok(LockResult::Done(Vec::new())));
    assert_eq!(locks.table().inodes.len(), 2);
}

#[test]
fn an_expired_lock_can_be_retaken_only_if_no_other_owner_has_had_it() {
    let set = |locks: &Locks, client, kind: LockKind, is_retake: bool| {
        let LockRequest { owner, pending_reply, .. } = claim(client);
        let command = LockCommand::SetWait as u32;
        let range = LockRange { kind: kind as u32, ..LockRange::default() };
        let mut request = Lk { gfid: ROOT, command, range, ..Lk::default() };
        if is_retake {
            request.xdata.push(RETAKE_LOCK.as_bytes(), gluster_format::dict::Value::Int(1));
        }
        locks.posix_lock(&request, owner, false, pending_reply).map(drop)
    };
    for (waits, follows) in [(false, false), (true, false), (false, true)] {
        let locks = Locks::default();
        [1, 3].into_iter().for_each(|connection| locks.identify(ClientId(connection), 7));
        set(&locks, 1, LockKind::Write, false).unwrap();
        waits.then(|| set(&locks, 2, LockKind::Write, false).unwrap());
        locks.remove_client(ClientId(1));
        follows.then(|| set(&locks, 2, LockKind::Write, false).unwrap());
        set(&locks, 2, LockKind::Unlock, false).unwrap();
        let expected = if waits || follows { Err(Errno::AGAIN) } else { Ok(()) };
        assert_eq!(set(&locks, 3, LockKind::Write, true), expected);
        assert_eq!([false, true].map(|is_retake| set(&locks, 3, LockKind::Write, is_retake)), [Ok(()); 2]);
    }
}

/// Sends a blocking LK, and returns the clients that it unblocks.
fn set_posix(
    locks: &Locks,
    client: u64,
    kind: LockKind,
    start: u64,
    length: u64,
    preempts: bool,
) -> Vec<u64> {
    let LockRequest { gfid, owner, pending_reply, .. } = claim(client);
    let range = LockRange { kind: kind as u32, start, length, ..LockRange::default() };
    let request = Lk { gfid, command: LockCommand::SetWait as u32, range, ..Lk::default() };
    match locks.posix_lock(&request, owner, preempts, pending_reply) {
        Ok((LockResult::Done(unblocked), _)) => unblocked.iter().map(|it| it.client.0).collect(),
        Ok(_) => Vec::new(),
        Err(errno) => panic!("client {client} cannot lock: {errno}"),
    }
}

#[test]
fn a_blocked_downgrade_unblocks_the_readers_ahead_of_it() {
    let locks = Locks::default();
    set_posix(&locks, 1, LockKind::Write, 0, 10, false);
    set_posix(&locks, 2, LockKind::Write, 10, 10, false);
    set_posix(&locks, 3, LockKind::Read, 0, 10, false);
    set_posix(&locks, 1, LockKind::Read, 0, 20, false);
    assert_eq!(set_posix(&locks, 2, LockKind::Unlock, 0, 0, false), [1, 3]);
}

fn charged(locks: &Locks) -> [usize; 2] {
    [1, 2].map(|client| locks.table().counts.of(ClientId(client)))
}

#[test]
fn a_blocked_upgrade_does_not_use_up_the_lock_limit() {
    let locks = Locks::default();
    set_posix(&locks, 1, LockKind::Read, 0, 0, false);
    set_posix(&locks, 2, LockKind::Read, 0, 0, false);
    set_posix(&locks, 1, LockKind::Write, 0, 0, false);
    assert_eq!(charged(&locks), [2, 1]);
    assert_eq!(set_posix(&locks, 2, LockKind::Unlock, 0, 0, false), [1]);
    assert_eq!(charged(&locks), [1, 0]);
}

#[test]
fn a_preempted_lock_does_not_use_up_the_lock_limit() {
    let locks = Locks::default();
    set_posix(&locks, 1, LockKind::Write, 0, 0, false);
    set_posix(&locks, 2, LockKind::Write, 0, 0, true);
    assert_eq!(charged(&locks), [0, 1]);
}

#[test]
fn a_reclaimed_lock_is_charged_to_the_new_connection() {
    let locks = Locks::default();
    [3, 1].into_iter().for_each(|connection| locks.identify(ClientId(connection), 7));
    set_posix(&locks, 3, LockKind::Write, 0, 0, false);
    assert_eq!(locks.transfer_posix_locks(ClientId(3), ClientId(2)), Some(1));
    locks.remove_client(ClientId(3));
    assert_eq!(charged(&locks), [0, 1]);
    set_posix(&locks, 1, LockKind::Write, 0, 0, false);
    assert_eq!(charged(&locks), [1, 0]);
}
