//! The witness disk (quorum disk): reads and writes its lease record with direct, synchronous I/O.

use std::fs::File;
use std::io::{self, ErrorKind, Write as _};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use cluster_format::{LEASE_BYTES, LeaseRecord, NotAWitness};
use rustix::fs::{Mode, OFlags, open};

use crate::clock::now;
use crate::node::Node;

/// A buffer with the alignment that direct I/O requires.
#[repr(align(4096))]
struct Sector([u8; LEASE_BYTES]);

/// Why a device cannot be opened or formatted as the witness disk.
#[derive(Debug, thiserror::Error)]
pub enum WitnessDiskError {
    #[error("{}: {source}", device.display())]
    Io { device: PathBuf, source: io::Error },
    #[error("{path}: {source}\nformat it with `lockstep cluster make-witness {path}`", path = device.display())]
    NotAWitness { device: PathBuf, source: NotAWitness },
    #[error("{}: shorter than {LEASE_BYTES} bytes", .0.display())]
    TooSmall(PathBuf),
    #[error("{}: the first sector is not blank; `--force` overwrites it", .0.display())]
    NotBlank(PathBuf),
}

/// Why reading or writing the witness disk's lease record failed.
#[derive(Debug, thiserror::Error)]
enum RecordError {
    #[error(transparent)]
    Io(#[from] io::Error),
    #[error(transparent)]
    NotAWitness(#[from] NotAWitness),
}

/// An open witness disk, with the digest of the cluster configuration that its record must carry.
pub struct WitnessDisk {
    file: File,
    digest: [u8; 8],
}

impl WitnessDisk {
    /// Opens the device for direct I/O and checks its lease record.
    ///
    /// # Errors
    /// If the device cannot be read or is not this cluster's witness.
    pub fn open(device: &Path, digest: [u8; 8]) -> Result<Self, WitnessDiskError> {
        let named = |source: io::Error| WitnessDiskError::Io { device: device.to_owned(), source };
        let flags = OFlags::RDWR | OFlags::DIRECT | OFlags::DSYNC | OFlags::CLOEXEC;
        let file = open(device, flags, Mode::empty()).map_err(|why| named(why.into()))?;
        let disk = Self { file: file.into(), digest };
        disk.read().map_err(|why| match why {
            RecordError::NotAWitness(source) => {
                WitnessDiskError::NotAWitness { device: device.to_owned(), source }
            }
            RecordError::Io(source) => named(source),
        })?;
        Ok(disk)
    }

    /// Writes an empty lease record over the first sector of `device`.
    ///
    /// # Errors
    /// If the device cannot be written, or if the sector is not blank and `is_forced` is false.
    pub fn format(device: &Path, digest: [u8; 8], is_forced: bool) -> Result<(), WitnessDiskError> {
        let named = |source: io::Error| WitnessDiskError::Io { device: device.to_owned(), source };
        let mut file = File::options().read(true).write(true).open(device).map_err(named)?;
        let mut existing = [0; LEASE_BYTES];
        file.read_exact_at(&mut existing, 0).map_err(|why| match why.kind() {
            ErrorKind::UnexpectedEof => WitnessDiskError::TooSmall(device.to_owned()),
            _ => named(why),
        })?;
        let is_free = existing.iter().all(|byte| *byte == 0);
        if !is_free && !is_forced {
            return Err(WitnessDiskError::NotBlank(device.to_owned()));
        }
        let sector = LeaseRecord::default().encode(digest);
        file.write_all(&sector).and_then(|()| file.sync_all()).map_err(named)
    }

    fn read(&self) -> Result<LeaseRecord, RecordError> {
        let mut sector = Sector([0; LEASE_BYTES]);
        self.file.read_exact_at(&mut sector.0, 0)?;
        Ok(LeaseRecord::decode(&sector.0, self.digest)?)
    }

    fn write(&self, record: &LeaseRecord) -> io::Result<()> {
        self.file.write_all_at(&Sector(record.encode(self.digest)).0, 0)
    }
}

/// Polls the witness disk for ever, claiming or renewing its vote whenever this node needs it. A disk that
/// fails or hangs gives no vote.
pub fn poll(disk: &WitnessDisk, node: &Node) {
    let Some(mut lease) = node.disk_lease() else { return };
    let mut last_error = String::new();
    loop {
        while node.is_withdrawn() {
            std::thread::sleep(node.heartbeat_interval());
        }
        let began = now();
        let result = disk.read().and_then(|record| {
            let (view, weight) = node.view();
            let (write, vote) = lease.handle_read(began, now(), record, &view, weight);
            vote.into_iter().for_each(|vote| node.take_vote(vote));
            if let Some(record) = write {
                disk.write(&record)?;
                let (view, _) = node.view();
                lease.handle_write(record, now(), &view).into_iter().for_each(|vote| node.take_vote(vote));
            }
            Ok(())
        });
        let why = result.err().map(|why| why.to_string()).unwrap_or_default();
        if why != last_error && !why.is_empty() {
            tracing::error!(why, "cannot access the witness disk; it gives no vote until you restore access");
        }
        last_error = why;
        std::thread::sleep(node.heartbeat_interval());
    }
}
