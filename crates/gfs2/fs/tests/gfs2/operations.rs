//! Tests of single-node operations, including random sequences checked against a model and by `fsck.gfs2`.

use std::os::fd::AsFd;
use std::path::Path;

use block::FileDevice;
use fastrand::Rng;
use gfs2_format::BlockSize;
use gfs2_fs::{
    AttributeChanges, Credentials, DeviceNumber, Error, FileSystem, Flags, NewInode, Options, QuotaId,
    QuotaMode, RedoLog, RequestContext, Stripe, Timestamp,
};
use gfs2_tools::make::{Image, NewFileSystem};
use rustix::io::Errno;

use crate::disk::{Disk, Event, unpack};
use crate::fsck;
use crate::model::Model;

fn run(seed: u64, steps: usize) {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(file.path(), unpack("nolock-fresh.img")).unwrap();
    run_on(file.path(), seed, steps);
}

/// Creates an image file with a new `lock_nolock` file system.
fn make(bytes: u64, block_bytes: u32) -> tempfile::NamedTempFile {
    let file = tempfile::NamedTempFile::new().unwrap();
    file.as_file().set_len(bytes).unwrap();
    let block = BlockSize::new(block_bytes).unwrap();
    let wanted = NewFileSystem {
        block,
        blocks: bytes >> block.shift(),
        journals: 1,
        journal_mib: 8,
        quota_change_mib: 1,
        group_mib: 32,
        stripe: Stripe::default(),
        format: 1802,
        lock_proto: "lock_nolock".to_owned(),
        lock_table: String::new(),
        uuid: [7; 16],
        time_s: 1,
        sequences: Vec::new(),
        inherits_jdata: false,
    };
    let device = FileDevice::open(file.path(), true).unwrap();
    Image::new(&wanted).unwrap().write(&device, |_| {}).unwrap();
    file
}

/// Runs random operations with every block size below 4 KiB.
#[test]
fn small_blocks() {
    for bytes in [512, 1024, 2048] {
        run_on(make(128 << 20, bytes).path(), u64::from(bytes), 500);
    }
}

/// Listing a large directory while it changes returns each unchanged entry exactly once.
#[test]
fn a_large_directory_is_listed_while_it_changes() {
    const FILES: u32 = 100_000;
    const NEW: NewInode<'_> = NewInode {
        mode: 0o100_600,
        umask: 0,
        uid: 0,
        gid: 0,
        device: DeviceNumber { major: 0, minor: 0 },
        target: b"",
        label: None,
    };
    let file = make(1 << 30, 4096);
    let fs = FileSystem::open(Box::new(FileDevice::open(file.path(), true).unwrap()), &Options::default());
    let fs = fs.unwrap();
    let root = fs.root().unwrap();
    let dir = fs.request().create(root, b"large", &NewInode { mode: 0o040_700, ..NEW }).unwrap().ino;
    let name = |number: u32| format!("file {number}").into_bytes();
    // Only the entries matter, so they are all links to one file.
    let file_ino = fs.request().create(root, b"file", &NEW).unwrap().ino;
    for number in 0..FILES {
        fs.request().link(file_ino, dir, &name(number)).unwrap();
    }
    let mut seen = Vec::new();
    let mut from = 0;
    let mut step = 0;
    loop {
        let entries = fs.request().list(dir, from, 1000).unwrap();
        let Some(last) = entries.last() else { break };
        from = last.next;
        seen.extend(entries.into_iter().map(|entry| entry.name));
        // Remove every tenth entry and add new ones during the listing.
        for number in (step * 1000..(step + 1) * 1000).step_by(10).filter(|number| *number < FILES) {
            fs.request().unlink(dir, &name(number), false).unwrap();
            fs.request().link(file_ino, dir, format!("new {number}").as_bytes()).unwrap();
        }
        step += 1;
    }
    let mut stayed: Vec<_> = seen.into_iter().filter(|name| name.starts_with(b"file")).collect();
    stayed.retain(|name| !name.ends_with(b"0"));
    stayed.sort_unstable();
    let mut expected: Vec<_> = (0..FILES).filter(|number| number % 10 != 0).map(name).collect();
    expected.sort_unstable();
    assert!(stayed == expected, "{} names of {}", stayed.len(), expected.len());
    fs.close().unwrap();
    fsck(file.path());
}

