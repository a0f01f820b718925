//! Takes a pool over from GlusterFS's `glusterd`, and hands it back. Bricks of either implementation keep
//! running throughout.
//!
//! A server that finds GlusterFS's store serves its volumes and accepts no changes. Once all servers do so,
//! one of them founds a Raft log from the store and adds the others. Handing back is a last change in that
//! log, after which the store is authoritative again.

use std::time::{Duration, Instant};

use gluster_api::{Brick, BrickSpec, Implementation, ProcessRole, Refusal, Volume, VolumeState};
use gluster_engine::pool::{Change, Peer, Pool};
use gluster_engine::store;
use sha2::{Digest as _, Sha256};

use super::commands::Phase;
use super::consensus::{RaftStorage, raft_id};
use super::peers::{self, Invitation, InvitationReply, PeerReply, PeerRequest, Secret};
use super::server::Glusterd;
use super::{raft_log_path, resolve};

/// How long `hand-back` waits for all servers to write their stores.
const HAND_BACK_TIMEOUT: Duration = Duration::from_secs(10);

/// The interval at which `gluster hand-back` asks the servers whether they have written their store files.
const POLL: Duration = Duration::from_millis(100);

/// A digest of all volumes' configuration. It proves that two servers have the same store, and outsiders
/// cannot compute it because it covers the volumes' passwords.
pub fn volumes_digest(pool: &Pool) -> [u8; 32] {
    let mut volumes: Vec<_> = pool.volumes.iter().collect();
    volumes.sort_by_key(|volume| &volume.name);
    let mut digest = Sha256::new();
    for volume in volumes {
        let text = store::comparable_volume(volume).to_string();
        // The order of options differs between servers.
        let mut lines: Vec<&str> = text.lines().collect();
        lines.sort_unstable();
        digest.update(format!("{}\n{}\n", volume.name, lines.join("\n")));
    }
    digest.finalize().into()
}

impl Glusterd {
    /// `gluster adopt`: makes GlusterFS's store this pool's configuration. With `force`, unreachable servers
    /// are skipped, and a later `adopt` adds them. Returns a remark that lists the servers still missing.
    ///
    /// # Errors
    /// If the pool uses unsupported settings, or a server is not ready. Nothing is changed then.
    pub fn adopt(&self, force: bool) -> Result<Option<String>, Refusal> {
        let pool = self.pool();
        let others: Vec<&Peer> = pool.peers.iter().filter(|peer| peer.id != self.id).collect();
        if pool.is_handed_back {
            self.consensus().propose(Change::Adopt)?;
        } else if !self.consensus().is_member() {
            self.check_adoptable(&pool)?;
            let mut own_name = None;
            let mut problems = Vec::new();
            for peer in &others {
                match self.invite(peer, true) {
                    Ok(InvitationReply::Joined { caller, .. }) => own_name = own_name.or(Some(caller)),
                    Ok(InvitationReply::Refused(refusal)) => {
                        problems.extend(refusal.0.lines().map(|line| format!("{}: {line}", peer.name())));
                    }
                    Ok(_) => problems.push(format!(
                        "{}: its volumes differ from this server's, or it belongs to another pool",
                        peer.name()
                    )),
                    Err(error) if error.kind() == std::io::ErrorKind::InvalidData => {
                        problems.push(format!("{}: GlusterFS's own glusterd is running there", peer.name()));
                    }
                    Err(_) if force => {}
                    Err(error) => problems.push(format!("{}: {error}", peer.name())),
                }
            }
            if !problems.is_empty() {
                return Refusal::new(format!(
                    "nothing is taken over. All servers of the pool have to run this glusterd, with the same volumes:\n{}",
                    problems.join("\n")
                ));
            }
            let secret = Secret::new();
            let mut pool = (*pool).clone();
            if let Some(own) = pool.peers.iter_mut().find(|peer| peer.id == self.id && peer.names.is_empty())
            {
                own.names.extend(own_name);
            }
            tracing::info!("adopting the pool stored in {}", self.settings.directory.display());
            self.change_pool(secret, RaftStorage::founded(&raft_log_path(&self.settings), self.id, pool));
        }
        let mut missing = Vec::new();
        for peer in others {
            let outcome = match self.invite(peer, false) {
                Ok(InvitationReply::Member { .. }) => Ok(()),
                Ok(InvitationReply::Joined { .. }) => self.admit(peer.clone()),
                Ok(InvitationReply::Refused(refusal)) => Err(refusal),
                Ok(_) => Refusal::new("it belongs to another pool"),
                Err(error) => Refusal::new(error.to_string()),
            };
            if let Err(refusal) = outcome {
                missing.push(format!("{}: {refusal}", peer.name()));
            }
        }
        if missing.is_empty() {
            return Ok(None);
        }
        Ok(Some(format!(
            "the pool is taken over, except for these servers; run 'gluster adopt' again to add them:\n{}",
            missing.join("\n")
        )))
    }

