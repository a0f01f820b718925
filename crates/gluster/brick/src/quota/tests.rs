use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::SeqCst;
use std::time::Duration;

use gluster_format::dict::{Dict, Value};
use gluster_format::fop::{
    ANONYMOUS_FD, Link, Lookup, MkDir, MkNod, Rename, Reply, Request, RmDir, SetXattr, Truncate, Unlink,
    Write, XattrOp,
};
use gluster_format::quota::{self, Limit, Usage};
use gluster_format::rpc::Caller;
use gluster_format::xdr::{Reader, Xdr};
use gluster_format::{Gfid, ROOT, shard};
use rustix::fs::XattrFlags;
use rustix::io::{Errno, Result};
use tempfile::TempDir;
use uuid::Uuid;

use super::limits::QuotaReport;
use crate::brick::Brick;
use crate::client::{Call, Client, ClientId};
use crate::object::Object;
use crate::policy::{Policy, QuotaPolicy};
use crate::response::Response;
use crate::test_brick::{gfid_xdata, is_root, options};

const VERSION: u32 = 3;

/// A brick with quota that is its volume's only one, so its own sizes stand in for the answers of `quotad`.
struct Site {
    brick: Brick,
    client: Client,
    questions: AtomicUsize,
    _directory: TempDir,
}

fn policy(timeout: Duration) -> Policy {
    let quota = QuotaPolicy {
        is_accounted: true,
        is_enforced: true,
        version: VERSION,
        soft_timeout: timeout,
        hard_timeout: Duration::ZERO,
        ..QuotaPolicy::default()
    };
    Policy { counts_parents: true, quota, ..Policy::default() }
}

fn usage(bytes: i64, files: i64, directories: i64) -> Usage {
    Usage { bytes, files, directories }
}

fn op_ret(reply: &[u8]) -> Result<i32> {
    let Reply { result, errno, body: (), .. } = Reply::read(&mut Reader::new(reply)).expect("a reply");
    if result < 0 { Err(Errno::from_raw_os_error(errno)) } else { Ok(result) }
}

impl Site {
    fn new(test: &str) -> Option<Self> {
        is_root(test).then(|| {
            let directory = tempfile::tempdir().expect("a temporary directory");
            let brick = Brick::open(options(&directory), policy(Duration::ZERO)).expect("a brick");
            Self { brick, client: Client::new(ClientId(1)), questions: 0.into(), _directory: directory }
        })
    }

    fn start(&self, pid: i32, request: &Request<'_>, payload: &[u8]) -> Response {
        let caller = Caller { pid, ..Caller::default() };
        self.brick.serve(&Call { caller: &caller, client: &self.client }, 1, request, payload)
    }

    fn answer(&self, ask: impl FnMut(&Gfid) -> Result<QuotaReport>) -> Vec<Result<i32>> {
        let mut replies: Vec<Result<i32>> = Vec::new();
        self.brick.serve_quota_waiters(Duration::ZERO, ask, |response| {
            replies.extend(response.unblocked.iter().map(|pending| op_ret(&pending.reply)));
        });
        replies
    }

    fn call(&self, pid: i32, request: &Request<'_>, payload: &[u8]) -> Result<i32> {
        let ask = |gfid: &Gfid| {
            self.questions.fetch_add(1, SeqCst);
            let object = self.object(gfid);
            Ok(QuotaReport {
                usage: self.size(gfid),
                parents: self.brick.store().parents(&object, gfid, &object.stat()?)?,
            })
        };
        // A shard's base file leads to further questions.
        let waited = || (0..2).find_map(|_| self.answer(ask).pop()).expect("a reply");
        self.start(pid, request, payload).reply.map_or_else(waited, |reply| op_ret(&reply))
    }

    fn mkdir(&self, parent: Gfid, name: &str) -> Result<Gfid> {
        let gfid = Uuid::new_v4().into_bytes();
        let name = name.as_bytes().into();
        let request = MkDir { parent, name, mode: 0o755, umask: 0, xdata: gfid_xdata(&gfid) };
        self.call(1, &Request::MkDir(request), &[]).map(|_| gfid)
    }

    fn file(&self, parent: Gfid, name: &str, bytes: usize) -> Result<Gfid> {
        let gfid = Uuid::new_v4().into_bytes();
        let name = name.as_bytes().into();
        let request = MkNod { parent, name, mode: 0o100_644, xdata: gfid_xdata(&gfid), ..MkNod::default() };
        self.call(1, &Request::MkNod(request), &[])?;
        self.write(1, gfid, 0, bytes).map(|_| gfid)
    }

