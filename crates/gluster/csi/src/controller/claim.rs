//! Finds, expands and deletes a claim. `creation` has the steps that make one.
//!
//! *Invariant:* a claim's record exists before its directory and after it. A call changes only the record and the
//! directory that it has found or made, and never others that have got their names. So it may stall at any step.

mod creation;

use std::fmt::Display;
use std::io;

use gluster_connections::directories::Directory;
use tonic::Status;

use super::parameters::Size;
use super::record::{Record, State, Terms};
use crate::errors::failed;
use crate::volume_id::VolumeId;
pub use creation::Order;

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
enum Found {
    Nothing,
    /// A directory that the driver has not made.
    Foreign(Directory),
    Own(Parts, State),
}

/// A record, and the directory that had the claim's name while that was its record.
struct Parts {
    parent: Directory,
    name: String,
    record: Record,
    directory: Option<Directory>,
}

/// A directory that pods can use.
struct Usable {
    directory: Directory,
    /// Absent if the driver has not made the directory.
    record: Option<(Record, Terms)>,
}

impl Parts {
    fn remove_directory(&self) -> io::Result<()> {
        if let Some(directory) = &self.directory {
            self.parent.remove_exactly(self.name.as_bytes(), directory)?;
        }
        self.parent.sync()
    }

    /// Fails with ENOTEMPTY if the directory has files.
    fn remove_if_empty(&self) -> io::Result<()> {
        self.remove_directory()?;
        done_if_gone(self.record.remove())
    }

    fn remove(&self) -> io::Result<()> {
        if let Some(directory) = &self.directory {
            done_if_gone(directory.clear())?;
        }
        self.remove_if_empty()
    }
}

/// Whether an error may mean that another call has removed what this one works on.
fn is_gone(why: &io::Error) -> bool {
    matches!(why.kind(), io::ErrorKind::NotFound | io::ErrorKind::StaleNetworkFileHandle)
}

fn done_if_gone(removal: io::Result<()>) -> io::Result<()> {
    match removal {
        Err(why) if is_gone(&why) => Ok(()),
        removal => removal,
    }
}

impl<'a> Claim<'a> {
    pub const fn new(root: Directory, id: &'a VolumeId) -> Self {
        Self { root, id }
    }

    /// Returns `None` if another call has made or removed the record meanwhile.
    fn look(&self) -> io::Result<Option<Found>> {
        let Some((name, above)) = self.id.names().split_last() else {
            return Ok(Some(Found::Foreign(self.root.clone())));
        };
        let step =
            |found: Option<Directory>, name: &String| found.map_or(Ok(None), |it| it.child(name.as_bytes()));
        let Some(parent) = above.iter().try_fold(Some(self.root.clone()), step)? else {
            return Ok(Some(Found::Nothing));
        };
        let Some(record) = Record::find(&parent, name)? else {
            let found = parent.child(name.as_bytes())?.map_or(Found::Nothing, Found::Foreign);
            return Ok(Record::find(&parent, name)?.is_none().then_some(found));
        };
        // The state comes first, so that a complete claim without a directory has really lost it.
        let state = record.state();
        let directory = parent.child(name.as_bytes())?;
        if !record.is_current()? {
            return Ok(None);
        }
        Ok(Some(Found::Own(Parts { parent, name: name.clone(), record, directory }, state?)))
    }

    fn find(&self) -> Result<Found, Status> {
        self.look()
            .map_err(failed(format_args!("cannot look up {}", self.id)))?
            .ok_or_else(|| self.contended())
    }

    fn contended(&self) -> Status {
        Status::aborted(format!("another controller is working on {}", self.id))
    }

    fn usable(&self) -> Result<Usable, Status> {
        match self.find()? {
            Found::Foreign(directory) => Ok(Usable { directory, record: None }),
            Found::Own(Parts { record, directory: Some(directory), .. }, State::Complete(terms)) => {
                Ok(Usable { directory, record: Some((record, terms)) })
            }
            Found::Own(Parts { directory: Some(_), .. }, _) => {
                Err(Status::not_found(format!("{} is being created or deleted", self.id)))
            }
            _ => Err(Status::not_found(format!("{} does not exist", self.id))),
        }
    }

    pub fn confirm_existence(&self) -> Result<(), Status> {
        self.usable().map(drop)
    }

    /// See [`Terms::widest_access_mode`].
    pub fn widest_access_mode(&self) -> Result<Option<i32>, Status> {
        Ok(match self.find()? {
            Found::Own(_, State::Complete(terms)) => terms.widest_access_mode,
            _ => None,
        })
    }

    pub fn contents(&self) -> Result<Contents, Status> {
        let Usable { directory, record } = self.usable()?;
        let capacity = record.map_or(Ok(0), |(record, terms)| record.capacity_bytes(terms));
        let capacity_bytes = capacity.map_err(failed(format_args!("cannot read the size of {}", self.id)))?;
        Ok(Contents { directory, capacity_bytes })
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

    /// Returns the claim's capacity, which never shrinks. A directory that the driver has not made gets no limit unless it has one.
    pub fn expand(&self, size: Size) -> Result<i64, Status> {
        let id = self.id;
        let claim = self.usable()?;
        let unreadable = || failed::<io::Error>(format!("cannot read the limit of {id}"));
        let limit = claim.directory.limit_bytes().map_err(unreadable())?;
        let current = claim.recorded_bytes().map_err(unreadable())?.max(limit.unwrap_or(0));
        let capacity_bytes = size.bytes().max(current);
        if !size.admits(capacity_bytes) {
            return Err(Status::out_of_range(format!("{id} has {current} bytes, and cannot shrink")));
        }
        let needs_limit = limit.is_some() || claim.record.as_ref().is_some_and(|(_, terms)| terms.has_quota);
        // The size of a volume with a limit on its root is that limit.
        if !id.names().is_empty() {
            self.check_volume(capacity_bytes, needs_limit)?;
        }
        let capacity_bytes =
            claim.expand(capacity_bytes, needs_limit).map_err(failed(format_args!("cannot expand {id}")))?;
        tracing::info!(bytes = capacity_bytes, "expanded {id}");
        Ok(capacity_bytes)
    }

    pub fn delete(&self) -> Result<(), Status> {
        let (parts, state) = match self.find()? {
            Found::Nothing => return Ok(()),
            Found::Foreign(_) => return Err(not_ours(self.id)),
            Found::Own(parts, state) => (parts, state),
        };
        let remove = || {
            if matches!(state, State::Complete(_)) {
                done_if_gone(parts.record.retract())?;
            }
            parts.remove()
        };
        remove().map_err(failed(format_args!("cannot delete {}", self.id)))?;
        tracing::info!("deleted {}", self.id);
        Ok(())
    }
}

impl Usable {
    fn recorded_bytes(&self) -> io::Result<i64> {
        self.record.as_ref().map_or(Ok(0), |(record, terms)| record.capacity_bytes(*terms))
    }

    /// Reads the record again after setting the limit, because a stalled call may have set it after a later one.
    fn expand(&self, mut bytes: i64, needs_limit: bool) -> io::Result<i64> {
        if let Some((record, _)) = &self.record {
            record.expand(bytes)?;
        }
        loop {
            if needs_limit {
                self.directory.set_limit_bytes(bytes)?;
                self.directory.sync()?;
            }
            match self.recorded_bytes()? {
                larger if larger > bytes => bytes = larger,
                _ => return Ok(bytes),
            }
        }
    }
}
