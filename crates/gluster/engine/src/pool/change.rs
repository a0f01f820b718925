//! The entries of the replicated log, and how each is applied to a pool.

use gluster_api::bitrot::BitrotChange;
use gluster_api::rebalance::{RebalanceMode, RemovalStep};
use gluster_api::{HealFeature, Refusal, Volume, VolumeState};
use gluster_conf::options::{OP_VERSION_11, Release};
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::{
    Bypass, GeoChange, NewBrick, NewVolume, Peer, Pool, QuotaChange, SnapshotChange, bitrot, invariants,
    tasks,
};

/// A change to the pool's configuration. It already contains all random values and resolved names, so
/// applying it is deterministic.
#[derive(Clone, Debug, Deserialize, PartialEq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Change {
    /// Adds a server, or further names of a known one.
    AddPeer(Peer),
    /// Adds a host name or address to a peer.
    NamePeer {
        peer: Uuid,
        name: String,
    },
    /// Removes a peer. Refused while it hosts bricks.
    RemovePeer {
        peer: Uuid,
        /// Accept the change although snapshots have bricks on the peer. They count as lost from then on.
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        keeps_snapshots: bool,
    },
    /// Adds a volume, which is not started yet, to the pool (`volume create`).
    Create(Box<NewVolume>),
    /// Marks the volume as started, after which each server starts its bricks (`volume start`).
    Start {
        volume: String,
        /// Accept the change even if the volume is started, which restarts missing brick processes.
        force: bool,
    },
    /// Marks the volume as stopped, after which each server stops its bricks (`volume stop`).
    Stop {
        volume: String,
        /// Accept the change even if the volume is not started.
        force: bool,
    },
    /// Removes the volume from the pool's configuration (`volume delete`).
    Delete {
        volume: String,
    },
    /// Sets options of a volume, or pool-wide options (`volume set`).
    Set {
        /// A volume name, or `all` for the pool-wide options.
        volume: String,
        /// The option keys and values, as the user typed them.
        options: Vec<(String, String)>,
    },
    /// Restores the default of one option or of all options (`volume reset`).
    Reset {
        /// A volume name, or `all` for the pool-wide options.
        volume: String,
        /// The option to reset. `None` resets all of them.
        key: Option<String>,
    },
    /// Turns a self-heal feature on or off (`volume heal … enable` and `disable`).
    SetHealing {
        volume: String,
        what: HealFeature,
        is_on: bool,
    },
    /// Turns profiling of the volume on or off (`volume profile … start` and `stop`).
    Profile {
        volume: String,
        is_on: bool,
    },
    /// Adds bricks to a volume, either as new subvolumes or as further replicas (`volume add-brick`).
    AddBricks {
        volume: String,
        /// The replica count that follows the keyword `replica` in the command, if given.
        replicas: Option<u32>,
        /// `arbiter 1` was given.
        has_arbiter: bool,
        bricks: Vec<NewBrick>,
        /// Allow bricks of one replica set on the same server.
        force: bool,
    },
    /// Puts the brick `new` in the place of the brick `old` (`volume replace-brick … commit force`).
    ReplaceBrick {
        volume: String,
        /// The brick to replace, as HOST:PATH.
        old: String,
        new: NewBrick,
        /// The brick is reset, and stays on the logical volume that `glusterd` mounts for it.
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        keeps_logical_volume: bool,
    },
    /// Records the absent replicas without which the following change fills a new one.
    RecordBypasses(Vec<Bypass>),
    /// Records a new rebalance task for the volume (`volume rebalance … start`).
    StartRebalance {
        volume: String,
        id: Uuid,
        mode: RebalanceMode,
    },
    /// Stops the volume's rebalance on all servers (`volume rebalance … stop`).
    StopRebalance {
        volume: String,
    },
    /// Applies one subcommand of `volume remove-brick`, such as `start` or `commit`.
    RemoveBricks {
        volume: String,
        /// The bricks to remove, each as HOST:PATH.
        bricks: Vec<String>,
        /// The replica count that follows the keyword `replica` in the command, if given.
        replicas: Option<u32>,
        step: RemovalStep,
        /// The task id for the data migration, if the subcommand is `remove-brick … start`.
        id: Uuid,
    },
    /// Switches or tunes a volume's quota, or records its limits (`volume quota`).
    Quota {
        volume: String,
        change: QuotaChange,
    },
    /// Switches or tunes a volume's bitrot detection (`volume bitrot`).
    Bitrot {
        volume: String,
        change: BitrotChange,
    },
    Snapshot(SnapshotChange),
    Geo(GeoChange),
    /// Raises the pool's op-version (`volume set all cluster.op-version`).
    RaiseOpVersion(u32),
    /// Raises the pool's protocol. Refused if the pool has a server that is not among `confirmed`.
    RaiseProtocol {
        protocol: u32,
        confirmed: Vec<Uuid>,
    },
    /// `gluster hand-back`: freezes the configuration.
    HandBack,
    /// `gluster adopt` on a pool that was handed back: allows changes again.
    Adopt,
}