    fn write(&self, pid: i32, gfid: Gfid, offset: u64, bytes: usize) -> Result<i32> {
        self.call(pid, &write(gfid, offset, bytes), &vec![1; bytes])
    }

    fn link(&self, gfid: Gfid, new_parent: Gfid, name: &str) -> Result<i32> {
        let request = Link { gfid, new_parent, new_name: name.as_bytes().into(), ..Link::default() };
        self.call(1, &Request::Link(request), &[])
    }

    fn unlink(&self, parent: Gfid, name: &str) -> Result<i32> {
        self.call(
            1,
            &Request::Unlink(Unlink { parent, name: name.as_bytes().into(), ..Unlink::default() }),
            &[],
        )
    }

    fn rename(&self, (old_parent, old): (Gfid, &str), (new_parent, new): (Gfid, &str)) -> Result<i32> {
        let old_name = old.as_bytes().into();
        let new_name = new.as_bytes().into();
        let request = Rename { old_parent, old_name, new_parent, new_name, ..Rename::default() };
        self.call(1, &Request::Rename(request), &[])
    }

    fn lookup(&self, parent: Gfid, name: &str) -> Result<i32> {
        self.call(
            1,
            &Request::Lookup(Lookup { parent, name: name.as_bytes().into(), ..Lookup::default() }),
            &[],
        )
    }

    fn set(&self, pid: i32, gfid: Gfid, name: &str, value: Vec<u8>) -> Result<i32> {
        let values = Dict::from_iter([(name.as_bytes(), Value::Binary(value.into()))]);
        self.call(pid, &Request::SetXattr(SetXattr { gfid, values, ..SetXattr::default() }), &[])
    }

    fn limit(&self, gfid: Gfid, name: &str, hard: i64) -> Result<i32> {
        self.set(-5, gfid, name, Limit { hard, soft_percent: -1 }.encode())
    }

    fn object(&self, gfid: &Gfid) -> Object {
        self.brick.store().inode(gfid).expect("an inode")
    }

    fn size(&self, gfid: &Gfid) -> Usage {
        self.brick.settle_quota();
        let value = self.object(gfid).xattr(&quota::versioned(quota::SIZE, VERSION));
        value.expect("a readable xattr").map_or_else(Usage::default, |v| Usage::decode(&v).expect("a size"))
    }
}

fn write(gfid: Gfid, offset: u64, bytes: usize) -> Request<'static> {
    Request::Write(Write { gfid, fd: ANONYMOUS_FD, offset, size: bytes as u32, ..Write::default() })
}

#[test]
fn sizes_follow_data_and_names() -> Result<()> {
    let Some(site) = Site::new("sizes_follow_data_and_names") else { return Ok(()) };
    let a = site.mkdir(ROOT, "a")?;
    let b = site.mkdir(ROOT, "b")?;
    let inner = site.mkdir(a, "inner")?;
    let gfid = site.file(inner, "f", 5000)?;
    assert_eq!((site.size(&a), site.size(&ROOT)), (usage(5120, 1, 2), usage(5120, 1, 4)));
    site.call(1, &Request::Truncate(Truncate { gfid, offset: 1024, ..Truncate::default() }), &[])?;
    site.rename((a, "inner"), (b, "moved"))?;
    assert_eq!((site.size(&a), site.size(&b)), (usage(0, 0, 1), usage(1024, 1, 2)));
    site.file(a, "g", 512)?;
    site.rename((a, "g"), (inner, "f"))?;
    let rmdir = |parent: Gfid, name: &'static str| {
        site.call(1, &Request::RmDir(RmDir { parent, name: name.as_bytes().into(), ..RmDir::default() }), &[])
    };
    assert_eq!(rmdir(b, "moved"), Err(Errno::NOTEMPTY));
    assert_eq!(site.size(&ROOT), usage(512, 1, 4));
    site.unlink(inner, "f")?;
    rmdir(b, "moved")?;
    assert_eq!(site.size(&ROOT), usage(0, 0, 3));
    Ok(())
}

