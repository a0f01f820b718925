//! A power failure must not damage a file whose blocks have recently belonged to another.

use std::io;
use std::sync::Arc;

use block::Device;
use gfs2_fs::{FileSystem, FileType, NewInode, Options};
use parking_lot::Mutex;

use crate::disk::Disk;

type Hook = Arc<Mutex<Option<Box<dyn FnOnce() + Send>>>>;

/// Calls the hook at the next flush, which is in the middle of a commit.
struct HookedDisk(Disk, Hook);

impl Device for HookedDisk {
    fn size_bytes(&self) -> u64 {
        self.0.size_bytes()
    }

    fn read_at(&self, into: &mut [u8], offset: u64) -> io::Result<()> {
        self.0.read_at(into, offset)
    }

    fn write_at(&self, from: &[u8], offset: u64) -> io::Result<()> {
        self.0.write_at(from, offset)
    }

    fn flush(&self) -> io::Result<()> {
        self.1.lock().take().into_iter().for_each(|hook| hook());
        self.0.flush()
    }

    fn discard(&self, offset: u64, len: u64) -> io::Result<()> {
        self.0.discard(offset, len)
    }
}

fn mount(device: impl Device + 'static) -> FileSystem {
    FileSystem::open(Box::new(device), &Options::default()).unwrap()
}

fn create(fs: &FileSystem, name: &[u8], content: &[u8]) -> u64 {
    let mode = FileType::Regular as u32 | 0o644;
    let new = NewInode { mode, ..NewInode::default() };
    let ino = fs.request().create(fs.root().unwrap(), name, &new).unwrap().ino;
    fs.request().write(ino, 0, content).unwrap();
    ino
}

fn remove(fs: &FileSystem, name: &[u8]) {
    assert!(
        fs.request()
            .delete_unlinked(fs.request().unlink(fs.root().unwrap(), name, false).unwrap().0)
            .unwrap()
    );
}

#[track_caller]
fn assert_survives_a_power_failure(disk: &Disk, name: &[u8], content: &[u8]) {
    let fs = mount(disk.fork());
    let mut bytes = vec![0; content.len()];
    fs.request().read(fs.request().lookup(fs.root().unwrap(), name).unwrap().ino, 0, &mut bytes).unwrap();
    assert!(bytes == content, "the file starts with {:?}", &bytes[..4]);
}

#[test]
fn a_revoke_does_not_cancel_the_next_use_of_its_block() {
    let disk = Disk::image("nolock-fresh");
    let fs = mount(disk.clone());
    let block = create(&fs, b"first", b"");
    fs.journal().sync().unwrap();
    remove(&fs, b"first");
    fs.journal().sync().unwrap();
    assert_eq!(create(&fs, b"second", b""), block);
    remove(&fs, b"second");
    assert_eq!(create(&fs, b"third", b"kept"), block);
    fs.journal().sync().unwrap();
    assert_survives_a_power_failure(&disk, b"third", b"kept");
}

#[test]
fn a_block_that_a_commit_in_progress_allocates_is_not_reused() {
    let disk = Disk::image("nolock-fresh");
    let hook = Hook::default();
    let fs = Arc::new(mount(HookedDisk(disk.clone(), hook.clone())));
    create(&fs, b"first", &[1; 10_000]);
    let concurrent = fs.clone();
    *hook.lock() = Some(Box::new(move || {
        remove(&concurrent, b"first");
        create(&concurrent, b"second", &[2; 10_000]);
    }));
    fs.journal().sync().unwrap();
    assert_survives_a_power_failure(&disk, b"first", &[1; 10_000]);
    fs.journal().sync().unwrap();
    assert_survives_a_power_failure(&disk, b"second", &[2; 10_000]);
}

#[test]
fn an_allocation_waits_for_the_commit_that_frees_its_blocks() {
    let hook = Hook::default();
    let fs = mount(HookedDisk(Disk::image("nolock-fresh"), hook.clone()));
    let old = create(&fs, b"old", b"");
    let new = create(&fs, b"new", b"");
    fs.request().allocate(old, 0..(fs.statfs().unwrap().free - 100) * 4096, false).unwrap();
    fs.journal().sync().unwrap();
    remove(&fs, b"old");
    let (begun, has_begun) = std::sync::mpsc::channel();
    *hook.lock() = Some(Box::new(move || {
        begun.send(()).unwrap();
        std::thread::sleep(std::time::Duration::from_millis(200));
    }));
    std::thread::scope(|scope| {
        scope.spawn(|| fs.journal().sync().unwrap());
        has_begun.recv().unwrap();
        fs.request().write(new, 0, &vec![1; 1 << 20]).unwrap();
    });
}
