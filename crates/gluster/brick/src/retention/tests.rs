use gluster_format::open_flags::O_TRUNC;
use std::os::unix::fs::MetadataExt;

use gluster_format::ROOT;
use gluster_format::fop::{Discard, Link, Open, Rename, RmDir, SetAttr, Truncate, Unlink, Write};

use super::*;
use crate::policy::Policy;
use crate::test_brick::TestBrick;

const HOUR: RetentionPolicy =
    RetentionPolicy { period_s: 3600, commit_period_s: 3600, is_enterprise: false, is_deletable: true };

fn with(test: &str, retention: RetentionPolicy) -> Option<TestBrick> {
    TestBrick::new(test, Policy { retention: Some(retention), ..Policy::default() })
}

fn written(brick: &TestBrick, name: &str) -> Gfid {
    let file = brick.create(name);
    assert_eq!((brick.write(file, b"kept"), brick.release(file)), (Ok(4), Ok(0)));
    file.gfid
}

fn set(brick: &TestBrick, gfid: Gfid, valid: i32, attributes: Iatt) -> Result<i32> {
    brick.call(&Request::SetAttr(SetAttr { gfid, attributes, valid, ..SetAttr::default() }))
}

fn chmod(brick: &TestBrick, gfid: Gfid, mode: u32) {
    assert_eq!(set(brick, gfid, MODE, Iatt { mode, ..Iatt::default() }), Ok(0));
}

fn unlink(name: &str) -> Request<'_> {
    Request::Unlink(Unlink { parent: ROOT, name: name.as_bytes().into(), ..Unlink::default() })
}

fn write(gfid: Gfid) -> Request<'static> {
    Request::Write(Write { gfid, fd: ANONYMOUS_FD, size: 4, ..Write::default() })
}

fn state(brick: &TestBrick, gfid: Gfid) -> Option<String> {
    text(&brick.store().inode(&gfid).unwrap(), STATE).unwrap()
}

#[test]
fn a_retained_file_resists_every_change_by_applications() {
    let Some(brick) = with("a_retained_file_resists_every_change_by_applications", HOUR) else { return };
    let gfid = written(&brick, "file");
    let other = written(&brick, "other");
    chmod(&brick, gfid, 0o444);
    chmod(&brick, gfid, 0o644);
    assert_eq!((state(&brick, gfid).as_deref(), state(&brick, other)), (Some("3/3600/3600"), None));
    let rename = |old: &'static [u8], new: &'static [u8]| {
        let old_name = old.into();
        let new_name = new.into();
        Request::Rename(Rename {
            old_parent: ROOT,
            new_parent: ROOT,
            old_name,
            new_name,
            ..Rename::default()
        })
    };
    for request in [
        write(gfid),
        Request::Truncate(Truncate { gfid, ..Truncate::default() }),
        Request::Open(Open { gfid, flags: O_WRONLY | O_TRUNC, ..Open::default() }),
        Request::Discard(Discard { gfid, fd: ANONYMOUS_FD, size: 4, ..Discard::default() }),
        Request::Link(Link { gfid, new_parent: ROOT, new_name: b"link"[..].into(), ..Link::default() }),
        rename(b"file", b"moved"),
        rename(b"other", b"file"),
        unlink("file"),
        Request::RmDir(RmDir { parent: ROOT, name: b"tree"[..].into(), flags: 1, ..RmDir::default() }),
    ] {
        assert_eq!(brick.call(&request), Err(Errno::ROFS), "{request:?}");
    }
    assert_eq!((brick.content("file"), brick.call(&write(other))), (b"kept".to_vec(), Ok(4)));
    brick.caller.set((-6, b""));
    assert_eq!(brick.call(&write(gfid)), Ok(4), "self-heal is exempt");
}

#[test]
fn an_idle_file_is_committed_once_it_is_closed_and_can_be_deleted_after_its_retention() {
    let at_once = RetentionPolicy { period_s: 0, commit_period_s: 0, is_deletable: false, ..HOUR };
    let Some(brick) = with("an_idle_file_is_committed", at_once) else { return };
    let gfid = written(&brick, "file");
    assert_eq!(state(&brick, gfid).as_deref(), Some("3/0/0"));
    assert_eq!(brick.call(&unlink("file")), Err(Errno::ROFS));
    assert_eq!(state(&brick, gfid).as_deref(), Some("1/0/0"));
    let retention = Some(RetentionPolicy { is_deletable: true, ..at_once });
    brick.set_policy(Policy { retention, ..Policy::default() }).unwrap();
    assert_eq!((brick.call(&write(gfid)), brick.call(&unlink("file"))), (Err(Errno::ROFS), Ok(0)));

    let file = brick.create("abandoned");
    brick.release_client(&brick.client);
    assert_eq!(state(&brick, file.gfid).as_deref(), Some("3/0/0"));
}

#[test]
fn only_a_relaxed_retention_can_be_shortened() {
    for (is_enterprise, shortened, expected) in
        [(false, Ok(0), "3/60/3600"), (true, Err(Errno::ROFS), "11/7200/3600")]
    {
        let Some(brick) = with("only_a_relaxed_retention", RetentionPolicy { is_enterprise, ..HOUR }) else {
            return;
        };
        let gfid = written(&brick, "file");
        chmod(&brick, gfid, 0o444);
        let committed = brick.path_of("file").metadata().unwrap().atime() - 3600;
        let end_after = |s: i64| set(&brick, gfid, ATIME, Iatt { atime: committed + s, ..Iatt::default() });
        assert_eq!([end_after(7200), end_after(60), end_after(-60)], [Ok(0), shortened, Err(Errno::ROFS)]);
        chmod(&brick, gfid, 0o400);
        assert_eq!(state(&brick, gfid).as_deref(), Some(expected));
    }
}

#[test]
fn a_damaged_state_protects_the_file() {
    let Some(brick) = with("a_damaged_state_protects_the_file", HOUR) else { return };
    let gfid = written(&brick, "file");
    set_text(&brick.store().inode(&gfid).unwrap(), STATE, "3/x").unwrap();
    assert_eq!(brick.call(&unlink("file")), Err(Errno::ROFS));
}