#[test]
fn a_file_counts_once_in_each_directory_that_links_it() -> Result<()> {
    let Some(site) = Site::new("a_file_counts_once_in_each_directory_that_links_it") else { return Ok(()) };
    let a = site.mkdir(ROOT, "a")?;
    let b = site.mkdir(ROOT, "b")?;
    let file = site.file(a, "one", 512)?;
    site.link(file, a, "two")?;
    site.link(file, b, "three")?;
    site.write(1, file, 512, 512)?;
    assert_eq!((site.size(&a), site.size(&b)), (usage(1024, 1, 1), usage(1024, 1, 1)));
    assert_eq!(site.object(&file).xattr(&quota::parent_count(&a))?, Some(vec![0, 0, 0, 2]));
    site.unlink(a, "one")?;
    site.unlink(b, "three")?;
    assert_eq!((site.size(&a), site.size(&b)), (usage(1024, 1, 1), usage(0, 0, 1)));
    assert_eq!(site.object(&file).xattr(&quota::parent_count(&b))?, None);
    Ok(())
}

#[test]
fn lookups_build_the_figures_and_repair_dirty_or_damaged_ones() -> Result<()> {
    let Some(site) = Site::new("lookups_build_the_figures_and_repair_dirty_or_damaged_ones") else {
        return Ok(());
    };
    site.brick.set_policy(Policy::default()).expect("a policy");
    let a = site.mkdir(ROOT, "a")?;
    let file = site.file(a, "f", 2048)?;
    site.link(file, a, "g")?;
    for gfid in [ROOT, a, file] {
        assert!(!site.object(&gfid).xattr_names()?.iter().any(|name| super::is_bookkeeping(name)));
    }
    site.brick.set_policy(policy(Duration::ZERO)).expect("a policy");
    site.lookup(a, "f")?;
    assert_eq!(site.size(&ROOT), usage(2048, 1, 2));
    let spoil =
        |gfid: &Gfid, name: &str, value: &[u8]| site.object(gfid).set_xattr(name, value, XattrFlags::empty());
    spoil(&a, &quota::versioned(quota::SIZE, VERSION), &usage(9, 9, 9).encode(true))?;
    spoil(&a, quota::DIRTY, b"1\0")?;
    site.lookup(ROOT, "a")?;
    assert_eq!((site.size(&a), site.size(&ROOT)), (usage(2048, 1, 1), usage(2048, 1, 2)));
    assert_eq!(site.object(&a).xattr(quota::DIRTY)?, Some(b"0\0".to_vec()));
    spoil(&file, &quota::contribution(&a, VERSION), b"odd")?;
    site.lookup(a, "f")?;
    assert_eq!(site.size(&ROOT), usage(2048, 1, 2));
    Ok(())
}

#[test]
fn a_limit_shortens_the_last_write_and_stops_what_follows() -> Result<()> {
    let Some(site) = Site::new("a_limit_shortens_the_last_write_and_stops_what_follows") else {
        return Ok(());
    };
    let a = site.mkdir(ROOT, "a")?;
    let inner = site.mkdir(a, "inner")?;
    site.limit(a, quota::LIMIT, 8192)?;
    let file = site.file(inner, "f", 4096)?;
    let outside = site.mkdir(ROOT, "outside")?;
    let large = site.file(outside, "large", 4096)?;
    assert_eq!(site.rename((ROOT, "outside"), (a, "x")), Err(Errno::DQUOT));
    assert_eq!(site.link(large, a, "x"), Err(Errno::DQUOT));
    assert_eq!(site.write(1, file, 4096, 8192), Ok(4096));
    assert_eq!(site.write(1, file, 8192, 1), Err(Errno::DQUOT));
    assert_eq!(site.mkdir(inner, "d"), Err(Errno::DQUOT));
    assert_eq!(site.write(-6, file, 8192, 512), Ok(512));
    assert_eq!(site.rename((inner, "f"), (a, "f")), Ok(0));
    site.unlink(a, "f")?;
    site.limit(a, quota::LIMIT_OBJECTS, 3)?;
    site.file(a, "last", 512)?;
    assert_eq!(site.file(a, "more", 0), Err(Errno::DQUOT));
    Ok(())
}

#[test]
fn usage_is_cached_until_the_soft_limit() -> Result<()> {
    let Some(site) = Site::new("usage_is_cached_until_the_soft_limit") else { return Ok(()) };
    site.brick.set_policy(policy(Duration::from_secs(600))).expect("a policy");
    let file = site.file(ROOT, "f", 512)?;
    assert_eq!(site.questions.load(SeqCst), 0);
    site.limit(ROOT, quota::LIMIT, 10_000)?;
    for (bytes, questions) in [(512, 1), (512, 1), (8000, 2)] {
        site.write(1, file, 0, bytes)?;
        assert_eq!(site.questions.load(SeqCst), questions);
    }
    Ok(())
}

