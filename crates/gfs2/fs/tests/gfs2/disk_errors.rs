//! A disk error that costs only overwrites leaves the file system mounted.

use std::io;
use std::os::fd::AsFd;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

use block::Device;
use gfs2_fs::{FileSystem, FileType, NewInode, Options, RedoLog, WriteMode};

use crate::disk::{Disk, Event};

const BLOCK: usize = 4096;

#[derive(Clone, Copy, PartialEq)]
enum Failing {
    /// As below a page cache.
    Flushes,
    Writes,
}

struct FailingDisk(Disk, Failing, Arc<AtomicBool>);

impl FailingDisk {
    fn check(&self, request: Failing) -> io::Result<()> {
        if self.1 == request && self.2.load(Relaxed) { Err(io::Error::other("broken")) } else { Ok(()) }
    }
}

impl Device for FailingDisk {
    fn size_bytes(&self) -> u64 {
        self.0.size_bytes()
    }
    fn read_at(&self, into: &mut [u8], offset: u64) -> io::Result<()> {
        self.0.read_at(into, offset)
    }
    fn write_at(&self, from: &[u8], offset: u64) -> io::Result<()> {
        self.check(Failing::Writes).and_then(|()| self.0.write_at(from, offset))
    }
    fn flush(&self) -> io::Result<()> {
        self.check(Failing::Flushes).and_then(|()| self.0.flush())
    }
    fn discard(&self, offset: u64, len: u64) -> io::Result<()> {
        self.0.discard(offset, len)
    }
}

fn open(disk: impl Device + 'static) -> FileSystem {
    FileSystem::open(Box::new(disk), &Options { is_nolock: true, ..Options::default() }).unwrap()
}

/// Creates and syncs two files, each with a block, a hole and half a block.
fn two_files(fs: &FileSystem) -> [u64; 2] {
    let new = NewInode { mode: FileType::Regular as u32, ..NewInode::default() };
    [b"a", b"b"].map(|name| {
        let ino = fs.request().create(fs.root().unwrap(), name, &new).unwrap().ino;
        fs.request().write(ino, 0, &[1; BLOCK]).unwrap();
        fs.request().write(ino, 2 * BLOCK as u64, &[1; BLOCK / 2]).unwrap();
        fs.journal().sync().unwrap();
        ino
    })
}

fn broken(failing: Failing) -> (FileSystem, [u64; 2], Arc<AtomicBool>) {
    let is_broken = Arc::new(AtomicBool::new(false));
    let fs = open(FailingDisk(Disk::image("dlm-fresh"), failing, Arc::clone(&is_broken)));
    let files = two_files(&fs);
    is_broken.store(true, Relaxed);
    (fs, files, is_broken)
}

/// Offsets at which a write of 100 bytes fills the hole, or grows the file within its last block.
const NO_OVERWRITES: [u64; 2] = [BLOCK as u64, 5 * BLOCK as u64 / 2 - 50];

#[test]
fn a_lost_overwrite_is_charged_to_its_file() {
    let (fs, [a, b], is_broken) = broken(Failing::Flushes);
    fs.request().write(a, 10, &[2; 100]).unwrap();
    fs.journal().sync_data().unwrap();
    is_broken.store(false, Relaxed);
    fs.journal().sync().unwrap();
    assert_eq!(
        [Some(a), Some(b), None].map(|ino| fs.journal().last_write_failure(ino)),
        [Some(1), None, Some(1)]
    );
    fs.close().unwrap();

    let (fs, [a, b], is_broken) = broken(Failing::Writes);
    assert!(
        fs.request().write(a, 10, &[2; 100]).is_err()
            && fs.request().write_in_mode(b, 10, &[2; 100], WriteMode::Direct).is_err()
    );
    assert_eq!(
        [Some(a), Some(b), None].map(|ino| fs.journal().last_write_failure(ino)),
        [Some(1), None, Some(1)]
    );
    is_broken.store(false, Relaxed);
    fs.close().unwrap();
}

#[test]
fn the_next_daemon_knows_of_a_lost_overwrite() {
    let disk = Disk::image("dlm-fresh");
    let is_broken = Arc::new(AtomicBool::new(false));
    let redo = RedoLog::new().unwrap();
    let start = || {
        let device = Box::new(FailingDisk(disk.clone(), Failing::Flushes, Arc::clone(&is_broken)));
        let redo = RedoLog::inherit(redo.as_fd().try_clone_to_owned().unwrap()).unwrap();
        let options = Options { is_nolock: true, ..Options::default() };
        FileSystem::open_with_redo(device, &options, Some(redo)).unwrap().0
    };
    let fs = start();
    let [a, b] = two_files(&fs);
    fs.request().write(a, 10, &[2; 100]).unwrap();
    is_broken.store(true, Relaxed);
    fs.journal().sync_data().unwrap();
    is_broken.store(false, Relaxed);
    drop(fs);
    let fs = start();
    assert_eq!(
        [Some(a), Some(b), None].map(|ino| fs.journal().last_write_failure(ino)),
        [Some(1), None, Some(1)]
    );
}

#[test]
fn any_other_lost_write_withdraws() {
    for failing in [Failing::Flushes, Failing::Writes] {
        for offset in NO_OVERWRITES {
            let (fs, [a, b], _) = broken(failing);
            let _ = fs.request().write(a, 10, &[2; 100]);
            assert!(
                fs.request().write(b, offset, &[2; 100]).and_then(|()| fs.journal().sync_data()).is_err()
            );
            assert!(fs.withdrawn().is_some());
        }
    }
}

#[test]
fn synced_data_survives_a_power_cut_and_an_overwrite_needs_no_commit() {
    for offset in [10].into_iter().chain(NO_OVERWRITES) {
        let disk = Disk::image("dlm-fresh");
        let fs = open(disk.clone());
        let [a, _] = two_files(&fs);
        disk.take_events();
        fs.request().write(a, offset, &[2; 100]).unwrap();
        fs.journal().sync_data().unwrap();
        let events = disk.take_events();
        assert!(matches!(events.last(), Some(Event::Flush)));
        assert_eq!(events.len() == 2, offset == 10);
        let mut read = [0; 100];
        assert_eq!(open(disk.fork()).request().read(a, offset, &mut read).unwrap(), 100);
        assert_eq!(read, [2; 100]);
    }
}
