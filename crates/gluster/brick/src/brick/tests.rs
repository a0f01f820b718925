//! Tests races and power failures between the creation of a name and the rest of its inode.

use gluster_format::dict::{Dict, Value};
use gluster_format::fop::{
    ANONYMOUS_FD, Link, Lookup, MkDir, MkNod, PrePost, Read, Rename, Request, SetXattr, SymLink, Unlink,
    Write, XattrOp,
};
use gluster_format::iatt::{BASIC, LACKS_STORED_TIMES};
use gluster_format::program::Callback;
use gluster_format::rpc::Caller;
use gluster_format::{Gfid, ROOT, brick};
use rustix::fs::FileType;
use rustix::io::Errno;
use uuid::Uuid;

use super::Brick;
use crate::callback::Upcall;
use crate::client::{Call, Client, ClientId};
use crate::incoming::Incoming;
use crate::migration::AVOID_OVERWRITE;
use crate::policy::{Policy, RetentionPolicy};
use crate::request::INTERNAL_FOP;
use crate::store::BrickConfig;
use crate::test_brick::{TestBrick, gfid_xdata, is_root, options, reply_to};

#[test]
fn a_lookup_racing_with_mkdir_does_not_assign_its_own_gfid() {
    if !is_root("a_lookup_racing_with_mkdir_does_not_assign_its_own_gfid") {
        return;
    }
    let brick_dir = tempfile::tempdir().expect("a temporary directory");
    let served = Brick::open(options(&brick_dir), Policy::default()).expect("a brick");
    let names: Vec<(String, Gfid)> =
        (0..300).map(|number| (number.to_string(), Uuid::new_v4().into_bytes())).collect();
    let caller = Caller::default();
    std::thread::scope(|scope| {
        let other = Client::new(ClientId(2));
        let served = &served;
        let caller = &caller;
        let names = &names;
        scope.spawn(move || {
            let call = Call { caller, client: &other };
            for (name, gfid) in names {
                let xdata = gfid_xdata(&Uuid::new_v4().into_bytes());
                let request =
                    Lookup { parent: ROOT, name: name.as_bytes().into(), xdata, ..Lookup::default() };
                let found = loop {
                    match reply_to::<PrePost>(served, &call, Request::Lookup(request.clone()), &[]) {
                        Err(Errno::NOENT) => {}
                        found => break found,
                    }
                };
                let found = found.map(|found| found.pre.gfid);
                assert_eq!(found, Ok(*gfid), "{name}");
            }
        });
        let client = Client::new(ClientId(1));
        let call = Call { caller, client: &client };
        for (name, gfid) in names {
            let name = name.as_bytes().into();
            let request =
                MkDir { parent: ROOT, mode: 0o755, name, xdata: gfid_xdata(gfid), ..MkDir::default() };
            let made = reply_to::<()>(served, &call, Request::MkDir(request), &[]);
            assert_eq!(made, Ok(()));
        }
    });
}

#[test]
fn a_name_without_its_handle_gets_one_when_it_is_looked_up() {
    if !is_root("a_name_without_its_handle_gets_one_when_it_is_looked_up") {
        return;
    }
    let brick_dir = tempfile::tempdir().expect("a temporary directory");
    let options = options(&brick_dir);
    let served = Brick::open(options.clone(), Policy::default()).expect("a brick");
    let caller = Caller::default();
    let client = Client::new(ClientId(1));
    let call = Call { caller: &caller, client: &client };
    let gfids: [Gfid; 3] = std::array::from_fn(|_| Uuid::new_v4().into_bytes());
    let [directory, file, link] = &gfids;
    let parent = ROOT;
    let mode = 0o755;
    let request =
        MkDir { parent, mode, name: b"old"[..].into(), xdata: gfid_xdata(directory), ..MkDir::default() };
    assert!(reply_to::<()>(&served, &call, Request::MkDir(request), &[]).is_ok());
    let mode = FileType::RegularFile.as_raw_mode() | 0o644;
    let request =
        MkNod { parent, mode, name: b"file"[..].into(), xdata: gfid_xdata(file), ..MkNod::default() };
    assert!(reply_to::<()>(&served, &call, Request::MkNod(request), &[]).is_ok());
    let name = b"link"[..].into();
    let target = b"nowhere"[..].into();
    let request = SymLink { parent, name, target, xdata: gfid_xdata(link), ..SymLink::default() };
    assert!(reply_to::<()>(&served, &call, Request::SymLink(request), &[]).is_ok());
    let handle = |gfid: &Gfid| brick_dir.path().join(&*brick::handle(gfid));
    let old_target = std::fs::read_link(handle(directory)).expect("a directory's handle");
    let old_name = b"old"[..].into();
    let new_name = b"directory"[..].into();
    let request = Rename { old_parent: ROOT, old_name, new_parent: ROOT, new_name, ..Rename::default() };
    assert!(reply_to::<()>(&served, &call, Request::Rename(request), &[]).is_ok());
    drop(served);

    // Leave the directory with a stale handle and the other inodes with none.
    gfids.iter().for_each(|gfid| std::fs::remove_file(handle(gfid)).expect("a handle"));
    std::os::unix::fs::symlink(old_target, handle(directory)).expect("the old handle");
    let served = Brick::open(options, Policy::default()).expect("a brick");
    for (name, gfid) in ["directory", "file", "link"].into_iter().zip(&gfids) {
        let request = Lookup { parent: ROOT, name: name.as_bytes().into(), ..Lookup::default() };
        assert!(
            reply_to::<PrePost>(&served, &call, Request::Lookup(request), &[]).is_ok(),
            "{name} is not found by name"
        );
        let request = Lookup { gfid: *gfid, ..Lookup::default() };
        assert!(
            reply_to::<PrePost>(&served, &call, Request::Lookup(request), &[]).is_ok(),
            "{name} is not found by gfid"
        );
    }
}

