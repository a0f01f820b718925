//! What may change, and how.

use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::{NewBrick, NewVolume, Peer, Pool, State, Volume};
use crate::Refusal;
use crate::rebalance::{Mode, RemovalStep};

/// A change that somebody asks for. What is random or must be looked up was so before it was asked.
#[derive(Clone, Debug, Deserialize, PartialEq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Change {
    /// A server joins.
    AddPeer(Peer),
    /// A server has one more name.
    NamePeer {
        /// Which.
        peer: Uuid,
        /// What else it is called.
        name: String,
    },
    /// A server leaves.
    RemovePeer {
        /// Which.
        peer: Uuid,
    },
    /// `volume create`.
    Create(Box<NewVolume>),
    /// `volume start`.
    Start {
        /// Which.
        volume: String,
        /// Also if it is started: bricks that do not run are.
        force: bool,
    },
    /// `volume stop`.
    Stop {
        /// Which.
        volume: String,
        /// Also if it is not started.
        force: bool,
    },
    /// `volume delete`.
    Delete {
        /// Which.
        volume: String,
    },
    /// `volume set`.
    Set {
        /// Which; `all` for options of all together.
        volume: String,
        /// Keys and values as typed.
        options: Vec<(String, String)>,
    },
    /// `volume reset`.
    Reset {
        /// Which; `all` for options of all together.
        volume: String,
        /// One of them; none: all of them.
        key: Option<String>,
    },
    /// `volume heal … enable` and `disable`.
    SetHealing {
        /// Which.
        volume: String,
        /// What about it.
        what: Healing,
        /// It is so from now on.
        is_on: bool,
    },
    /// `volume profile … start` and `stop`.
    Profile {
        /// Which.
        volume: String,
        /// Begins.
        is_on: bool,
    },
    /// `volume add-brick`.
    AddBricks {
        /// Which.
        volume: String,
        /// `replica`, if it is given.
        replicas: Option<u32>,
        /// `arbiter 1` is given.
        has_arbiter: bool,
        /// The new ones.
        bricks: Vec<NewBrick>,
        /// Also where it is unwise.
        force: bool,
    },
    /// `volume replace-brick … commit force`.
    ReplaceBrick {
        /// Which.
        volume: String,
        /// HOST:PATH of the one that goes.
        old: String,
        /// What comes.
        new: NewBrick,
    },
    /// `volume rebalance … start`.
    StartRebalance {
        /// Which.
        volume: String,
        /// Of the new task.
        id: Uuid,
        /// What it does to files.
        mode: Mode,
    },
    /// `volume rebalance … stop`.
    StopRebalance {
        /// Which.
        volume: String,
    },
    /// `volume remove-brick`.
    RemoveBricks {
        /// Which.
        volume: String,
        /// HOST:PATH of each.
        bricks: Vec<String>,
        /// `replica`, if it is given.
        replicas: Option<u32>,
        /// The last word.
        step: RemovalStep,
        /// Of the task that `start` creates.
        id: Uuid,
    },
    /// `gluster hand-back`.
    HandBack,
    /// `gluster adopt` after that.
    Adopt,
}

/// What about healing can be switched.
#[derive(Clone, Copy, Debug, Deserialize, Eq, PartialEq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Healing {
    /// Self-heal daemons run.
    ByItself,
    /// Bricks note names, not only directories, that others lack.
    Granular,
}

impl Pool {
    /// Applies a change, or leaves everything as it is.
    ///
    /// # Errors
    /// If the change is refused.
    pub fn apply(&mut self, change: &Change) -> Result<(), Refusal> {
        if self.is_handed_back && *change != Change::Adopt {
            return Refusal::new(
                "The pool is handed back to GlusterFS's glusterd: start that one on each server in the place of this one, or take \
                 the pool over again with 'gluster adopt'",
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
            Change::AddPeer(peer) => self.add_peer(peer),
            Change::NamePeer { peer, name } => self.name_peer(*peer, name),
            Change::RemovePeer { peer } => self.remove_peer(*peer),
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
                self.change_volume(volume, |volume| volume.start_rebalance(*id, *mode))
            }
            Change::StopRebalance { volume } => self.change_volume(volume, Volume::stop_rebalance),
            Change::RemoveBricks { volume, bricks, replicas, step, id } => {
                self.change_volume(volume, |volume| volume.remove_bricks(bricks, *replicas, *step, *id))
            }
            Change::ReplaceBrick { volume, old, new } => self.replace_brick(volume, old, new),
        }
    }

    /// Changes one volume and counts it.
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

    fn add_peer(&mut self, peer: &Peer) -> Result<(), Refusal> {
        if let Some(known) = self.peers.iter_mut().find(|known| known.id == peer.id) {
            // It was away and asks again.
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
        let peer = self.peers.iter_mut().find(|peer| peer.id == id);
        let peer = peer.ok_or_else(|| Refusal(format!("{name} is not part of cluster")))?;
        peer.names.push(name.to_owned());
        Ok(())
    }

    fn remove_peer(&mut self, id: Uuid) -> Result<(), Refusal> {
        let Some(peer) = self.peer(id) else { return Refusal::new(format!("{id} is not part of cluster")) };
        if self.volumes.iter().flat_map(|volume| &volume.bricks).any(|brick| brick.server == id) {
            return Refusal::new(format!(
                "Peer {} hosts one or more bricks. If the peer is in not recoverable state then use either replace-brick \
                 or remove-brick command with force to remove all bricks from the peer and attempt the peer detach again.",
                peer.name()
            ));
        }
        self.peers.retain(|peer| peer.id != id);
        Ok(())
    }

    fn start(&mut self, name: &str, force: bool) -> Result<(), Refusal> {
        self.change_volume(name, |volume| {
            if volume.state == State::Started && !force {
                return Refusal::new(format!("Volume {name} already started"));
            }
            volume.state = State::Started;
            Ok(())
        })
    }

    fn stop(&mut self, name: &str, force: bool) -> Result<(), Refusal> {
        self.change_volume(name, |volume| {
            if volume.state != State::Started && !force {
                return Refusal::new(format!("Volume {name} is not in the started state"));
            }
            volume.state = State::Stopped;
            Ok(())
        })
    }

    fn delete(&mut self, name: &str) -> Result<(), Refusal> {
        if self.volume(name)?.state == State::Started {
            return Refusal::new(format!(
                "Volume {name} has been started.Volume needs to be stopped before deletion."
            ));
        }
        self.volumes.retain(|volume| volume.name != name);
        Ok(())
    }
}
