//! Applies the changes of snapshots.
//!
//! The bricks of a snapshot or clone are recorded as [`UnusedBricks`] before they exist, and again once they are no longer
//! wanted, until their servers have removed them. No failure can therefore leave half a snapshot, or bricks that nothing
//! refers to.

use gluster_api::snapshot::{
    ACTIVATE_ON_CREATE, AUTO_DELETE, HARD_LIMIT, HARD_LIMIT_MAX, Limits, SOFT_LIMIT, Schedule, Snapshot,
    SnapshotSetting, is_enabled,
};
use gluster_api::{Brick, Refusal, Volume, VolumeState};
use gluster_conf::options;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::create::is_ancestor_or_same;
use super::set::replace;
use super::{Pool, Restoration};
use crate::store;

/// Copies of bricks that belong to no snapshot or volume.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct UnusedBricks {
    /// The id of the volume that they were made for.
    pub id: Uuid,
    /// `None` once the bricks are to be removed.
    pub making: Option<Making>,
    pub bricks: Vec<Brick>,
}

#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct Making {
    /// The id of the volume that is being copied, which may be a snapshot's.
    pub source: Uuid,
    /// The server that runs the command.
    pub coordinator: Uuid,
}

#[derive(Clone, Debug, Deserialize, PartialEq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum SnapshotChange {
    Begin(UnusedBricks),
    /// Makes the bricks of an earlier `Begin` a snapshot.
    Create(Box<Snapshot>),
    /// Makes the bricks of an earlier `Begin` a volume.
    Clone(Box<Volume>),
    /// Gives up the bricks of an earlier `Begin`, unless they have been put to use.
    Abandon {
        id: Uuid,
    },
    /// A server has removed its unused bricks.
    Removed {
        id: Uuid,
        server: Uuid,
    },
    Delete {
        name: String,
    },
    /// The restore of protocol 0, which is in old logs. It takes the whole definition from the snapshot, and forgets
    /// the volume's bricks.
    Restore {
        name: String,
    },
    /// Restores a snapshot, and makes the volume's bricks an undo point.
    Exchange(Box<Restoration>),
    Activate {
        name: String,
        force: bool,
    },
    Deactivate {
        name: String,
    },
    Configure(SnapshotSetting),
    Schedule(Schedule),
    Unschedule {
        volume: String,
    },
}

fn check_range(key: &str, value: u64, limit: u64) -> Result<(), Refusal> {
    if (1..=limit).contains(&value) {
        return Ok(());
    }
    Refusal::new(format!("Invalid {key} {value}. Expected range 1 - {limit}"))
}

impl Pool {
    pub fn snapshot(&self, name: &str) -> Result<&Snapshot, Refusal> {
        let found = self.snapshots.iter().find(|snapshot| snapshot.name == name);
        found.ok_or_else(|| Refusal(format!("Snapshot ({name}) does not exist")))
    }

    /// Oldest first.
    pub fn snapshots_of<'a>(&'a self, volume: &'a str) -> impl Iterator<Item = &'a Snapshot> {
        self.snapshots.iter().filter(move |snapshot| snapshot.origin == volume)
    }

    /// The snapshots that count against the volume's limits, oldest first.
    pub fn counted_snapshots_of<'a>(&'a self, volume: &'a str) -> impl Iterator<Item = &'a Snapshot> {
        self.snapshots_of(volume).filter(|snapshot| !snapshot.is_undo_point())
    }

    /// The snapshots that have a brick on this server.
    pub fn snapshots_on(&self, server: Uuid) -> impl Iterator<Item = &Snapshot> {
        self.snapshots.iter().filter(move |it| it.volume.bricks.iter().any(|brick| brick.server == server))
    }

    /// A snapshot's bricks whose servers have been detached.
    pub fn detached_bricks<'a>(&'a self, snapshot: &'a Snapshot) -> impl Iterator<Item = &'a Brick> {
        snapshot.volume.bricks.iter().filter(|brick| self.peer(brick.server).is_none())
    }