#[test]
fn migration_does_not_overwrite_client_writes() {
    if !is_root("migration_does_not_overwrite_client_writes") {
        return;
    }
    let brick_dir = tempfile::tempdir().expect("a temporary directory");
    let served = Brick::open(options(&brick_dir), Policy::default()).expect("a brick");
    let caller = Caller::default();
    let client = Client::new(ClientId(1));
    let call = Call { caller: &caller, client: &client };
    let gfid = Uuid::new_v4().into_bytes();
    let mode = FileType::RegularFile.as_raw_mode() | 0o644;
    let parent = ROOT;
    let xdata = gfid_xdata(&gfid);
    let request = MkNod { parent, mode, name: b"file"[..].into(), xdata, ..MkNod::default() };
    assert!(reply_to::<()>(&served, &call, Request::MkNod(request), &[]).is_ok());
    let xdata_with = |key: &'static str| Dict::from_iter([(key.as_bytes(), Value::text("1"))]);
    let write = |key, bytes: &[u8]| {
        let fd = ANONYMOUS_FD;
        let size = bytes.len() as u32;
        let xdata = xdata_with(key);
        reply_to::<()>(
            &served,
            &call,
            Request::Write(Write { gfid, fd, size, xdata, ..Write::default() }),
            bytes,
        )
    };
    assert_eq!(write(AVOID_OVERWRITE, b"old"), Ok(()));
    assert_eq!(write(brick::PROTECT_WRITES, b"new"), Ok(()));
    assert_eq!(write(AVOID_OVERWRITE, b"old"), Err(Errno::BUSY));
    assert_eq!(std::fs::read(brick_dir.path().join("file")).expect("the file"), b"new");
    // The rebalance process restarts the copy.
    let request = Lookup { gfid, xdata: xdata_with("glusterfs.clean.writexattr"), ..Lookup::default() };
    assert!(reply_to::<PrePost>(&served, &call, Request::Lookup(request), &[]).is_ok());
    assert_eq!(write(AVOID_OVERWRITE, b"now"), Ok(()));
}

/// GlusterFS's rebalance process starts by setting the commit hash, which it sends as a number.
#[test]
fn a_number_is_stored_as_decimal_text() {
    if !is_root("a_number_is_stored_as_decimal_text") {
        return;
    }
    let brick_dir = tempfile::tempdir().expect("a temporary directory");
    let served = Brick::open(options(&brick_dir), Policy::default()).expect("a brick");
    let caller = Caller::default();
    let client = Client::new(ClientId(1));
    let name = "trusted.glusterfs.dht.commithash";
    let values = Dict::from_iter([(name.as_bytes(), Value::Uint(42))]);
    let request = SetXattr { gfid: ROOT, values, ..SetXattr::default() };
    assert!(
        reply_to::<()>(&served, &Call { caller: &caller, client: &client }, Request::SetXattr(request), &[])
            .is_ok()
    );
    assert_eq!(served.store.tree().root.object().xattr(name), Ok(Some(b"42\0".to_vec())));
}

