//! A small shared disk as the witness: its one sector is read and written without any cache in between.

use std::fs::File;
use std::io::{ErrorKind, Write as _};
use std::os::unix::fs::FileExt;
use std::path::Path;

use cluster_format::{LEASE_BYTES, LeaseRecord, NotAWitness};
use rustix::fs::{Mode, OFlags, open};

use crate::clock::now;
use crate::node::Node;

/// Direct I/O wants its memory aligned as the disk's sectors are.
#[repr(align(4096))]
struct Sector([u8; LEASE_BYTES]);

/// The witness of a cluster whose configuration has this digest.
pub struct Disk {
    file: File,
    digest: [u8; 8],
}

impl Disk {
    /// Opens it.
    ///
    /// # Errors
    /// It is not there, or not this cluster's.
    pub fn open(device: &Path, digest: [u8; 8]) -> Result<Self, String> {
        let named = |why: String| format!("{}: {why}", device.display());
        let flags = OFlags::RDWR | OFlags::DIRECT | OFlags::DSYNC | OFlags::CLOEXEC;
        let file = open(device, flags, Mode::empty()).map_err(|why| named(why.to_string()))?;
        let disk = Self { file: file.into(), digest };
        disk.read().map_err(|why| match why.downcast::<NotAWitness>() {
            Ok(why) => {
                named(format!("{why}\n`lockstep cluster make-witness {}` makes it one", device.display()))
            }
            Err(why) => named(why.to_string()),
        })?;
        Ok(disk)
    }

    /// Makes a disk this cluster's witness. What is on it is lost.
    ///
    /// # Errors
    /// It cannot be written, or has something on it and `is_forced` is not said.
    pub fn make(device: &Path, digest: [u8; 8], is_forced: bool) -> Result<(), String> {
        let named = |why: std::io::Error| format!("{}: {why}", device.display());
        let mut file = File::options().read(true).write(true).open(device).map_err(named)?;
        let mut there = [0; LEASE_BYTES];
        file.read_exact_at(&mut there, 0).map_err(|why| match why.kind() {
            ErrorKind::UnexpectedEof => format!("{}: shorter than {LEASE_BYTES} bytes", device.display()),
            _ => named(why),
        })?;
        let is_free = there.iter().all(|byte| *byte == 0);
        if !is_free && !is_forced {
            return Err(format!("{}: there is something on it; `--force` overwrites it", device.display()));
        }
        let sector = LeaseRecord::default().encode(digest);
        file.write_all(&sector).and_then(|()| file.sync_all()).map_err(named)
    }

    fn read(&self) -> Result<LeaseRecord, Box<dyn std::error::Error>> {
        let mut sector = Sector([0; LEASE_BYTES]);
        self.file.read_exact_at(&mut sector.0, 0)?;
        Ok(LeaseRecord::decode(&sector.0, self.digest)?)
    }

    fn write(&self, record: &LeaseRecord) -> std::io::Result<()> {
        self.file.write_all_at(&Sector(record.encode(self.digest)).0, 0)
    }
}

/// Has the disk's vote whenever this node needs it. A disk that does not answer gives none, and is waited for as long as the process lives.
pub fn watch(disk: &Disk, node: &Node) {
    let Some(mut lease) = node.lease() else { return };
    let mut said = String::new();
    loop {
        let began = now();
        let turn = disk.read().and_then(|record| {
            let (view, weight) = node.view();
            let (write, vote) = lease.read(began, now(), record, &view, weight);
            vote.into_iter().for_each(|vote| node.take_vote(vote));
            if let Some(record) = write {
                disk.write(&record)?;
                let (view, _) = node.view();
                lease.wrote(record, now(), &view).into_iter().for_each(|vote| node.take_vote(vote));
            }
            Ok(())
        });
        let why = turn.err().map(|why| why.to_string()).unwrap_or_default();
        if why != said && !why.is_empty() {
            tracing::error!(why, "the witness's disk");
        }
        said = why;
        std::thread::sleep(node.beat_interval());
    }
}