    /// Invites a peer listed in GlusterFS's /var/lib/glusterd store to join this server's pool, during
    /// `gluster adopt`. With `is_dry_run`, only asks whether it would join.
    fn invite(&self, peer: &Peer, is_dry_run: bool) -> std::io::Result<InvitationReply> {
        let invitation = Invitation {
            from: self.id,
            secret: self.secret(),
            volumes_digest: Some(volumes_digest(&self.pool())),
            is_dry_run,
            roster: None,
        };
        let mut last = std::io::Error::new(std::io::ErrorKind::NotFound, "its name does not resolve");
        for address in peer.names.iter().flat_map(|name| resolve::addresses(name)) {
            match peers::send_invitation(self.route(address), &invitation) {
                Ok(invitation_reply) => {
                    self.address_book.record(raft_id(peer.id), address);
                    return Ok(invitation_reply);
                }
                Err(error) => last = error,
            }
        }
        Err(last)
    }

    /// `gluster hand-back`: after this succeeds, GlusterFS's `glusterd` can replace this one on every server.
    ///
    /// # Errors
    /// If some servers have not written their stores. The message names them.
    pub fn hand_back(&self) -> Result<(), Refusal> {
        if !self.pool().is_handed_back {
            let servers: Vec<_> = self.pool().peers.iter().map(|peer| peer.id).collect();
            for (_, reply) in self.request_all(servers.into_iter(), |_| PeerRequest::CheckHandBack) {
                if let Ok(PeerReply::Refused(refusal)) = reply {
                    return Err(refusal);
                }
            }
            self.consensus().propose(Change::HandBack)?;
        }
        let pool = self.pool();
        let until = Instant::now() + HAND_BACK_TIMEOUT;
        loop {
            let replies = self.request_all(pool.peers.iter().map(|peer| peer.id), |_| PeerRequest::HandBack);
            let late = replies.iter().filter(|(_, reply)| !matches!(reply, Ok(PeerReply::Done)));
            let late: Vec<&str> = late.filter_map(|(id, _)| Some(pool.peer(*id)?.name())).collect();
            if late.is_empty() {
                return Ok(());
            }
            if Instant::now() > until {
                return Refusal::new(format!(
                    "these servers have not confirmed the hand-back: {}. The configuration is frozen; start their glusterd and \
                     hand back again, or run 'gluster adopt' to cancel",
                    late.join(", ")
                ));
            }
            std::thread::sleep(POLL);
        }
    }