fn run_on(image: &Path, seed: u64, steps: usize) {
    let open =
        || FileSystem::open(Box::new(FileDevice::open(image, true).unwrap()), &Options::default()).unwrap();
    let mut fs = open();
    let mut rng = Rng::with_seed(seed);
    let mut model = Model::new(&fs);
    let mut counts = std::collections::BTreeMap::new();
    for step in 0..steps {
        if step % 500 == 499 {
            model.check(&fs);
            fs.close().unwrap();
            fsck(image);
            fs = open();
            model.check(&fs);
        }
        let (what, result) = model.step(&fs, &mut rng);
        *counts.entry((what, result.is_ok())).or_insert(0_u32) += 1;
        assert!(
            !matches!(result, Err(Error::Withdrawn(_) | Error::Disk(_))),
            "seed {seed}, step {step}, {what}: {result:?}"
        );
    }
    model.check(&fs);
    fs.close().unwrap();
    fsck(image);
    // Most operations must succeed, or the test proves little.
    eprintln!("{counts:?}");
    let done: u32 = counts.iter().filter(|((_, is_ok), _)| *is_ok).map(|(_, count)| count).sum();
    assert!(done as usize > steps * 3 / 4, "{counts:?}");
}

/// The kernel's writeback cache may deliver writes after a file has become immutable.
#[test]
fn cached_writes_reach_a_file_made_immutable() {
    let fs = FileSystem::open(Box::new(Disk::image("nolock-fresh")), &Options::default()).unwrap();
    let new = NewInode { mode: 0o100_600, ..NewInode::default() };
    let ino = fs.request().create(fs.root().unwrap(), b"file", &new).unwrap().ino;
    fs.request().set_flags(ino, Flags::IMMUTABLE, Flags::IMMUTABLE).unwrap();
    fs.request().write(ino, 0, b"before").unwrap();
    let mtime = Some(Timestamp { s: 7, ns: 0 });
    let now = AttributeChanges { mtime, ..AttributeChanges::default() };
    assert!(matches!(fs.request().set_attributes(ino, &now), Err(Error::Refused(rustix::io::Errno::PERM))));
    assert_eq!(
        fs.request()
            .set_attributes(ino, &AttributeChanges { ignored_flags: Flags::IMMUTABLE, ..now })
            .unwrap()
            .mtime
            .s,
        7
    );
}

#[test]
fn a_read_reports_its_holes() {
    let fs = FileSystem::open(Box::new(Disk::image("nolock-fresh")), &Options::default()).unwrap();
    let new = NewInode { mode: 0o100_600, ..NewInode::default() };
    let ino = fs.request().create(fs.root().unwrap(), b"file", &new).unwrap().ino;
    fs.request().write(ino, 8192, b"data").unwrap();
    fs.request().resize(ino, 20_000).unwrap();
    let read = fs.request().read_for_page_cache(ino, 4096, &mut [0; 1 << 16]).unwrap();
    assert_eq!((read.len, read.holes), (20_000 - 4096, vec![4096..8192, 12_288..20_000]));
}

/// A file handle comes from a user or an NFS client, and may name any block.
#[test]
fn only_the_number_of_a_linked_inode_resolves() {
    let fs = FileSystem::open(Box::new(Disk::image("nolock-fresh")), &Options::default()).unwrap();
    let root = fs.root().unwrap();
    let new = NewInode { mode: 0o040_700, ..NewInode::default() };
    let [kept, removed] =
        [&b"kept"[..], b"removed"].map(|name| fs.request().create(root, name, &new).unwrap().ino);
    fs.request().unlink(root, b"removed", true).unwrap();
    let resolves = |ino: &u64| match fs.request().lookup_by_number(*ino) {
        Err(Error::Refused(Errno::STALE)) => false,
        found => found.unwrap().ino == *ino,
    };
    let found = (0..kept.max(removed) + 10).chain([u64::MAX]).filter(resolves).collect::<Vec<_>>();
    assert_eq!(found, [root.min(kept), root.max(kept)]);
    assert_eq!([kept, root].map(|dir| fs.request().lookup_parent(dir).unwrap().ino), [root; 2]);
    assert!(matches!(fs.request().lookup_parent(removed), Err(Error::Refused(Errno::STALE))));
}