#[test]
fn a_thin_arbiter_never_blames_both_bricks() {
    if !is_root("a_thin_arbiter_never_blames_both_bricks") {
        return;
    }
    let brick_dir = tempfile::tempdir().expect("a temporary directory");
    let config = BrickConfig { volume_id: Uuid::nil(), ..options(&brick_dir) };
    let served = Brick::open(config, Policy { is_thin_arbiter: true, ..Policy::default() }).expect("a brick");
    let caller = Caller::default();
    let client = Client::new(ClientId(1));
    let add = |first: i32, second: i32| {
        let counter = |count: i32| Value::Binary(count.to_be_bytes().to_vec().into());
        let values = Dict::from_iter([
            (&b"trusted.afr.w-client-0"[..], counter(first)),
            (b"trusted.afr.w-client-1", counter(second)),
        ]);
        let request = XattrOp { gfid: ROOT, values, ..XattrOp::default() };
        reply_to::<()>(&served, &Call { caller: &caller, client: &client }, Request::XattrOp(request), &[])
    };
    let refused = Err(Errno::INVAL);
    assert_eq!([add(1, 1), add(1, 0), add(0, 1), add(0, 0)], [refused, Ok(()), refused, Ok(())]);
    assert_eq!([add(-1, 0), add(0, 1)], [Ok(()), Ok(())]);
    assert_eq!(served.store.tree().root.object().xattr(brick::VOLUME_ID), Ok(None));
}

#[test]
fn a_start_removes_directories_among_the_unlinked_files() {
    if !is_root("a_start_removes_directories_among_the_unlinked_files") {
        return;
    }
    let brick_dir = tempfile::tempdir().expect("a temporary directory");
    let unlinked = brick_dir.path().join(".glusterfs/unlink");
    std::fs::create_dir_all(unlinked.join("a/b")).unwrap();
    std::fs::write(unlinked.join("a/file"), "").unwrap();
    std::fs::write(brick_dir.path().join("kept"), "").unwrap();
    std::os::unix::fs::symlink(brick_dir.path(), unlinked.join("link")).unwrap();
    Brick::open(options(&brick_dir), Policy::default()).expect("a brick");
    assert_eq!(std::fs::read_dir(unlinked).unwrap().count(), 0);
    assert!(brick_dir.path().join("kept").exists());
}

#[test]
fn a_changed_xattr_is_invalidated_and_counted() {
    let invalidation_timeout = Some(std::time::Duration::from_secs(600));
    let policy = Policy { invalidation_timeout, ..Policy::default() };
    let Some(served) = TestBrick::new("a_changed_xattr_is_invalidated_and_counted", policy) else { return };
    let gfid = served.create("file").gfid;
    let other = Call { caller: &Caller::default(), client: &Client::new(ClientId(2)) };
    reply_to::<()>(&served, &other, Request::Lookup(Lookup { gfid, ..Lookup::default() }), &[]).unwrap();
    let values = Dict::from_iter([(&b"trusted.a"[..], Value::text("1"))]);
    let response = served.send(&Request::SetXattr(SetXattr { gfid, values, ..SetXattr::default() }), &[]);
    assert_eq!(response.upcalls.iter().map(|upcall| upcall.client).collect::<Vec<_>>(), [ClientId(2)]);
    let [total, _] = served.profile(false);
    assert_eq!(Vec::from_iter(total.upcalls), [("CI_IATT".to_owned(), 1), ("CI_XATTR".to_owned(), 1)]);
}

#[test]
fn a_directory_that_was_removed_on_the_brick_is_not_found_by_gfid() {
    let Some(served) = TestBrick::new("a_directory_that_was_removed", Policy::default()) else { return };
    let gfid = Uuid::new_v4().into_bytes();
    let name = b"gone"[..].into();
    let xdata = gfid_xdata(&gfid);
    let mkdir = Request::MkDir(MkDir { parent: ROOT, mode: 0o755, name, xdata, ..MkDir::default() });
    let lookup = Request::Lookup(Lookup { gfid, ..Lookup::default() });
    for _ in 0..2 {
        assert_eq!([served.call(&mkdir), served.call(&lookup)], [Ok(0), Ok(0)]);
        std::fs::remove_dir(served.path_of("gone")).unwrap();
        assert_eq!(served.call(&lookup), Err(Errno::NOENT));
    }
}

#[test]
fn a_deleted_file_is_listed_while_it_is_open_and_cannot_get_a_name() {
    let Some(served) = TestBrick::new("a_deleted_file_is_listed", Policy::default()) else { return };
    let (file, name) = (served.create("file"), &b"file"[..]);
    let listed = || std::fs::read_dir(served.path_of(".glusterfs/unlink")).unwrap().count();
    assert_eq!(
        served.call(&Request::Unlink(Unlink { parent: ROOT, name: name.into(), ..Unlink::default() })),
        Ok(0)
    );
    assert_eq!((served.write(file, b"data"), listed()), (Ok(4), 1));
    let link = Link { gfid: file.gfid, new_parent: ROOT, new_name: name.into(), ..Link::default() };
    let mut xdata = gfid_xdata(&file.gfid);
    xdata.push(INTERNAL_FOP.as_bytes(), Value::text("yes"));
    let mknod = MkNod { parent: ROOT, name: name.into(), xdata, ..MkNod::default() };
    assert_eq!(
        [Request::Link(link), Request::MkNod(mknod)].map(|it| served.call(&it)),
        [Err(Errno::NOENT); 2]
    );
    assert_eq!((served.release(file), listed()), (Ok(0), 0));
}