    /// The snapshots with a directory that a volume uses too, each with that brick of the volume. GlusterFS allows that,
    /// because it knows neither reflink snapshots nor undo points.
    pub fn snapshots_in_use(&self) -> Vec<(&Snapshot, &Brick)> {
        let is_reused = |kept: &Brick, used: &Brick| {
            kept.server == used.server
                && (is_ancestor_or_same(&kept.path, &used.path)
                    || !kept.is_copy() && is_ancestor_or_same(&used.path, &kept.path))
        };
        let reused_brick = |snapshot: &Snapshot| {
            let mut used = self.volumes.iter().flat_map(|volume| &volume.bricks);
            used.find(|used| snapshot.volume.bricks.iter().any(|kept| is_reused(kept, used)))
        };
        self.snapshots.iter().filter_map(|snapshot| Some((snapshot, reused_brick(snapshot)?))).collect()
    }

    /// Gives the snapshots of volumes that GlusterFS has deleted an origin that no volume can have. GlusterFS does not see
    /// all snapshots, and a new volume of the same name must neither restore nor displace them.
    pub fn disown_snapshots_of_deleted_volumes(&mut self) {
        for snapshot in self.snapshots.iter_mut().filter(|snapshot| !snapshot.suits_glusterfs()) {
            // A volume gets a random user when it is created, and keeps it through every restore.
            let is_origin =
                |volume: &Volume| volume.name == snapshot.origin && volume.user == snapshot.volume.user;
            if !self.volumes.iter().any(is_origin) {
                snapshot.origin.push_str(".deleted");
            }
        }
    }

    /// Refuses a hand-back with a snapshot that GlusterFS could not use, or could overwrite.
    pub(super) fn check_snapshots_for_hand_back(&self) -> Result<(), Refusal> {
        for snapshot in self.snapshots.iter().filter(|snapshot| snapshot.is_undo_point()) {
            if let Some(brick) = snapshot.volume.bricks.iter().find(|brick| !brick.is_copy()) {
                return Refusal::new(format!(
                    "GlusterFS would not know that snapshot {0} keeps its files in {brick}, and could make that a brick again. \
                     Restore the snapshot if you need it. Otherwise run `gluster snapshot delete {0}`, which leaves that \
                     directory as it is",
                    snapshot.name
                ));
            }
        }
        for snapshot in self.snapshots.iter().filter(|snapshot| snapshot.suits_glusterfs()) {
            if let Some(brick) = self.detached_bricks(snapshot).next() {
                return Refusal::new(format!(
                    "GlusterFS cannot use snapshot {}, because the server of its brick {brick} has been detached. Clone or \
                     restore the snapshot if you need it, and delete it",
                    snapshot.name
                ));
            }
        }
        Ok(())
    }

    /// Checks that the volume can get a snapshot with this name.
    pub fn check_new_snapshot(&self, name: &str, volume: &str) -> Result<&Volume, Refusal> {
        if self.snapshot(name).is_ok() {
            return Refusal::new(format!("Snapshot {name} already exists"));
        }
        let origin =
            self.volume(volume).map_err(|_| Refusal(format!("Volume ({volume}) does not exist ")))?;
        let limit = Limits::of(&self.options, Some(origin)).hard();
        if self.counted_snapshots_of(volume).count() as u64 >= limit {
            return Refusal::new(format!(
                "The number of existing snaps has reached the effective maximum limit of {limit}, for the volume \
                 ({volume}). Please delete few snapshots before taking further snapshots."
            ));
        }
        Ok(origin)
    }

    pub fn check_new_clone(&self, name: &str) -> Result<(), Refusal> {
        self.volume(name).map_or(Ok(()), |_| Refusal::new(format!("Volume with name:{name} already exists")))
    }