#[test]
fn trimming_refuses_impossible_ranges() {
    let fs = FileSystem::open(Box::new(Disk::image("nolock-fresh")), &Options::default()).unwrap();
    for (range, min_bytes) in [(0..0, 0), (0..100, 0), (1 << 40..u64::MAX, 0), (0..u64::MAX, 1 << 40)] {
        assert!(matches!(fs.request().trim(range, min_bytes), Err(Error::Refused(Errno::INVAL))));
    }
}

/// Access times follow the `relatime` rules.
#[test]
fn access_times_follow_relatime() {
    let fs = FileSystem::open(Box::new(Disk::image("nolock-fresh")), &Options::default()).unwrap();
    let new = NewInode { mode: 0o100_600, ..NewInode::default() };
    let ino = fs.request().create(fs.root().unwrap(), b"file", &new).unwrap().ino;
    assert!(fs.request().update_atime(ino, false).unwrap(), "the first read after creation updates atime");
    assert!(!fs.request().update_atime(ino, false).unwrap());
    assert!(fs.request().update_atime(ino, true).unwrap());
    fs.request().write(ino, 0, b"new").unwrap();
    assert!(fs.request().update_atime(ino, false).unwrap());
    let inode = fs.request().attributes(ino).unwrap();
    assert!(inode.atime > inode.mtime);
    fs.request().set_flags(ino, Flags::NO_ATIME, Flags::NO_ATIME).unwrap();
    assert!(!fs.request().update_atime(ino, true).unwrap());
    fs.quiescer().freeze().unwrap();
    assert!(!fs.request().update_atime(ino, true).unwrap(), "a read does not block while frozen");
}

struct Caller {
    is_privileged: bool,
}

impl Credentials for Caller {
    fn may_exceed_quota(&self) -> bool {
        self.is_privileged
    }
}

/// As in the kernel, a caller with `CAP_SYS_RESOURCE` may exceed a quota, and the usage is still counted.
#[test]
fn a_quota_limit_spares_privileged_callers() {
    const OWNER: u32 = 1000;
    let options = Options { quota: QuotaMode::On, ..Options::default() };
    let fs = FileSystem::open(Box::new(Disk::image("nolock-fresh")), &options).unwrap();
    let new = NewInode { mode: 0o100_600, uid: OWNER, ..NewInode::default() };
    let ino = fs.request().create(fs.root().unwrap(), b"file", &new).unwrap().ino;
    fs.quotas().set_limits(QuotaId::User(OWNER), 10, 0).unwrap();
    assert_eq!(fs.request().room_for(ino).unwrap(), 9 * 4096);
    let more = vec![1; 20 * 4096];
    let refused = fs.request().write(ino, 0, &more);
    assert!(matches!(refused, Err(Error::Refused(Errno::DQUOT))), "{refused:?}");
    let write_as = |caller: &Caller| {
        fs.request_with(RequestContext { caller: Some(caller), ..RequestContext::default() })
            .write(ino, 0, &more)
    };
    assert!(matches!(write_as(&Caller { is_privileged: false }), Err(Error::Refused(Errno::DQUOT))));
    write_as(&Caller { is_privileged: true }).unwrap();
    // Twenty data blocks and the dinode.
    assert_eq!(fs.quotas().usage(QuotaId::User(OWNER)).unwrap().used, 21);
    assert!(fs.request().write(ino, 20 * 4096, &more).is_err());
}

