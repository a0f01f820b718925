//! A claim's directory, and the order of the steps that create, expand and delete it.
//!
//! *Invariant:* a claim's record exists before its directory and after it, and has terms only once the directory has
//! its limit and mode. So an interrupted call is never mistaken for a finished one, or its directory for a foreign one.

use std::fmt::Display;
use std::io;

use gluster_mount::directories::Directory;
use tonic::Status;

use super::parameters::{Parameters, Size};
use super::record::{Record, Terms};
use crate::errors::failed;
use crate::volume_id::VolumeId;

/// Other users of the volume cannot list the claims.
const PARENT_MODE: u32 = 0o711;

pub fn not_ours(id: impl Display) -> Status {
    Status::failed_precondition(format!(
        "{id} was not created by this driver, so its files stay: set `persistentVolumeReclaimPolicy: Retain`"
    ))
}

/// The directory `id`, which need not exist, in the volume with this `root`.
pub struct Claim<'a> {
    root: Directory,
    id: &'a VolumeId,
}

/// A claim in a snapshot.
pub struct Contents {
    directory: Directory,
    /// 0 is unknown.
    pub capacity_bytes: i64,
}

/// What exists of a claim.
#[derive(Default)]
struct Found {
    parent: Option<Directory>,
    directory: Option<Directory>,
    record: Option<Record>,
    terms: Option<Terms>,
}

impl<'a> Claim<'a> {
    pub const fn new(root: Directory, id: &'a VolumeId) -> Self {
        Self { root, id }
    }

    fn find(&self) -> Result<Found, Status> {
        let look = || {
            let Some((name, above)) = self.id.names().split_last() else {
                return Ok(Found { directory: Some(self.root.clone()), ..Found::default() });
            };
            let step = |found: Option<Directory>, name: &String| {
                found.map_or(Ok(None), |it| it.child(name.as_bytes()))
            };
            let Some(parent) = above.iter().try_fold(Some(self.root.clone()), step)? else {
                return Ok(Found::default());
            };
            let (directory, record) = (parent.child(name.as_bytes())?, Record::find(&parent, name)?);
            let terms = record.as_ref().map(Record::terms).transpose()?.flatten();
            Ok::<_, io::Error>(Found { parent: Some(parent), directory, record, terms })
        };
        look().map_err(failed(format_args!("cannot look up {}", self.id)))
    }

    fn absent(&self) -> Status {
        Status::not_found(format!("{} does not exist", self.id))
    }

    pub fn confirm_existence(&self) -> Result<(), Status> {
        self.find()?.directory.map(drop).ok_or_else(|| self.absent())
    }

    pub fn contents(&self) -> Result<Contents, Status> {
        let Found { directory, terms, .. } = self.find()?;
        Ok(Contents {
            directory: directory.ok_or_else(|| self.absent())?,
            capacity_bytes: terms.map_or(0, |it| it.capacity_bytes),
        })
    }

    /// Claims may add up to more than the volume, but one that is larger by itself could never be filled.
    fn check_volume(&self, capacity_bytes: i64, needs_quota: bool) -> Result<(), Status> {
        let volume = self.id.volume();
        if needs_quota && !self.root.has_quota() {
            return Err(Status::failed_precondition(format!(
                "the volume {volume} cannot limit a claim's size: run `gluster volume quota {volume} enable` on a \
                 server, or give the StorageClass the parameter `quota: \"false\"`"
            )));
        }
        let size =
            self.root.size_bytes().map_err(failed(format_args!("cannot read the size of {volume}")))?;
        if capacity_bytes.cast_unsigned() > size {
            return Err(Status::out_of_range(format!(
                "the claim asks for {capacity_bytes} bytes, and the whole volume {volume} has {size}"
            )));
        }
        Ok(())
    }

