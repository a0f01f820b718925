use gluster_format::ROOT;
use gluster_format::dict::{Dict, Value};
use gluster_format::fop::{RemoveXattr, Request, SetXattr};
use gluster_format::journal::{FOREIGN_WRITE_XATTR, ForeignWrite, STAMP_XATTR};

use crate::Policy;
use crate::test_brick::TestBrick;

const SESSION: i32 = -1;
const APPLICATION: i32 = 1;

fn set_root_xattr(brick: &TestBrick, pid: i32, name: &str, value: &[u8]) {
    brick.caller.set((pid, b""));
    let values = Dict::from_iter([(name.as_bytes(), Value::Binary(value.into()))]);
    brick.call(&Request::SetXattr(SetXattr { gfid: ROOT, values, ..SetXattr::default() })).unwrap();
}

fn recorded_stamp(brick: &TestBrick) -> Option<Vec<u8>> {
    let mut bytes = [0; 64];
    let length = rustix::fs::getxattr(brick.path_of(""), FOREIGN_WRITE_XATTR, &mut bytes).ok()?;
    Some(ForeignWrite::decode(&bytes[..length]).unwrap().stamp)
}

#[test]
fn only_an_applications_change_under_a_stamp_is_recorded() {
    let Some(brick) = TestBrick::new("only_an_applications_change_is_recorded", Policy::default()) else {
        return;
    };
    brick.caller.set((APPLICATION, b""));
    brick.create("before the session");
    set_root_xattr(&brick, SESSION, STAMP_XATTR, b"first");
    let file = brick.create("copied");
    set_root_xattr(&brick, APPLICATION, "trusted.glusterfs.dht", &[0; 16]);
    let absent = RemoveXattr { gfid: ROOT, name: b"user.absent"[..].into(), ..RemoveXattr::default() };
    brick.call(&Request::RemoveXattr(absent)).unwrap_err();
    assert_eq!(recorded_stamp(&brick), None);

    brick.write(file, b"new").unwrap();
    assert_eq!(recorded_stamp(&brick).unwrap(), b"first");

    set_root_xattr(&brick, SESSION, STAMP_XATTR, b"second");
    let brick = brick.reopen(Policy::default());
    assert_eq!(recorded_stamp(&brick).unwrap(), b"first");
    set_root_xattr(&brick, APPLICATION, "user.own", b"value");
    assert_eq!(recorded_stamp(&brick).unwrap(), b"second");
}