impl Pool {
    /// Applies a change atomically.
    ///
    /// # Errors
    /// If the change is refused. The pool is then unchanged.
    pub fn apply(&mut self, change: &Change) -> Result<(), Refusal> {
        let before = cfg!(debug_assertions).then(|| self.clone());
        let outcome = self.step(change);
        if let Some(before) = before {
            invariants::check_step(&before, change, outcome.is_err(), self);
        }
        outcome
    }

    /// # Errors
    /// If the pool has been handed back.
    pub fn require_changeable(&self) -> Result<(), Refusal> {
        if self.is_handed_back {
            return Refusal::new(
                "The pool has been handed back to GlusterFS's glusterd: start it on each server instead of this one, or take \
                 the pool over again with 'gluster adopt'",
            );
        }
        Ok(())
    }

    fn step(&mut self, change: &Change) -> Result<(), Refusal> {
        if *change != Change::Adopt {
            self.require_changeable()?;
        }
        if let Change::AddBricks { volume, .. } | Change::RemoveBricks { volume, .. } = change
            && self.volume(volume).is_ok_and(|volume| volume.thin_arbiter.is_some())
        {
            // The thin arbiter's files are named after the positions of the replica sets.
            return Refusal::new(
                "Lockstep cannot add bricks to a volume with a thin arbiter, or remove them",
            );
        }
        match change {
            Change::HandBack => {
                self.is_handed_back = true;
                Ok(())
            }
            Change::Adopt => {
                self.is_handed_back = false;
                Ok(())
            }
            Change::RecordBypasses(bypasses) => {
                self.record_bypasses(bypasses);
                Ok(())
            }
            Change::RaiseOpVersion(version) => self.raise_op_version(*version),
            Change::RaiseProtocol { protocol, confirmed } => self.raise_protocol(*protocol, confirmed),
            Change::AddPeer(peer) => self.add_peer(peer),
            Change::NamePeer { peer, name } => self.name_peer(*peer, name),
            Change::RemovePeer { peer, keeps_snapshots } => self.remove_peer(*peer, *keeps_snapshots),
            Change::Create(new) => self.create(new),
            Change::Start { volume, force } => self.start(volume, *force),
            Change::Stop { volume, force } => self.stop(volume, *force),
            Change::Delete { volume } => self.delete(volume),
            Change::Set { volume, options } => self.set(volume, options),
            Change::Reset { volume, key } => self.reset(volume, key.as_deref()),
            Change::SetHealing { volume, what, is_on } => self.set_healing(volume, *what, *is_on),
            Change::Profile { volume, is_on } => self.profile(volume, *is_on),
            Change::AddBricks { volume, replicas, has_arbiter, bricks, force } => {
                self.add_bricks(volume, *replicas, *has_arbiter, bricks, *force)
            }
            Change::StartRebalance { volume, id, mode } => {
                self.change_volume(volume, |volume| tasks::start_rebalance(volume, *id, *mode))
            }
            Change::StopRebalance { volume } => self.change_volume(volume, tasks::stop_rebalance),
            Change::RemoveBricks { volume, bricks, replicas, step, id } => self
                .shrink_volume(volume, |volume| tasks::remove_bricks(volume, bricks, *replicas, *step, *id)),
            Change::Quota { volume, change } => self.change_quota(volume, change),
            Change::Bitrot { volume, change } => {
                self.change_volume(volume, |volume| bitrot::apply(volume, change))
            }
            Change::Geo(change) => self.change_sessions(change),
            Change::Snapshot(change) => self.change_snapshots(change),
            Change::ReplaceBrick { volume, old, new, keeps_logical_volume } => {
                self.replace_brick(volume, old, new, *keeps_logical_volume)
            }
        }
    }