    pub(super) fn change_snapshots(&mut self, change: &SnapshotChange) -> Result<(), Refusal> {
        match change {
            SnapshotChange::Begin(new) => self.begin_copy(new)?,
            SnapshotChange::Create(snapshot) => {
                self.check_new_snapshot(&snapshot.name, &snapshot.origin)?;
                self.finish_copy(snapshot.volume.id)?;
                self.snapshots.push(Snapshot::clone(snapshot));
                self.delete_beyond_soft_limit(snapshot);
            }
            SnapshotChange::Clone(volume) => {
                self.check_new_clone(&volume.name)?;
                self.finish_copy(volume.id)?;
                self.volumes.push(Volume::clone(volume));
            }
            SnapshotChange::Abandon { id } => {
                self.unused_bricks.iter_mut().filter(|it| it.id == *id).for_each(|it| it.making = None);
            }
            SnapshotChange::Removed { id, server } => self.forget_unused_bricks(*server, Some(*id)),
            SnapshotChange::Delete { name } => {
                self.check_not_copied(self.snapshot(name)?.volume.id)?;
                self.delete_snapshot(name);
            }
            SnapshotChange::Restore { name } => self.restore(name)?,
            SnapshotChange::Exchange(restoration) => self.exchange(restoration)?,
            SnapshotChange::Activate { name, force } => self.switch_snapshot(name, true, *force)?,
            SnapshotChange::Deactivate { name } => self.switch_snapshot(name, false, false)?,
            SnapshotChange::Configure(setting) => self.configure_snapshots(setting)?,
            SnapshotChange::Schedule(schedule) => {
                let limit = Limits::of(&self.options, Some(self.volume(&schedule.volume)?)).hard();
                // The oldest snapshot goes only when its successor exists.
                check_range("keep", schedule.keep.into(), limit.saturating_sub(1))?;
                check_range("interval", schedule.interval_s.into(), u32::MAX.into())?;
                self.schedules.retain(|other| other.volume != schedule.volume);
                self.schedules.push(schedule.clone());
            }
            SnapshotChange::Unschedule { volume } => {
                let at = self.schedules.iter().position(|schedule| schedule.volume == *volume);
                self.schedules.remove(at.ok_or_else(|| Refusal(format!("Volume {volume} has no schedule")))?);
            }
        }
        Ok(())
    }

    fn check_not_copied(&self, source: Uuid) -> Result<(), Refusal> {
        if self.unused_bricks.iter().flat_map(|it| &it.making).any(|making| making.source == source) {
            return Refusal::new("Another transaction is in progress. Please try again after some time.");
        }
        Ok(())
    }

    fn begin_copy(&mut self, new: &UnusedBricks) -> Result<(), Refusal> {
        new.making.iter().try_for_each(|making| self.check_not_copied(making.source))?;
        if let Some(brick) = new.bricks.iter().find(|brick| self.peer(brick.server).is_none()) {
            return Refusal::new(format!("Host {} is not in 'Peer in Cluster' state", brick.host));
        }
        self.unused_bricks.push(new.clone());
        Ok(())
    }

    fn finish_copy(&mut self, id: Uuid) -> Result<(), Refusal> {
        let at = self.unused_bricks.iter().position(|it| it.id == id && it.making.is_some());
        let lost =
            || Refusal("The other servers have given up the copy, because this one did not answer".into());
        self.unused_bricks.remove(at.ok_or_else(lost)?);
        Ok(())
    }

    /// Drops a server's bricks from the record `id` if they are to be removed, or else from all records.
    pub(super) fn forget_unused_bricks(&mut self, server: Uuid, id: Option<Uuid>) {
        for unused in &mut self.unused_bricks {
            if id.is_none_or(|id| unused.id == id && unused.making.is_none())
                && unused.bricks.iter().any(|brick| brick.server == server)
            {
                unused.making = None;
                unused.bricks.retain(|brick| brick.server != server);
            }
        }
        self.unused_bricks.retain(|unused| !unused.bricks.is_empty());
    }

    fn delete_snapshot(&mut self, name: &str) {
        for Snapshot { mut volume, .. } in self.snapshots.extract_if(.., |snapshot| snapshot.name == name) {
            // A detached server would never report its bricks as removed.
            volume.bricks.retain(|brick| self.peers.iter().any(|peer| peer.id == brick.server));
            if !volume.bricks.is_empty() {
                self.unused_bricks.push(UnusedBricks { id: volume.id, making: None, bricks: volume.bricks });
            }
        }
    }

    /// The snapshot that `auto-delete` would remove for another one of the volume.
    pub fn displaced_snapshot<'a>(&'a self, volume: &'a str) -> Option<&'a Snapshot> {
        let limit = Limits::of(&self.options, self.volume(volume).ok()).soft();
        let is_full = is_enabled(&self.options, AUTO_DELETE)
            && self.counted_snapshots_of(volume).count() as u64 >= limit;
        if is_full { self.counted_snapshots_of(volume).next() } else { None }
    }