    /// Returns the claim's capacity. `open` is called only if the claim has yet to be filled from `snapshot_id`.
    pub fn create(
        &self,
        parameters: &Parameters,
        size: Size,
        snapshot_id: Option<&str>,
        open: impl FnOnce(&str) -> Result<Contents, Status>,
    ) -> Result<i64, Status> {
        let snapshot = snapshot_id.and_then(|id| u64::from_str_radix(&crate::digest(id)[..16], 16).ok());
        let (Parameters { mode, has_quota, .. }, id) = (parameters, self.id);
        match self.find()? {
            Found { directory: Some(_), record: None, .. } => {
                Err(Status::already_exists(format!("{id} exists, and was not created by this driver")))
            }
            Found { directory: Some(_), record: Some(record), terms: Some(terms), .. } => {
                let bytes = terms.capacity_bytes;
                if !size.admits(bytes)
                    || (terms.has_quota, terms.mode, terms.snapshot) != (*has_quota, *mode, snapshot)
                {
                    return Err(Status::already_exists(format!(
                        "{id} exists, with other parameters or another size ({bytes} bytes)"
                    )));
                }
                // The earlier call may have ended before the terms were on every brick's disk.
                record.store(terms).map(|()| bytes).map_err(failed(format_args!("cannot create {id}")))
            }
            leftovers => {
                let terms =
                    Terms { capacity_bytes: size.bytes(), has_quota: *has_quota, mode: *mode, snapshot };
                let contents = snapshot_id.map(open).transpose()?;
                if let Some(needed) = contents
                    .as_ref()
                    .map(|it| it.capacity_bytes)
                    .filter(|it| (1..*it).contains(&terms.capacity_bytes))
                {
                    return Err(Status::out_of_range(format!(
                        "the snapshot is of a claim of {needed} bytes: ask for as many"
                    )));
                }
                // A copy that was interrupted begins again.
                if contents.is_some() && leftovers.directory.is_some() {
                    self.delete()?;
                }
                let needs_limit = terms.has_quota && terms.capacity_bytes > 0;
                self.check_volume(terms.capacity_bytes, needs_limit)?;
                // Terms without a directory are those of a claim whose deletion was interrupted.
                let outdated = leftovers.record.filter(|_| leftovers.terms.is_some());
                let made = outdated
                    .map_or(Ok(()), Record::remove)
                    .and_then(|()| self.make(terms, needs_limit, contents.as_ref()));
                // Kubernetes does not delete a claim that it has given up.
                if made.is_err() && contents.is_some() {
                    self.delete()?;
                }
                made.map_err(failed(format_args!("cannot create {id}")))?;
                tracing::info!(bytes = terms.capacity_bytes, "created {id}");
                Ok(terms.capacity_bytes)
            }
        }
    }

    fn make(&self, terms: Terms, needs_limit: bool, contents: Option<&Contents>) -> io::Result<()> {
        let (name, above) = self.id.names().split_last().ok_or(io::ErrorKind::AlreadyExists)?;
        let parent = above.iter().try_fold(self.root.clone(), |directory, name| {
            let child = directory.child_or_new(name.as_bytes(), PARENT_MODE)?;
            directory.sync().map(|()| child)
        })?;
        let record = Record::begin(&parent, name)?;
        let directory = parent.child_or_new(name.as_bytes(), terms.mode)?;
        if needs_limit {
            directory.set_limit_bytes(terms.capacity_bytes)?;
        }
        // mkdir drops the set-ID bits.
        directory.set_mode(terms.mode)?;
        contents.map_or(Ok(()), |contents| contents.directory.copy_into(&directory))?;
        directory.sync()?;
        parent.sync()?;
        record.store(terms)
    }

    /// Returns the claim's capacity, which never shrinks. A directory that the driver has not made gets no limit unless it has one.
    pub fn expand(&self, size: Size) -> Result<i64, Status> {
        let (id, Found { directory, record, terms, .. }) = (self.id, self.find()?);
        let directory = directory.ok_or_else(|| self.absent())?;
        let limit = directory.limit_bytes().map_err(failed(format_args!("cannot read the limit of {id}")))?;
        let current = terms.map(|terms| terms.capacity_bytes).max(limit).unwrap_or(0);
        let capacity_bytes = size.bytes().max(current);
        if !size.admits(capacity_bytes) {
            return Err(Status::out_of_range(format!("{id} has {current} bytes, and cannot shrink")));
        }
        let needs_limit = limit.is_some() || terms.is_some_and(|terms| terms.has_quota);
        // The size of a volume with a limit on its root is that limit.
        if !id.names().is_empty() {
            self.check_volume(capacity_bytes, needs_limit)?;
        }
        let apply = || {
            if needs_limit {
                directory.set_limit_bytes(capacity_bytes)?;
                directory.sync()?;
            }
            record
                .zip(terms)
                .map_or(Ok(()), |(record, terms)| record.store(Terms { capacity_bytes, ..terms }))
        };
        apply().map_err(failed(format_args!("cannot expand {id}")))?;
        tracing::info!(bytes = capacity_bytes, "expanded {id}");
        Ok(capacity_bytes)
    }

    pub fn delete(&self) -> Result<(), Status> {
        let Found { parent, directory, record, .. } = self.find()?;
        let (Some(parent), Some(record), Some(name)) = (parent, record, self.id.names().last()) else {
            return directory.map_or(Ok(()), |_| Err(not_ours(self.id)));
        };
        let remove = || {
            directory.map_or(Ok(()), |directory| directory.clear())?;
            parent.remove_child(name.as_bytes())?;
            parent.sync()?;
            record.remove()
        };
        remove().map_err(failed(format_args!("cannot delete {}", self.id)))?;
        tracing::info!("deleted {}", self.id);
        Ok(())
    }
}