#[test]
fn a_waiting_write_fails_with_quotad_and_ends_with_its_client() -> Result<()> {
    let Some(site) = Site::new("a_waiting_write_fails_with_quotad_and_ends_with_its_client") else {
        return Ok(());
    };
    let file = site.file(ROOT, "f", 0)?;
    site.limit(ROOT, quota::LIMIT, 10_000)?;
    assert_eq!(site.start(1, &write(file, 0, 1), b"x").reply, None);
    assert_eq!(site.answer(|_| Err(Errno::NOTCONN)), [Err(Errno::NOTCONN)]);
    assert_eq!(site.start(1, &write(file, 0, 1), b"x").reply, None);
    site.brick.release_client(&site.client);
    assert_eq!(site.answer(|_| Ok(QuotaReport::default())), []);
    assert_eq!(site.object(&file).stat()?.st_size, 0);
    Ok(())
}

#[test]
fn only_internal_clients_change_limits_and_cleanup_removes_all() -> Result<()> {
    let Some(site) = Site::new("only_internal_clients_change_limits_and_cleanup_removes_all") else {
        return Ok(());
    };
    let a = site.mkdir(ROOT, "a")?;
    let file = site.file(a, "f", 1)?;
    assert_eq!(site.set(1, a, quota::LIMIT, vec![0; 16]), Err(Errno::PERM));
    assert_eq!(site.set(-5, a, quota::LIMIT, vec![0; 3]), Err(Errno::INVAL));
    site.limit(a, quota::LIMIT, 1 << 20)?;
    let clean = |gfid: Gfid| -> Result<usize> {
        site.set(-5, gfid, quota::CLEANUP, b"1".to_vec())?;
        Ok(site.object(&gfid).xattr_names()?.iter().filter(|name| super::is_bookkeeping(name)).count())
    };
    assert_eq!((clean(a)?, clean(file)?), (4, 2));
    site.brick.set_policy(Policy::default()).expect("a policy");
    assert_eq!((clean(a)?, clean(file)?), (0, 0));
    Ok(())
}

#[test]
fn the_bytes_that_glusterfs_has_counted_for_shards_leave_the_root_at_once() -> Result<()> {
    let Some(site) = Site::new("the_bytes_that_glusterfs_has_counted_for_shards") else { return Ok(()) };
    let name = b".shard".into();
    let xdata = gfid_xdata(&shard::DIRECTORY);
    site.call(1, &Request::MkDir(MkDir { parent: ROOT, name, mode: 0o755, umask: 0, xdata }), &[])?;
    let size = quota::versioned(quota::SIZE, VERSION);
    for (gfid, key, directories) in [
        (shard::DIRECTORY, size.clone(), 1),
        (shard::DIRECTORY, quota::contribution(&ROOT, VERSION), 1),
        (ROOT, size, 2),
    ] {
        site.object(&gfid).set_xattr(
            &key,
            &usage(1 << 30, 16, directories).encode(true),
            XattrFlags::empty(),
        )?;
    }
    site.call(
        1,
        &Request::Lookup(Lookup { parent: ROOT, name: b".shard".into(), ..Lookup::default() }),
        &[],
    )?;
    assert_eq!(site.size(&ROOT), usage(0, 0, 2));
    Ok(())
}

#[test]
fn shards_count_and_are_limited_where_their_base_file_is() -> Result<()> {
    let Some(site) = Site::new("shards_count_and_are_limited_where_their_base_file_is") else {
        return Ok(());
    };
    let a = site.mkdir(ROOT, "a")?;
    let b = site.mkdir(ROOT, "b")?;
    let name = b".shard".into();
    let xdata = gfid_xdata(&shard::DIRECTORY);
    site.call(1, &Request::MkDir(MkDir { parent: ROOT, name, mode: 0o755, umask: 0, xdata }), &[])?;
    site.limit(a, quota::LIMIT, 10_240)?;
    let base = site.file(a, "f", 4096)?;
    let add = |bytes: i64| {
        let counters: Vec<u8> = [bytes, 0, bytes / 512, 0].into_iter().flat_map(i64::to_be_bytes).collect();
        let values = Dict::from_iter([(shard::FILE_SIZE.as_bytes(), Value::Binary(counters.into()))]);
        site.call(1, &Request::XattrOp(XattrOp { gfid: base, flags: 1, values, ..XattrOp::default() }), &[])
    };
    let block = site.file(shard::DIRECTORY, &format!("{}.1", Uuid::from_bytes(base)), 4096)?;
    add(8192)?;
    assert_eq!((site.size(&a), site.size(&ROOT)), (usage(8192, 1, 1), usage(8192, 1, 4)));
    assert_eq!(site.write(1, block, 4096, 4096), Err(Errno::DQUOT));
    assert_eq!(site.object(&block).stat()?.st_size, 4096);
    site.rename((a, "f"), (b, "f"))?;
    assert_eq!(site.write(1, block, 4096, 4096), Ok(4096));
    add(4096)?;
    assert_eq!((site.size(&a), site.size(&b)), (usage(0, 0, 1), usage(12_288, 1, 1)));
    assert_eq!(site.rename((b, "f"), (a, "f")), Err(Errno::DQUOT));
    add(-8192)?;
    assert_eq!(site.size(&ROOT), usage(4096, 1, 4));
    site.unlink(b, "f")?;
    assert_eq!(site.size(&ROOT), usage(0, 0, 4));
    Ok(())
}