#[test]
fn self_heal_names_an_open_file_that_has_lost_its_only_name_here() {
    let Some(served) = TestBrick::new("self_heal_names_an_open_file", Policy::default()) else { return };
    let file = served.create("first");
    let unlink = Unlink { parent: ROOT, name: b"first"[..].into(), ..Unlink::default() };
    assert_eq!((served.call(&Request::Unlink(unlink)), served.write(file, b"data")), (Ok(0), Ok(4)));

    let xdata = Dict::from_iter([(gluster_format::brick::RESTORES_NAME.as_bytes().to_vec(), Value::Int(1))]);
    let link = Link { gfid: file.gfid, new_parent: ROOT, new_name: b"second"[..].into(), xdata };
    assert_eq!((served.call(&Request::Link(link)), served.release(file)), (Ok(0), Ok(0)));
    for path in ["second", &gluster_format::brick::handle(&file.gfid)] {
        assert_eq!(std::fs::read(served.path_of(path)).unwrap(), b"data");
    }
    assert_eq!(std::fs::read_dir(served.path_of(".glusterfs/unlink")).unwrap().count(), 0);
}

#[test]
fn options_that_forbid_leases_recall_them() {
    let Some(served) = TestBrick::new("options_that_forbid_leases_recall_them", Policy::default()) else {
        return;
    };
    let request = Request::Lookup(Lookup { gfid: ROOT, ..Lookup::default() });
    let call = &Call { caller: &Caller::default(), client: &served.client };
    let incoming = Incoming { call, xid: 1, request: &request, payload: &[], is_compound: true };
    let is_leased = || served.pipeline.serve(&incoming).1.grants.0[0].is_leased;
    assert!(is_leased());
    served.set_policy(Policy { retention: Some(RetentionPolicy::default()), ..Policy::default() }).unwrap();
    assert_eq!(served.tick().0, [Upcall::new(served.client.id, Callback::RecallLease, &ROOT)]);
    served.release_client(&served.client);
    assert!(!is_leased());
}

#[test]
fn only_a_mount_learns_that_times_are_not_stored() {
    let Some(served) = TestBrick::new("only_a_mount_learns", Policy::default()) else { return };
    served.create("file");
    let request = Lookup { parent: ROOT, name: b"file"[..].into(), ..Lookup::default() };
    let call = &Call { caller: &Caller::default(), client: &served.client };
    let flags =
        || reply_to::<PrePost>(&served, call, Request::Lookup(request.clone()), &[]).unwrap().pre.flags;
    assert_eq!(flags(), BASIC);
    served.identify(&served.client, 1);
    assert_eq!(flags(), BASIC | LACKS_STORED_TIMES);
}

#[test]
fn another_name_for_a_link_file_keeps_its_xattrs() {
    let Some(served) = TestBrick::new("another_name_for_a_link_file", Policy::default()) else { return };
    for name in ["first", "second"] {
        let mut xdata = gfid_xdata(&[7; 16]);
        for key in ["glusterfs-internal-fop", brick::LINK_TO, "trusted.ec.size"] {
            xdata.push(key.as_bytes(), Value::Binary(name.as_bytes().into()));
        }
        let request =
            MkNod { parent: ROOT, name: name.as_bytes().into(), mode: 0o101_000, xdata, ..MkNod::default() };
        assert_eq!(served.call(&Request::MkNod(request)), Ok(0));
    }
    let stored = |key| served.store.inode(&[7; 16]).unwrap().xattr(key).unwrap().unwrap();
    assert_eq!([stored("trusted.ec.size"), stored(brick::LINK_TO)], [&b"first"[..], b"second"]);
}

#[test]
fn large_reads_are_spliced_only_under_a_lease() {
    let Some(served) = TestBrick::new("large_reads_are_spliced", Policy::default()) else { return };
    let file = served.create("file");
    let data = (0..300_000).map(|at| (at % 251) as u8).collect::<Vec<u8>>();
    served.write(file, &data).unwrap();
    let call = &Call { caller: &Caller::default(), client: &served.client };
    for (is_compound, offset) in [(false, 0), (true, 0), (true, 77), (true, 299_999), (true, 300_000)] {
        let request =
            &Request::Read(Read { gfid: file.gfid, fd: file.fd, offset, size: 1 << 18, ..Read::default() });
        let payload =
            served.pipeline.serve(&Incoming { call, xid: 1, request, payload: &[], is_compound }).0.payload;
        assert_eq!(matches!(payload, crate::Payload::Pages(..)), is_compound);
        assert!(
            payload.append_to(Vec::new()).unwrap().iter().eq(data[offset as usize..].iter().take(1 << 18))
        );
    }
}