    /// `gluster adopt` or `hand-back` for one brick: restarts it with the given implementation on the same
    /// port. Clients of a redundant volume notice nothing, and self-heal repairs what the brick misses.
    ///
    /// # Errors
    /// If the restart would interrupt service without `force`, or fails.
    pub fn switch_brick(
        &self,
        pool: &Pool,
        brick: &BrickSpec,
        implementation: Implementation,
        force: bool,
    ) -> Result<(), Refusal> {
        let named = brick.to_string();
        let position = |volume: &Volume| volume.bricks.iter().position(|brick| brick.to_string() == named);
        let found = pool.volumes.iter().find_map(|volume| Some((volume, position(volume)?)));
        let Some((volume, index)) = found else {
            return Refusal::new(format!("{brick} is not a brick of any volume"));
        };
        let name = &volume.name;
        if volume.state != VolumeState::Started {
            return Refusal::new(format!("Volume {name} is not started"));
        }
        if !force {
            if !volume.is_redundant() {
                return Refusal::new(format!(
                    "{brick} has the only copy of its files: clients get errors while it restarts. Use 'force' to accept that"
                ));
            }
            if volume.disperse_quorum() == Some(volume.geometry.set_size()) {
                return Refusal::new(format!(
                    "disperse.quorum-count lets no client write while {brick} restarts. Use 'force' to accept that"
                ));
            }
            let processes = self.processes_of(volume, false);
            let runs = |brick: &Brick| {
                let role = ProcessRole::Brick(brick.into());
                processes.iter().any(|process| process.role == role && process.pid.is_some())
            };
            let set = volume.sets().nth(index / volume.geometry.set_size()).unwrap_or_default();
            if let Some(down) = set.iter().find(|brick| !runs(brick)) {
                return Refusal::new(format!(
                    "{down} is in the same {} set and is not running: start it first, or use 'force'",
                    volume.geometry.keyword()
                ));
            }
            self.check_dispensable(volume, set, &volume.bricks[index])?;
        }
        let request = PeerRequest::SwitchBrick {
            volume: name.clone(),
            path: brick.path.clone(),
            implementation,
            force,
        };
        self.require(volume.bricks[index].server, &brick.host, request, Phase::PreValidation)
    }

    /// Restarts a brick of this server with the given implementation.
    pub(super) fn switch_local_brick(
        &self,
        name: &str,
        path: &str,
        implementation: Implementation,
        force: bool,
    ) -> Result<(), Refusal> {
        let pool = self.pool();
        let volume = pool.volume(name)?;
        let brick = volume.bricks.iter().find(|brick| brick.server == self.id && brick.path == path);
        let brick = brick.ok_or_else(|| Refusal(format!("{path} is not a brick of volume {name}")))?;
        let missed = pending_heals(path);
        // The index of a disperse brick also lists the files that are being written.
        if missed > 0 && !force && !volume.is_dispersed() {
            return Refusal::new(format!(
                "{missed} files wait to be healed from {brick}: wait until 'gluster volume heal {name} info' has none, or use 'force'"
            ));
        }
        if implementation == Implementation::Lockstep && !force {
            self.check_tls_files(volume, brick).map_err(|error| Refusal(format!("{brick}: {error}")))?;
        }
        self.mark_if_empty(volume, brick).map_err(|error| Refusal(format!("{brick}: {error:#}")))?;
        // A shared process keeps its port for its other bricks.
        let port = self
            .processes
            .brick(name, brick)
            .filter(|running| !running.is_shared)
            .map(|running| running.port);
        self.processes.stop_brick(name, brick);
        if self.processes.brick(name, brick).is_some() {
            return Refusal::new(format!("{brick} does not stop: see the log of glusterd"));
        }
        let started = self.start_brick(volume, brick, implementation, port);
        started.or_else(|error| {
            tracing::error!("brick {brick} cannot be started: {error}");
            // Any running brick is better than none.
            let _ = self.start_brick(volume, brick, Implementation::Lockstep, port);
            Refusal::new(format!("{brick}: {error}"))
        })
    }
}

/// Counts the entries in a brick's heal index (`indices/xattrop`), without the base files.
fn pending_heals(brick: &str) -> usize {
    let entries =
        std::fs::read_dir(format!("{brick}/.glusterfs/indices/xattrop")).into_iter().flatten().flatten();
    entries.filter(|entry| !entry.file_name().as_encoded_bytes().starts_with(b"xattrop-")).count()
}
