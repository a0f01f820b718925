//! Tests of growing a mounted file system and adding journals to it.

use gfs2_fs::{DeviceNumber, Error, FileSystem, FileType, NewInode, Options, RedoLog, Stripe};
use rustix::io::Errno;

use crate::disk::Disk;
use crate::fsck;

const NEW: NewInode<'_> = NewInode {
    mode: FileType::Regular as u32 | 0o600,
    umask: 0,
    uid: 0,
    gid: 0,
    device: DeviceNumber { major: 0, minor: 0 },
    target: b"",
    label: None,
};

fn mount(disk: &Disk, options: &Options) -> FileSystem {
    FileSystem::open(Box::new(disk.clone()), options).unwrap()
}

fn check(disk: &Disk) {
    let file = tempfile::NamedTempFile::new().unwrap();
    disk.save(file.path()).unwrap();
    fsck(file.path());
}

/// Writes a new file until ENOSPC, and returns its size in MiB.
fn fill(fs: &FileSystem, name: &[u8]) -> u64 {
    let file = fs.request().create(fs.root().unwrap(), name, &NEW).unwrap().ino;
    for mib in 0.. {
        match fs.request().write(file, mib << 20, &vec![mib as u8; 1 << 20]) {
            Ok(()) => {}
            Err(Error::Refused(Errno::NOSPC)) => return mib,
            Err(why) => panic!("{why}"),
        }
    }
    unreachable!()
}

#[test]
fn a_full_file_system_grows() {
    let disk = Disk::image("nolock-fresh").enlarged(100 << 20);
    let fs = mount(&disk, &Options::default());
    let before = fs.statfs().unwrap();
    let growth = fs.growth().plan_growth(Stripe::default()).unwrap();
    assert_eq!(growth.groups(), 1);
    fill(&fs, b"before");
    while fs.request().create(fs.root().unwrap(), format!("{}", fastrand::u64(..)).as_bytes(), &NEW).is_ok() {
    }
    fs.growth().grow(Stripe::default()).unwrap();
    let after = fs.statfs().unwrap();
    assert!((99 << 8..=100 << 8).contains(&(after.blocks - before.blocks)), "{before:?} {after:?}");
    assert!((97..100).contains(&fill(&fs, b"after")));
    assert!(
        matches!(fs.growth().grow(Stripe::default()), Err(Error::Refused(Errno::NOSPC))),
        "the device is fully used"
    );
    fs.close().unwrap();
    check(&disk);
    assert_eq!(mount(&disk, &Options::default()).statfs().unwrap().blocks, after.blocks);
}

#[test]
fn journals_are_added_and_used() {
    let disk = Disk::image("nolock-fresh").enlarged(100 << 20);
    let fs = mount(&disk, &Options::default());
    fs.growth().grow(Stripe::default()).unwrap();
    assert_eq!(fs.growth().add_journal(8, 1, 7).unwrap(), 2);
    assert_eq!(fs.growth().add_journal(32, 2, 0).unwrap(), 3);
    fs.close().unwrap();
    check(&disk);
    for jid in [1, 2] {
        let fs = mount(&disk, &Options { jid, ..Options::default() });
        fs.request().create(fs.root().unwrap(), format!("{jid}").as_bytes(), &NEW).unwrap();
        fs.close().unwrap();
    }
    check(&disk);
}

#[test]
fn a_journal_that_does_not_fit_is_cleaned_up() {
    let disk = Disk::image("nolock-fresh");
    let fs = mount(&disk, &Options::default());
    let before = fs.statfs().unwrap();
    assert!(matches!(fs.growth().add_journal(1024, 1, 0), Err(Error::Refused(Errno::NOSPC))));
    // The two small per-node files may have been created before the failure.
    let left = before.free - fs.statfs().unwrap().free;
    assert!(left < 300, "{left} blocks leaked");
    fs.close().unwrap();
    check(&disk);
}

/// The daemon dies after growing the file system; the next daemon must see the new resource groups.
#[test]
fn growth_survives_a_daemon_restart() {
    let disk = Disk::image("nolock-fresh").enlarged(100 << 20);
    let redo = RedoLog::new().unwrap();
    let memory = rustix::io::dup(&redo).unwrap();
    let open = |redo| FileSystem::open_with_redo(Box::new(disk.clone()), &Options::default(), Some(redo));
    let (fs, _) = open(redo).unwrap();
    fs.growth().grow(Stripe::default()).unwrap();
    let full = fill(&fs, b"full");
    drop(fs);
    let (fs, _) = open(RedoLog::inherit(memory).unwrap()).unwrap();
    let file = fs.request().lookup(fs.root().unwrap(), b"full").unwrap();
    assert_eq!(file.size, full << 20);
    fs.close().unwrap();
    check(&disk);
}
