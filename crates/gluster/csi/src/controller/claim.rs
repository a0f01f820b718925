//! A claim's directory, and the order of the steps that create, expand and delete it.
//!
//! A new directory has the mode 0 until it has a record, and its record is incomplete until it has its limit and mode.
//! So an interrupted creation is never mistaken for a finished one, or for a directory that the driver has not made.

use std::io;

use gluster_mount::directories::Directory;
use serde::{Deserialize, Serialize};
use tonic::Status;

use super::parameters::{Parameters, Size};
use crate::errors::failed;
use crate::volume_id::VolumeId;

/// The xattr with the [`Record`]. Pods cannot change it without `CAP_SYS_ADMIN`.
const RECORD: &str = "trusted.lockstep.claim";
const RECORD_VERSION: u32 = 1;

/// Other users of the volume cannot list the claims.
const PARENT_MODE: u32 = 0o711;

#[derive(Clone, Copy, Deserialize, Serialize)]
struct Record {
    version: u32,
    /// 0 is unlimited.
    capacity_bytes: i64,
    has_quota: bool,
    mode: u32,
    is_complete: bool,
}

impl Record {
    fn of(directory: &Directory) -> io::Result<Option<Self>> {
        let Some(bytes) = directory.xattr(RECORD)? else { return Ok(None) };
        let record = serde_json::from_slice(&bytes).ok().filter(|it: &Self| it.version == RECORD_VERSION);
        let unknown = || {
            io::Error::new(io::ErrorKind::InvalidData, format!("{RECORD} is damaged or of a later release"))
        };
        record.map(Some).ok_or_else(unknown)
    }

    fn store(self, directory: &Directory) -> io::Result<()> {
        directory.set_xattr(RECORD, &serde_json::to_vec(&self)?)
    }

    const fn needs_limit(self) -> bool {
        self.has_quota && self.capacity_bytes > 0
    }
}

/// The directory `id`, which need not exist, in the volume with this `root`.
pub struct Claim<'a> {
    root: Directory,
    id: &'a VolumeId,
}

impl<'a> Claim<'a> {
    pub const fn new(root: Directory, id: &'a VolumeId) -> Self {
        Self { root, id }
    }

    fn find(&self, names: &[String]) -> Result<Option<Directory>, Status> {
        let step =
            |found: Option<Directory>, name: &String| found.map_or(Ok(None), |it| it.child(name.as_bytes()));
        names
            .iter()
            .try_fold(Some(self.root.clone()), step)
            .map_err(failed(format_args!("cannot look up {}", self.id)))
    }

    pub fn existing(&self) -> Result<Directory, Status> {
        self.find(self.id.names())?.ok_or_else(|| Status::not_found(format!("{} does not exist", self.id)))
    }

    fn record(&self, directory: &Directory) -> Result<Option<Record>, Status> {
        Record::of(directory).map_err(failed(format_args!("cannot read the record of {}", self.id)))
    }

    /// Claims may add up to more than the volume, but one that is larger by itself could never be filled.
    fn check_volume(&self, record: Record) -> Result<(), Status> {
        let volume = self.id.volume();
        if record.needs_limit() && !self.root.has_quota() {
            return Err(Status::failed_precondition(format!(
                "the volume {volume} cannot limit a claim's size: run `gluster volume quota {volume} enable` on a \
                 server, or give the StorageClass the parameter `quota: \"false\"`"
            )));
        }
        let size =
            self.root.size_bytes().map_err(failed(format_args!("cannot read the size of {volume}")))?;
        if record.capacity_bytes.cast_unsigned() > size {
            return Err(Status::out_of_range(format!(
                "the claim asks for {} bytes, and the whole volume {volume} has {size}",
                record.capacity_bytes
            )));
        }
        Ok(())
    }