    /// As in GlusterFS, a new snapshot displaces at most one.
    fn delete_beyond_soft_limit(&mut self, new: &Snapshot) {
        let limit = Limits::of(&self.options, self.volume(&new.origin).ok()).soft();
        let is_beyond = self.counted_snapshots_of(&new.origin).count() as u64 > limit;
        let oldest = self.counted_snapshots_of(&new.origin).next().filter(|oldest| oldest.id != new.id);
        let oldest =
            oldest.filter(|it| self.check_not_copied(it.volume.id).is_ok()).map(|it| it.name.clone());
        if let Some(name) = oldest
            && is_beyond
            && is_enabled(&self.options, AUTO_DELETE)
        {
            self.delete_snapshot(&name);
        }
    }

    /// Checks that a snapshot can be restored now, and returns it with its volume.
    pub fn check_restorable(&self, name: &str) -> Result<(&Snapshot, &Volume), Refusal> {
        let snapshot = self.snapshot(name)?;
        let origin = &snapshot.origin;
        let volume = self.volume(origin).map_err(|_| {
            Refusal(format!("Volume ({origin}) does not exist. Activate the snapshot, and mount or clone it"))
        })?;
        self.check_not_copied(volume.id)?;
        self.check_not_copied(snapshot.volume.id)?;
        if volume.state == VolumeState::Started {
            return Refusal::new(format!(
                "Volume ({origin}) has been started. Volume needs to be stopped before restoring a snapshot."
            ));
        }
        Ok((snapshot, volume))
    }

    fn restore(&mut self, name: &str) -> Result<(), Refusal> {
        let snapshot = self.check_restorable(name)?.0.clone();
        let origin = &snapshot.origin;
        self.change_volume(origin, |volume| {
            let Volume { name, id, user, password, state, version, .. } = volume.clone();
            *volume = Volume { name, id, user, password, state, version, ..store::writable_copy(&snapshot) };
            Ok(())
        })?;
        self.snapshots.retain(|other| other.name != name);
        self.recheck_after_restore(origin, snapshot.id)
    }

    fn switch_snapshot(&mut self, name: &str, is_on: bool, force: bool) -> Result<(), Refusal> {
        let Some(Snapshot { volume, .. }) = self.snapshots.iter_mut().find(|snapshot| snapshot.name == name)
        else {
            return Refusal::new(format!("Snapshot ({name}) does not exist."));
        };
        if (volume.state == VolumeState::Started) == is_on && !force {
            let state = if is_on { "activated" } else { "deactivated" };
            return Refusal::new(format!("Snapshot {name} is already {state}."));
        }
        volume.state = if is_on { VolumeState::Started } else { VolumeState::Stopped };
        volume.version += 1;
        Ok(())
    }

    fn configure_snapshots(&mut self, setting: &SnapshotSetting) -> Result<(), Refusal> {
        let new = match setting {
            SnapshotSetting::VolumeLimit { volume, hard } => {
                self.volume(volume).map_err(|_| Refusal(format!("Volume ({volume}) does not exist.")))?;
                check_range(HARD_LIMIT, *hard, Limits::of(&self.options, None).pool_hard)?;
                return self.change_volume(volume, |volume| {
                    store::set_field(volume, HARD_LIMIT, hard);
                    Ok(())
                });
            }
            SnapshotSetting::Limits { hard, soft_percent } => {
                let given = [(HARD_LIMIT, hard, HARD_LIMIT_MAX), (SOFT_LIMIT, soft_percent, 100)];
                let given = given.into_iter().filter_map(|(key, value, limit)| Some((key, (*value)?, limit)));
                let checked =
                    |(key, value, limit)| check_range(key, value, limit).map(|()| (key, value.to_string()));
                given.map(checked).collect::<Result<_, _>>()?
            }
            SnapshotSetting::AutoDelete(value) => vec![self.check_switch(AUTO_DELETE, value)?],
            SnapshotSetting::ActivateOnCreate(value) => vec![self.check_switch(ACTIVATE_ON_CREATE, value)?],
        };
        new.iter().for_each(|(key, value)| replace(&mut self.options, key, value));
        self.options_version += 1;
        Ok(())
    }

    fn check_switch(&self, key: &'static str, value: &str) -> Result<(&'static str, String), Refusal> {
        let word = key.trim_start_matches("snap-");
        match options::boolean(value) {
            None => Refusal::new(format!("Please enter a valid boolean value for {word}")),
            Some(is_on) if is_on == is_enabled(&self.options, key) => {
                Refusal::new(format!("{word} is already {}", if is_on { "enabled" } else { "disabled" }))
            }
            Some(_) => Ok((key, value.to_owned())),
        }
    }
}