#[test]
fn a_writer_cannot_outrun_a_cached_report() -> Result<()> {
    let Some(site) = Site::new("a_writer_cannot_outrun_a_cached_report") else { return Ok(()) };
    site.brick.set_policy(policy(Duration::from_secs(600))).expect("a policy");
    site.limit(ROOT, quota::LIMIT, 16 << 20)?;
    let file = site.file(ROOT, "f", 0)?;
    let written = (0..256).take_while(|at| site.write(1, file, at << 18, 1 << 18) == Ok(1 << 18)).count();
    assert_eq!(written, 64);
    assert!(site.questions.load(SeqCst) < 32);
    Ok(())
}

#[test]
fn a_request_leaves_the_ancestors_to_the_next_reader() -> Result<()> {
    let Some(site) = Site::new("a_request_leaves_the_ancestors_to_the_next_reader") else { return Ok(()) };
    let a = site.mkdir(ROOT, "a")?;
    let before = site.size(&ROOT).encode(true);
    site.file(a, "f", 512)?;
    let stored = || site.object(&ROOT).xattr(&quota::versioned(quota::SIZE, VERSION));
    assert_eq!(stored()?, Some(before));
    let xdata = Dict::from_iter([(quota::SIZE.as_bytes(), Value::Uint(1))]);
    site.call(1, &Request::Lookup(Lookup { gfid: ROOT, xdata, ..Lookup::default() }), &[])?;
    assert_eq!(stored()?, Some(usage(512, 1, 2).encode(true)));
    Ok(())
}

#[test]
fn sizes_add_up_after_concurrent_moves_and_writes() -> Result<()> {
    let Some(site) = &Site::new("sizes_add_up_after_concurrent_moves_and_writes") else { return Ok(()) };
    const ROUNDS: u64 = 300;
    let tops = [site.mkdir(ROOT, "a")?, site.mkdir(ROOT, "b")?];
    let moving = site.mkdir(tops[0], "moving")?;
    let inner = site.file(moving, "inner", 0)?;
    let file = site.file(tops[0], "file", 0)?;
    let shuttle = |name| {
        let mut moves = (0..ROUNDS as usize).map(|round| (tops[round % 2], tops[1 - round % 2]));
        moves.try_for_each(|(from, to)| site.rename((from, name), (to, name)).map(drop))
    };
    let grow = |gfid| (0..ROUNDS).try_for_each(|round| site.write(1, gfid, round * 512, 512).map(drop));
    let churn = || {
        (0..ROUNDS)
            .try_for_each(|_| site.file(moving, "brief", 512).and(site.unlink(moving, "brief")).map(drop))
    };
    std::thread::scope(|threads| {
        let all = [
            threads.spawn(|| shuttle("moving")),
            threads.spawn(|| shuttle("file")),
            threads.spawn(|| grow(inner).and(grow(file))),
            threads.spawn(churn),
        ];
        while !all.iter().all(|thread| thread.is_finished()) {
            site.brick.settle_quota();
        }
        all.into_iter().try_for_each(|thread| thread.join().expect("no panic"))
    })?;
    let bytes = 2 * 512 * ROUNDS as i64;
    assert_eq!(tops.map(|top| site.size(&top)), [usage(bytes, 2, 2), usage(0, 0, 1)]);
    assert_eq!(site.size(&ROOT), usage(bytes, 2, 4));
    Ok(())
}
