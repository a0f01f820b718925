//! The witness disk (quorum disk): reads and writes its lease record with direct, synchronous I/O.

use std::fs::File;
use std::io::{self, ErrorKind, Write as _};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use cluster_conf::{Settings, WitnessLocation};
use cluster_engine::DiskLease;
use cluster_format::{LEASE_BYTES, LeaseRecord, NotAWitness};

use crate::clock::now;
use crate::host::{Sector, Storage};
use crate::node::Node;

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
    #[error("{}: nothing was changed. {source}", device.display())]
    Occupied { device: PathBuf, source: signatures::Occupied },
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
    sector: Box<dyn Sector>,
    digest: [u8; 8],
}

impl WitnessDisk {
    fn open(storage: &dyn Storage, device: &Path, digest: [u8; 8]) -> io::Result<Self> {
        Ok(Self { sector: storage.open_sector(device)?, digest })
    }

    /// A disk that was formatted for other settings passes, because they may be changing. It gives no vote.
    ///
    /// # Errors
    /// If the device cannot be read or is no witness.
    pub fn check(storage: &dyn Storage, device: &Path) -> Result<(), WitnessDiskError> {
        let device = device.to_owned();
        match Self::open(storage, &device, [0; 8]).map_err(RecordError::from).and_then(|disk| disk.read()) {
            Ok(_) | Err(RecordError::NotAWitness(NotAWitness::Configuration)) => Ok(()),
            Err(RecordError::NotAWitness(source)) => Err(WitnessDiskError::NotAWitness { device, source }),
            Err(RecordError::Io(source)) => Err(WitnessDiskError::Io { device, source }),
        }
    }

    /// Writes an empty lease record over the first sector of `device`.
    ///
    /// # Errors
    /// If the device cannot be written, is in use or has another known format, or if the sector is not blank and
    /// `is_forced` is false.
    pub fn format(device: &Path, digest: [u8; 8], is_forced: bool) -> Result<(), WitnessDiskError> {
        let named = |source: io::Error| WitnessDiskError::Io { device: device.to_owned(), source };
        let mut file = File::options().read(true).write(true).open(device).map_err(named)?;
        let mut existing = [0; LEASE_BYTES];
        file.read_exact_at(&mut existing, 0).map_err(|why| match why.kind() {
            ErrorKind::UnexpectedEof => WitnessDiskError::TooSmall(device.to_owned()),
            _ => named(why),
        })?;
        let occupied = |source| WitnessDiskError::Occupied { device: device.to_owned(), source };
        signatures::check_unclaimed(device).map_err(occupied)?;
        if LeaseRecord::decode(&existing, digest) == Err(NotAWitness::BadMagic) {
            signatures::check_unformatted(device).map_err(occupied)?;
        }
        let is_free = existing.iter().all(|byte| *byte == 0);
        if !is_free && !is_forced {
            return Err(WitnessDiskError::NotBlank(device.to_owned()));
        }
        let sector = LeaseRecord::default().encode(digest);
        file.write_all(&sector).and_then(|()| file.sync_all()).map_err(named)
    }

    fn read(&self) -> Result<LeaseRecord, RecordError> {
        Ok(LeaseRecord::decode(&self.sector.read()?, self.digest)?)
    }

    fn write(&self, record: &LeaseRecord) -> io::Result<()> {
        self.sector.write(record.encode(self.digest))
    }
}

pub fn device(settings: &Settings) -> Option<&Path> {
    match &settings.witness.as_ref()?.location {
        WitnessLocation::Disk(device) => Some(device),
        WitnessLocation::Machine(_) => None,
    }
}

/// Polls the configured witness disk for ever, claiming or renewing its vote whenever this node needs it. A disk that
/// fails or hangs gives no vote.
pub fn poll(node: &Node, storage: &dyn Storage) {
    loop {
        let settings = node.settings();
        if let Some(device) = device(&settings) {
            poll_device(node, storage, device, &settings);
        }
        threads::sleep(node.heartbeat_interval());
    }
}

/// Returns when a reload has changed the device or the lease's parameters, or if the device cannot be opened.
fn poll_device(node: &Node, storage: &dyn Storage, path: &Path, settings: &Settings) {
    let disk = match WitnessDisk::open(storage, path, settings.digest()) {
        Ok(disk) => disk,
        Err(why) => return report(node, path, Err(why.into())),
    };
    let is_current = |now: &Settings| device(now) == Some(path) && now.digest() == disk.digest;
    let mut lease = DiskLease::new(settings.config(), node.me());
    while is_current(&node.settings()) {
        if !node.is_withdrawn() {
            report(node, path, renew(&disk, &mut lease, node));
        }
        threads::sleep(node.heartbeat_interval());
    }
    report(node, path, Ok(()));
}

fn renew(disk: &WitnessDisk, lease: &mut DiskLease, node: &Node) -> Result<(), RecordError> {
    let began = now();
    let record = disk.read()?;
    let (view, weight) = node.view();
    let (write, vote) = lease.handle_read(began, now(), record, &view, weight);
    if node.membership().has_write_lease {
        lease.note_write_lease();
    }
    vote.into_iter().for_each(|vote| node.take_vote(vote));
    if let Some(record) = write {
        disk.write(&record)?;
        let (view, _) = node.view();
        lease.handle_write(record, now(), &view).into_iter().for_each(|vote| node.take_vote(vote));
    }
    Ok(())
}

fn report(node: &Node, device: &Path, result: Result<(), RecordError>) {
    let problem = result.err().map(|why| match why {
        RecordError::NotAWitness(NotAWitness::Configuration) => format!(
            "{why}. If they were changed, wait until all nodes are members, and run `lockstep cluster make-witness --force {}`",
            device.display()
        ),
        _ => format!("{}: {why}", device.display()),
    });
    if let Some(why) = problem.as_ref()
        && node.witness_problem() != problem
    {
        tracing::error!(why, "cannot access the witness disk; it gives no vote until you restore access");
    }
    node.set_witness_problem(problem);
}
