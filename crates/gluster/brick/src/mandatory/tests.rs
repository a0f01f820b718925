use gluster_format::dict::{Dict, Value};
use gluster_format::fop::{InodeLk, LockCommand, LockRange, Read, RemoveXattr, SetXattr, Truncate, Write};

use super::*;
use crate::MandatoryPolicy;
use crate::policy::Policy;
use crate::response::PendingReply;
use crate::test_brick::{File, TestBrick, status};

fn with(test: &str, is_forced: bool, allows_fencing: bool) -> Option<TestBrick> {
    let mandatory_locking = Some(MandatoryPolicy { is_forced, allows_fencing });
    TestBrick::new(test, Policy { mandatory_locking, ..Policy::default() })
}

/// A request for the first 10 bytes.
fn lk(File { gfid, fd }: File, kind: LockKind) -> Lk<'static> {
    let range = LockRange { kind: kind as u32, length: 10, pid: 100, ..LockRange::default() };
    Lk { gfid, fd, command: LockCommand::Set as u32, kind: kind as u32, range, ..Lk::default() }
}

fn lock(brick: &TestBrick, owner: &'static [u8], file: File, kind: LockKind) -> Result<i32> {
    brick.caller.set((7, owner));
    brick.call(&Request::Lk(lk(file, kind)))
}

fn write_at(File { gfid, fd }: File, offset: u64) -> Request<'static> {
    Request::Write(Write { gfid, fd, offset, size: 4, ..Write::default() })
}

fn read(File { gfid, fd }: File) -> Request<'static> {
    Request::Read(Read { gfid, fd, size: 4, ..Read::default() })
}

#[test]
fn io_waits_for_the_lock_of_another_owner() {
    let Some(brick) = with("io_waits_for_the_lock_of_another_owner", true, false) else { return };
    let holder = brick.create("file");
    let other = brick.create("file");
    assert_eq!(lock(&brick, b"a", holder, LockKind::Write), Ok(0));
    assert_eq!(brick.write(other, b"mine"), Ok(4), "the owner may use any descriptor");
    brick.caller.set((7, b""));
    assert_eq!(brick.write(holder, b"kept"), Ok(4), "a mount names no owner");
    assert_eq!(brick.call(&write_at(other, 10)), Ok(4));
    let truncate = Request::Truncate(Truncate { gfid: other.gfid, ..Truncate::default() });
    assert_eq!(brick.call(&truncate), Err(Errno::AGAIN));
    assert_eq!(brick.send(&read(other), &[]).reply, None);
    assert_eq!(brick.send(&write_at(other, 8), b"late").reply, None);
    assert_eq!(brick.retry_locked_io(), []);

    assert_eq!(lock(&brick, b"a", holder, LockKind::Read), Ok(0));
    let [PendingReply { reply, .. }] = &brick.retry_locked_io()[..] else { panic!("only the read goes on") };
    assert!(status(reply) == Ok(4) && reply.ends_with(b"kept"));
    assert_eq!(lock(&brick, b"a", holder, LockKind::Unlock), Ok(0));
    assert_eq!((brick.retry_locked_io().len(), &brick.content("file")[8..12]), (1, &b"late"[..]));
}

#[test]
fn only_marked_locks_are_mandatory_in_optimal_mode_and_a_transaction_never_waits() {
    let Some(brick) = with("only_marked_locks_are_mandatory", false, false) else { return };
    let file = brick.create("file");
    assert_eq!(lock(&brick, b"a", file, LockKind::Write), Ok(0));
    brick.caller.set((7, b"b"));
    assert_eq!(brick.write(file, b"data"), Ok(4));
    brick.caller.set((7, b"a"));
    let xdata = Dict::from_iter([(&b"glusterfs.lk.lkmode"[..], Value::Uint(1))]);
    assert_eq!(brick.call(&Request::Lk(Lk { xdata, ..lk(file, LockKind::Write) })), Ok(0));
    brick.caller.set((7, b"b"));
    let Lk { gfid, command, kind, range, .. } = lk(file, LockKind::Write);
    assert_eq!(
        brick.call(&Request::InodeLk(InodeLk { gfid, command, kind, range, ..InodeLk::default() })),
        Ok(0)
    );
    assert_eq!(brick.write(file, b"data"), Err(Errno::AGAIN));
}

#[test]
fn a_fenced_file_serves_only_the_latest_holder() {
    let Some(brick) = with("a_fenced_file_serves_only_the_latest_holder", true, false) else { return };
    let file = brick.create("file");
    let gfid = file.gfid;
    let name = brick::FENCED.as_bytes();
    let values = Dict::from_iter([(name, Value::text("1"))]);
    let fence = Request::SetXattr(SetXattr { gfid, values, ..SetXattr::default() });
    assert_eq!(brick.call(&fence), Err(Errno::INVAL));
    let mandatory_locking = Some(MandatoryPolicy { is_forced: true, allows_fencing: true });
    brick.set_policy(Policy { mandatory_locking, ..Policy::default() }).unwrap();
    assert_eq!((brick.call(&fence), brick.call(&read(file))), (Ok(0), Err(Errno::BUSY)));

    for owner in [b"a", b"b"] {
        assert_eq!(lock(&brick, owner, file, LockKind::Write), Ok(0));
        assert_eq!(
            [brick.call(&write_at(file, 6)), brick.call(&write_at(file, 7))],
            [Ok(4), Err(Errno::BUSY)]
        );
    }
    brick.caller.set((0, b"a"));
    assert_eq!(brick.call(&Request::Lk(lk(file, LockKind::Write))), Err(Errno::AGAIN), "a restored lock");
    assert_eq!(brick.write(file, b"data"), Err(Errno::BUSY));

    assert_eq!(lock(&brick, b"b", file, LockKind::Unlock), Ok(0));
    let unfence = Request::RemoveXattr(RemoveXattr { gfid, name: name.into(), ..RemoveXattr::default() });
    assert_eq!((brick.call(&unfence), brick.truncate(file)), (Ok(0), Ok(0)));
}
