//! A machine's files, and the quorum disk that all share.

use std::ffi::OsString;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::time::Duration;

use cluster_format::LEASE_BYTES;
use cluster_node::host::{Sector, Storage};
use conf::Files;

use super::host::SimulatedHost;
use crate::world::{MS, US};

const HANG_POLL: Duration = Duration::from_millis(250);

/// How the disk of /var fails.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum DiskFault {
    Full,
    ReadOnly,
    Hung,
}

impl SimulatedHost {
    fn write(&self, path: &Path, contents: &[u8], needs_space: bool) -> io::Result<()> {
        // The run directory is in memory.
        if path.starts_with(control::run_directory()) {
            if self.is_alive() {
                self.rack.write_file(self.at, path, contents);
            }
            return Ok(());
        }
        let fault = || self.rack.machine(self.at, |machine| machine.disk_fault);
        let take_time = || threads::sleep(Duration::from_nanos(self.rack.draw(100 * US, 10 * MS)));
        take_time();
        while fault() == Some(DiskFault::Hung) {
            threads::sleep(HANG_POLL);
        }
        match fault() {
            Some(DiskFault::ReadOnly) => return Err(ErrorKind::ReadOnlyFilesystem.into()),
            Some(DiskFault::Full) if needs_space => return Err(ErrorKind::StorageFull.into()),
            _ if self.is_alive() => self.rack.write_file(self.at, path, contents),
            _ => {}
        }
        take_time();
        Ok(())
    }

    /// Usually milliseconds.
    fn quorum_disk_latency(&self) -> Duration {
        let stall_ns = self.rack.quorum_disk_stall_ns.with(|stall| *stall);
        let is_stalled = stall_ns > 0 && self.rack.draw(0, 50) == 0;
        Duration::from_nanos(if is_stalled {
            self.rack.draw(0, stall_ns)
        } else {
            self.rack.draw(50 * US, 10 * MS)
        })
    }
}

impl Files for SimulatedHost {
    fn read(&self, path: &Path, _: u64) -> io::Result<Vec<u8>> {
        self.rack
            .machine(self.at, |machine| machine.files.get(path).cloned())
            .ok_or(ErrorKind::NotFound.into())
    }

    fn exists(&self, path: &Path) -> bool {
        self.read(path, 0).is_ok()
    }

    fn names(&self, _: &Path) -> io::Result<Vec<OsString>> {
        Ok(Vec::new())
    }

    fn identity(&self, path: &Path) -> PathBuf {
        path.to_owned()
    }
}

impl Storage for SimulatedHost {
    fn mode(&self, _: &Path) -> io::Result<u32> {
        Ok(0o400)
    }

    fn replace(&self, path: &Path, contents: &[u8]) -> io::Result<()> {
        self.write(path, contents, true)
    }

    fn overwrite(&self, path: &Path, contents: &[u8]) -> io::Result<()> {
        if Files::read(self, path, u64::MAX)?.len() != contents.len() {
            return Err(ErrorKind::InvalidData.into());
        }
        self.write(path, contents, false)
    }

    fn replace_cib(&self, path: &Path, contents: &[u8]) -> io::Result<()> {
        self.write(path, contents, true)
    }

    fn open_sector(&self, _: &Path) -> io::Result<Box<dyn Sector>> {
        Ok(Box::new(QuorumDisk(self.clone())))
    }
}

struct QuorumDisk(SimulatedHost);

impl Sector for QuorumDisk {
    fn read(&self) -> io::Result<[u8; LEASE_BYTES]> {
        let found = self.0.rack.quorum_disk.with(|sector| *sector);
        threads::sleep(self.0.quorum_disk_latency());
        Ok(found)
    }

    /// The write lands even if its sender dies first.
    fn write(&self, bytes: [u8; LEASE_BYTES]) -> io::Result<()> {
        let there = self.0.quorum_disk_latency();
        let rack = self.0.rack.clone();
        self.0.rack.run_outside(move || {
            threads::sleep(there);
            rack.quorum_disk.with(|sector| *sector = bytes);
        });
        threads::sleep(self.0.quorum_disk_latency());
        Ok(())
    }
}
