//! Reads and writes of one file wait only for the writes that they overlap.

use std::io;
use std::sync::{Arc, Barrier};
use std::time::Duration;

use block::Device;
use gfs2_fs::{FileSystem, FileType, NewInode, Options};

use crate::disk::Disk;

const SLOW: [u8; 4096] = [9; 4096];

/// A write of `SLOW` waits twice at the barrier.
struct SlowDisk(Disk, Arc<Barrier>);

impl Device for SlowDisk {
    fn size_bytes(&self) -> u64 {
        self.0.size_bytes()
    }
    fn read_at(&self, into: &mut [u8], offset: u64) -> io::Result<()> {
        self.0.read_at(into, offset)
    }
    fn write_at(&self, from: &[u8], offset: u64) -> io::Result<()> {
        if from == SLOW {
            self.1.wait();
            self.1.wait();
        }
        self.0.write_at(from, offset)
    }
    fn flush(&self) -> io::Result<()> {
        self.0.flush()
    }
    fn discard(&self, offset: u64, len: u64) -> io::Result<()> {
        self.0.discard(offset, len)
    }
}

#[test]
fn a_slow_write_delays_only_its_own_blocks() {
    let barrier = Arc::new(Barrier::new(2));
    let disk = SlowDisk(Disk::image("dlm-fresh"), Arc::clone(&barrier));
    let fs = FileSystem::open(Box::new(disk), &Options { is_nolock: true, ..Options::default() }).unwrap();
    let new = NewInode { mode: FileType::Regular as u32, ..NewInode::default() };
    let ino = fs.request().create(fs.root().unwrap(), b"file", &new).unwrap().ino;
    fs.request().write(ino, 0, &[1; 4096]).unwrap();
    let byte_at = |offset| {
        let mut byte = [0];
        fs.request().read(ino, offset, &mut byte).map(|_| byte[0]).unwrap()
    };
    std::thread::scope(|scope| {
        scope.spawn(|| fs.request().write(ino, 4096, &SLOW).unwrap());
        barrier.wait();
        let overlapping = scope.spawn(|| byte_at(5000));
        fs.request().write(ino, 0, &[2]).unwrap();
        fs.request().write(ino, 8192, &[3]).unwrap();
        let others = [0, 8192].map(byte_at);
        std::thread::sleep(Duration::from_millis(20));
        barrier.wait();
        assert_eq!((others, overlapping.join().unwrap()), ([2, 3], 9));
    });
}