    /// Runs `change` on a copy of the volume. On success, stores the copy with its version incremented.
    pub(super) fn change_volume(
        &mut self,
        name: &str,
        change: impl FnOnce(&mut Volume) -> Result<(), Refusal>,
    ) -> Result<(), Refusal> {
        let volume = self.volume_mut(name)?;
        let mut changed = volume.clone();
        change(&mut changed)?;
        changed.version += 1;
        *volume = changed;
        Ok(())
    }

    fn raise_op_version(&mut self, version: u32) -> Result<(), Refusal> {
        let current = self.op_version();
        if !(1..=OP_VERSION_11).contains(&version) {
            return Refusal::new(format!(
                "Required op_version ({version}) is not supported. Max supported op version is {OP_VERSION_11}"
            ));
        }
        if version <= current {
            return Refusal::new(format!(
                "Required op-version ({version}) should not be equal or lower than current cluster op-version ({current})."
            ));
        }
        self.op_version = Some(version);
        Ok(())
    }

    fn add_peer(&mut self, peer: &Peer) -> Result<(), Refusal> {
        self.unreturned.retain(|id| *id != peer.id);
        if let Some(known) = self.peers.iter_mut().find(|known| known.id == peer.id) {
            // The peer is already a member and was probed again.
            for name in &peer.names {
                if !known.names.contains(name) {
                    known.names.push(name.clone());
                }
            }
        } else {
            self.peers.push(peer.clone());
        }
        Ok(())
    }

    fn name_peer(&mut self, id: Uuid, name: &str) -> Result<(), Refusal> {
        if self.peer_named(name).is_some() {
            return Ok(());
        }
        let release = self.release();
        let peer = self.peers.iter_mut().find(|peer| peer.id == id);
        let peer = peer.ok_or_else(|| Refusal(format!("{name} is not part of cluster")))?;
        // GlusterFS 11 makes the latest name the primary one.
        peer.names.insert(if release == Release::V11 { 0 } else { peer.names.len() }, name.to_owned());
        Ok(())
    }

    fn remove_peer(&mut self, id: Uuid, keeps_snapshots: bool) -> Result<(), Refusal> {
        let Some(peer) = self.peer(id) else { return Refusal::new(format!("{id} is not part of cluster")) };
        if self.volumes.iter().flat_map(|volume| &volume.bricks).any(|brick| brick.server == id) {
            return Refusal::new(format!(
                "Peer {} hosts one or more bricks. If the peer is in not recoverable state then use either replace-brick \
                 or remove-brick command with force to remove all bricks from the peer and attempt the peer detach again.",
                peer.name()
            ));
        }
        if !keeps_snapshots && self.snapshots_on(id).next().is_some() {
            return Refusal::new(format!(
                "{} is part of existing snapshot. Remove those snapshots before proceeding, or use 'force' to keep \
                 them without its bricks",
                peer.name()
            ));
        }
        self.forget_unused_bricks(id, None);
        self.peers.retain(|peer| peer.id != id);
        self.unreturned.retain(|other| *other != id);
        Ok(())
    }

    fn start(&mut self, name: &str, force: bool) -> Result<(), Refusal> {
        self.change_volume(name, |volume| {
            if volume.state == VolumeState::Started && !force {
                return Refusal::new(format!("Volume {name} already started"));
            }
            volume.state = VolumeState::Started;
            Ok(())
        })
    }

    fn stop(&mut self, name: &str, force: bool) -> Result<(), Refusal> {
        self.change_volume(name, |volume| {
            if volume.state != VolumeState::Started && !force {
                return Refusal::new(format!("Volume {name} is not in the started state"));
            }
            volume.state = VolumeState::Stopped;
            Ok(())
        })
    }

    fn delete(&mut self, name: &str) -> Result<(), Refusal> {
        if self.volume(name)?.state == VolumeState::Started {
            return Refusal::new(format!(
                "Volume {name} has been started.Volume needs to be stopped before deletion."
            ));
        }
        if let count @ 1.. = self.counted_snapshots_of(name).count() {
            return Refusal::new(format!(
                "Cannot delete Volume {name} ,as it has {count} snapshots. To delete the volume, first delete all the \
                 snapshots under it."
            ));
        }
        // Only undo points are left. Their bricks stay on the disks, as the volume's own do.
        self.snapshots.retain(|snapshot| snapshot.origin != name);
        self.sessions.retain(|session| session.primary != name);
        self.schedules.retain(|schedule| schedule.volume != name);
        self.volumes.retain(|volume| volume.name != name);
        Ok(())
    }
}