/// While the mount is read-only, the journal is clean, all earlier changes are on disk, and nothing is
/// written.
#[test]
fn switching_to_read_only_leaves_a_clean_journal() {
    let new = NewInode { mode: 0o100_600, ..NewInode::default() };
    let disk = Disk::image("nolock-fresh");
    let options = Options { quota: QuotaMode::Account, ..Options::default() };
    let fs = FileSystem::open(Box::new(disk.clone()), &options).unwrap();
    let root = fs.root().unwrap();
    for name in ["one", "two"] {
        let ino = fs.request().create(root, name.as_bytes(), &new).unwrap().ino;
        fs.request().write(ino, 0, &[1; 10_000]).unwrap();
        fs.quiescer().set_read_only(true).unwrap();
        disk.take_events();
        let spectator = Options { spectator: true, ..Options::default() };
        let seen = FileSystem::open(Box::new(disk.fork()), &spectator).unwrap();
        assert_eq!(seen.request().lookup(root, name.as_bytes()).unwrap().size, 10_000);

        let refused = [
            fs.request().write(ino, 0, b"more"),
            fs.request().create(root, b"three", &new).map(drop),
            fs.quiescer().freeze(),
        ];
        assert!(refused.iter().all(|done| matches!(done, Err(Error::Refused(Errno::ROFS)))), "{refused:?}");
        assert!(!fs.request().update_atime(ino, true).unwrap());
        fs.journal().flush_if_due(true).and_then(|()| fs.quotas().sync()).unwrap();
        assert!(disk.take_events().iter().all(|event| matches!(event, Event::Flush)));
        fs.quiescer().set_read_only(false).unwrap();
    }
    fs.quiescer().set_read_only(true).unwrap();
    disk.take_events();
    fs.close().unwrap();
    drop(fs);

    let fs = FileSystem::open(Box::new(disk.clone()), &Options { read_only: true, ..options }).unwrap();
    assert!(fs.request().create(root, b"three", &new).is_err());
    assert!(disk.take_events().iter().all(|event| matches!(event, Event::Flush)));
    fs.quiescer().set_read_only(false).unwrap();
    fs.request().create(root, b"three", &new).unwrap();
    fs.close().unwrap();
    let image = tempfile::NamedTempFile::new().unwrap();
    disk.save(image.path()).unwrap();
    crate::fsck(image.path());
}

/// Simulates repeated crashes of a GFS2 mount's daemon. Each new daemon must recover all operations that had
/// completed, even those not yet committed to the journal.
#[test]
fn restarted_daemons_redo_uncommitted_operations() {
    restart_daemons(&Options::default(), 40);
}

#[test]
fn restarted_daemons_redo_buffered_writes() {
    restart_daemons(&Options { is_device_uncached: true, ..Options::default() }, 6);
}

fn restart_daemons(options: &Options, lives: u64) {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(file.path(), unpack("nolock-fresh.img")).unwrap();
    let redo = RedoLog::new().unwrap();
    let memory = redo.as_fd().try_clone_to_owned().unwrap();
    let open = |redo| {
        let device = Box::new(FileDevice::open(file.path(), true).unwrap());
        FileSystem::open_with_redo(device, options, Some(redo)).unwrap()
    };
    let restart = || open(RedoLog::inherit(memory.try_clone().unwrap()).unwrap());
    let (mut fs, _) = open(redo);
    let mut rng = Rng::with_seed(1);
    let mut model = Model::new(&fs);
    for life in 1..lives {
        for _ in 0..rng.usize(0..80) {
            let (what, result) = model.step(&fs, &mut rng);
            assert!(!matches!(result, Err(Error::Withdrawn(_) | Error::Disk(_))), "{what}: {result:?}");
            if rng.u8(..) < 3 {
                fs.journal().sync().unwrap();
            }
        }
        let name = format!("life {life}").into_bytes();
        let new = NewInode { mode: 0o100_600, ..NewInode::default() };
        let root = fs.root().unwrap();
        let context = RequestContext { id: Some(life), ..RequestContext::default() };
        let made = fs.request_with(context).create(root, &name, &new).unwrap();
        drop(fs);
        // Some daemons die before they answer any request.
        for _ in 0..rng.u8(0..3) {
            drop(restart());
        }
        let done;
        (fs, done) = restart();
        assert!(done.contains(&life));
        assert_eq!(fs.request().lookup(root, &name).unwrap(), made);
        fs.request().unlink(root, &name, false).unwrap();
        fs.request().delete_unlinked(made.ino).unwrap();
        model.check(&fs);
    }
    fs.quiescer().freeze().unwrap();
    drop(fs);
    let (fs, _) = restart();
    fsck(file.path());
    assert!(matches!(fs.quiescer().freeze(), Err(Error::Refused(rustix::io::Errno::BUSY))));
    fs.quiescer().thaw().unwrap();
    fs.close().unwrap();
    fsck(file.path());
}

#[test]
fn random_operations_match_the_model() {
    let seed = std::env::var("SEED").ok().and_then(|seed| seed.parse().ok());
    for seed in seed.map_or(0..4, |seed| seed..seed + 1) {
        run(seed, 2000);
    }
}