    /// Returns the claim's capacity.
    pub fn create(&self, parameters: &Parameters, size: Size) -> Result<i64, Status> {
        let Parameters { mode, has_quota, .. } = *parameters;
        let wanted = Record {
            version: RECORD_VERSION,
            capacity_bytes: size.bytes(),
            has_quota,
            mode,
            is_complete: false,
        };
        let id = self.id;
        if let Some(directory) = self.find(id.names())? {
            match self.record(&directory)? {
                Some(found) if found.is_complete => {
                    if !size.admits(found.capacity_bytes)
                        || (found.has_quota, found.mode) != (has_quota, mode)
                    {
                        let bytes = found.capacity_bytes;
                        return Err(Status::already_exists(format!(
                            "{id} exists, with other parameters or another size ({bytes} bytes)"
                        )));
                    }
                    // The earlier call may have ended before it synced.
                    return self
                        .sync()
                        .map(|()| found.capacity_bytes)
                        .map_err(failed(format_args!("cannot sync {id}")));
                }
                None if directory.mode().map_err(failed(format_args!("cannot look up {id}")))? & 0o777
                    != 0 =>
                {
                    return Err(Status::already_exists(format!(
                        "{id} exists, and was not created by this driver"
                    )));
                }
                _ => {}
            }
        }
        self.check_volume(wanted)?;
        self.make(wanted).map_err(failed(format_args!("cannot create {id}")))?;
        tracing::info!(bytes = wanted.capacity_bytes, "created {id}");
        Ok(wanted.capacity_bytes)
    }

    fn make(&self, record: Record) -> io::Result<()> {
        let mut directory = self.root.clone();
        for (at, name) in self.id.names().iter().enumerate() {
            let is_parent = at + 1 < self.id.names().len();
            directory = directory.child_or_new(name.as_bytes(), if is_parent { PARENT_MODE } else { 0 })?;
        }
        record.store(&directory)?;
        if record.needs_limit() {
            directory.set_limit_bytes(record.capacity_bytes)?;
        }
        directory.set_mode(record.mode)?;
        Record { is_complete: true, ..record }.store(&directory)?;
        self.sync()
    }

    /// Syncs every directory from the root to the claim.
    fn sync(&self) -> io::Result<()> {
        let last = self.id.names().iter().try_fold(self.root.clone(), |directory, name| {
            directory.sync()?;
            directory.child(name.as_bytes())?.ok_or_else(|| io::Error::from(io::ErrorKind::NotFound))
        })?;
        last.sync()
    }

    /// Returns the claim's capacity, which never shrinks. A directory that the driver has not made gets no limit unless it has one.
    pub fn expand(&self, size: Size) -> Result<i64, Status> {
        let (id, directory) = (self.id, self.existing()?);
        let recorded = self.record(&directory)?;
        let limit = directory.limit_bytes().map_err(failed(format_args!("cannot read the limit of {id}")))?;
        let current = recorded.map(|record| record.capacity_bytes).max(limit).unwrap_or(0);
        let capacity_bytes = size.bytes().max(current);
        if !size.admits(capacity_bytes) {
            return Err(Status::out_of_range(format!("{id} has {current} bytes, and cannot shrink")));
        }
        let foreign = Record {
            version: RECORD_VERSION,
            capacity_bytes,
            has_quota: limit.is_some(),
            mode: 0,
            is_complete: true,
        };
        let wanted = recorded.map_or(foreign, |record| Record { capacity_bytes, ..record });
        // The size of a volume with a limit on its root is that limit.
        if !id.names().is_empty() {
            self.check_volume(wanted)?;
        }
        let apply = || {
            if wanted.needs_limit() {
                directory.set_limit_bytes(capacity_bytes)?;
            }
            if recorded.is_some() {
                wanted.store(&directory)?;
            }
            directory.sync()
        };
        apply().map_err(failed(format_args!("cannot expand {id}")))?;
        tracing::info!(bytes = capacity_bytes, "expanded {id}");
        Ok(capacity_bytes)
    }

    /// Without a record, only an empty directory is removed: an interrupted creation or deletion can leave one.
    pub fn delete(&self) -> Result<(), Status> {
        let id = self.id;
        let foreign = || {
            Status::failed_precondition(format!(
                "{id} was not created by this driver, so its files stay: set `persistentVolumeReclaimPolicy: Retain`"
            ))
        };
        let (name, above) = id.names().split_last().ok_or_else(foreign)?;
        let Some(parent) = self.find(above)? else { return Ok(()) };
        let directory = self.find(id.names())?;
        let record = directory.as_ref().map(|directory| self.record(directory)).transpose()?.flatten();
        let remove = || {
            directory.filter(|_| record.is_some()).map_or(Ok(()), |directory| directory.clear())?;
            parent.remove_child(name.as_bytes())?;
            parent.sync()
        };
        remove().map_err(|why| match why.kind() {
            io::ErrorKind::DirectoryNotEmpty if record.is_none() => foreign(),
            _ => failed(format_args!("cannot delete {id}"))(why),
        })?;
        tracing::info!("deleted {id}");
        Ok(())
    }
}
