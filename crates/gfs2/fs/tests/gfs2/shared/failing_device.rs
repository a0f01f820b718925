//! A device that fails after a set number of writes, as when its node loses power.

use std::io;
use std::sync::Arc;
use std::sync::atomic::AtomicI64;
use std::sync::atomic::Ordering::Relaxed;

use block::Device;

use crate::disk::Disk;

/// A node's path to the shared disk, which fails after a set number of writes.
pub struct DiskPath {
    pub disk: Disk,
    pub writes_left: AtomicI64,
}

impl DiskPath {
    pub fn has_failed(&self) -> bool {
        self.writes_left.load(Relaxed) < 0
    }
}

pub struct FailingDevice(pub Arc<DiskPath>);

impl Device for FailingDevice {
    fn size_bytes(&self) -> u64 {
        self.0.disk.size_bytes()
    }

    fn read_at(&self, into: &mut [u8], offset: u64) -> io::Result<()> {
        if self.0.has_failed() {
            Err(io::ErrorKind::NotConnected.into())
        } else {
            self.0.disk.read_at(into, offset)
        }
    }

    fn write_at(&self, from: &[u8], offset: u64) -> io::Result<()> {
        if self.0.writes_left.fetch_sub(1, Relaxed) <= 0 {
            self.0.writes_left.store(-1, Relaxed);
            return Err(io::ErrorKind::NotConnected.into());
        }
        self.0.disk.write_at(from, offset)
    }

    fn flush(&self) -> io::Result<()> {
        if self.0.has_failed() { Err(io::ErrorKind::NotConnected.into()) } else { self.0.disk.flush() }
    }

    fn discard(&self, _: u64, _: u64) -> io::Result<()> {
        Ok(())
    }
}
