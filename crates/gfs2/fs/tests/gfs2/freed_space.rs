//! The space of a removed file is available at once, although its deletion runs in the background.

use std::sync::mpsc::channel;
use std::time::Duration;

use gfs2_fs::{FileSystem, NewInode, Options, QuotaId, QuotaMode};

use crate::disk::Disk;

const OWNER: u32 = 1000;

fn mount(quota: QuotaMode) -> FileSystem {
    FileSystem::open(Box::new(Disk::image("nolock-fresh")), &Options { quota, ..Options::default() }).unwrap()
}

fn create(fs: &FileSystem, name: &[u8]) -> u64 {
    let new = NewInode { mode: 0o100_600, uid: OWNER, ..NewInode::default() };
    fs.request().create(fs.root().unwrap(), name, &new).unwrap().ino
}

/// Removes a file of `bytes`, and runs `next` while a slow worker deletes it.
fn during_a_deletion<T>(fs: &FileSystem, bytes: u64, next: impl FnOnce() -> T) -> T {
    let ino = create(fs, b"old");
    fs.request().allocate(ino, 0..bytes, false).unwrap();
    fs.journal().sync().unwrap();
    fs.unlinked().add(fs.request().unlink(fs.root().unwrap(), b"old", false).unwrap().0);
    fs.unlinked().forget(ino, 1);
    let (begun, has_begun) = channel();
    std::thread::scope(|scope| {
        scope.spawn(|| {
            fs.deleter().run(|_| {
                begun.send(()).unwrap();
                std::thread::sleep(Duration::from_millis(200));
                false
            });
        });
        has_begun.recv().unwrap();
        let result = next();
        fs.unlinked().stop_delete_worker();
        result
    })
}

#[test]
fn an_allocation_waits_instead_of_failing_with_enospc() {
    let fs = mount(QuotaMode::Off);
    let new = create(&fs, b"new");
    let bytes = (fs.statfs().unwrap().free - 100) * 4096;
    during_a_deletion(&fs, bytes, || fs.request().allocate(new, 0..1 << 20, false)).unwrap();
}

#[test]
fn an_allocation_waits_instead_of_failing_with_edquot() {
    let fs = mount(QuotaMode::On);
    let new = create(&fs, b"new");
    fs.quotas().set_limits(QuotaId::User(OWNER), 300, 0).unwrap();
    during_a_deletion(&fs, 1 << 20, || fs.request().allocate(new, 0..1 << 20, false)).unwrap();
}

#[test]
fn statfs_counts_a_removed_file_as_free() {
    let fs = mount(QuotaMode::Off);
    let free = || {
        fs.unlinked().wait_for_deletions();
        fs.statfs().unwrap().free
    };
    assert_eq!(free(), during_a_deletion(&fs, 1 << 20, free));
}
