//! Handles the requests that servers of the pool, including this one, send to this server.

use std::path::Path;
use std::time::{Duration, Instant};

use gluster_api::{ProcessRole, ProcessStatus, Refusal};

use super::peers::{PeerReply, PeerRequest};
use super::server::Glusterd;
use super::{brick_ops, brick_path, disks};

/// How long to wait for this server to apply a change that the requesting server has already applied.
const LAG_MAX: Duration = Duration::from_secs(3);

const LAG_POLL: Duration = Duration::from_millis(20);

/// Counts the entries in a brick's heal index, without the base files. `None` if the index cannot be read.
fn pending_heals(brick: &str) -> Option<usize> {
    let index = std::fs::read_dir(Path::new(brick).join(".glusterfs/indices/xattrop")).ok()?;
    let names = index.filter_map(|entry| Some(entry.ok()?.file_name()));
    Some(names.filter(|name| !name.as_encoded_bytes().starts_with(b"xattrop-")).count())
}

impl Glusterd {
    /// Waits briefly until this server knows the volume. A change needs only a majority to commit, so a
    /// request for `volume start` can arrive before this server has applied `volume create`.
    fn await_volume(&self, name: &str) {
        let deadline = Instant::now() + LAG_MAX;
        while self.pool().volume(name).is_err() && Instant::now() < deadline {
            std::thread::sleep(LAG_POLL);
        }
    }

    /// The status of this server's processes for a volume.
    fn local_status(&self, name: &str, in_depth: bool) -> Result<Vec<ProcessStatus>, Refusal> {
        let pool = self.pool();
        let volume = pool.volume(name)?;
        let host = pool.peer(self.id).map_or("", |peer| peer.name()).to_owned();
        let own = volume.bricks.iter().filter(|brick| brick.server == self.id);
        let mut processes: Vec<ProcessStatus> = own
            .map(|brick| {
                let running = self.processes.brick(name, brick);
                let clients = if in_depth && running.is_some() {
                    let socket = self.processes.brick_socket(name, brick);
                    brick_ops::clients(&socket, &brick.path).unwrap_or_else(|error| {
                        tracing::warn!(
                            "cannot query brick {brick} for its client list at {}: {error}",
                            socket.display()
                        );
                        Vec::new()
                    })
                } else {
                    Vec::new()
                };
                ProcessStatus {
                    role: ProcessRole::Brick(brick.into()),
                    server: self.id,
                    host: host.clone(),
                    pid: running.map(|running| running.pid),
                    port: running.map_or(0, |running| running.port),
                    disk: disks::status(Path::new(&brick.path)),
                    clients,
                    pending_heals: if in_depth { pending_heals(&brick.path) } else { None },
                }
            })
            .collect();
        let daemon = |role: ProcessRole, pid: Option<u32>| ProcessStatus {
            role,
            server: self.id,
            host: host.clone(),
            pid,
            port: 0,
            disk: None,
            clients: Vec::new(),
            pending_heals: None,
        };
        if volume.wants_self_heal() && !processes.is_empty() {
            processes.push(daemon(ProcessRole::SelfHeal, self.self_heal_pid(volume)));
        }
        if volume.wants_quota_daemon() {
            processes.push(daemon(ProcessRole::Quota, self.quota_daemon_pid()));
        }
        Ok(processes)
    }

    /// Executes a request from a peer, or from this server itself.
    pub fn handle_peer_request(&self, request: PeerRequest) -> PeerReply {
        let done =
            |outcome: Result<(), Refusal>| outcome.map_or_else(PeerReply::Refused, |()| PeerReply::Done);
        match request {
            PeerRequest::Ping | PeerRequest::KnowsAllKeys => PeerReply::Done,
            PeerRequest::DownBricks => PeerReply::Bricks(self.down_bricks(&self.pool())),
            PeerRequest::PrepareBrick { path, host, volume_id, force } => {
                let directory = self.settings.directory.to_string_lossy();
                if Path::new(&path).starts_with(&*directory) {
                    return PeerReply::Refused(Refusal(
                        "Brick isn't allowed to be created inside glusterd's working directory.".into(),
                    ));
                }
                done(brick_path::prepare(&path, &host, volume_id, force))
            }
            PeerRequest::ForgetBrick { path, volume_id } => {
                brick_path::unmark(&path, volume_id);
                PeerReply::Done
            }
            PeerRequest::CheckBricks { volume } => {
                self.await_volume(&volume);
                done(self.pool().volume(&volume).and_then(|volume| {
                    brick_path::check_marks(volume, self.id)?;
                    self.local_bricks(volume).try_for_each(brick_path::check_internal_directories)
                }))
            }
            PeerRequest::CheckTrashName { volume, name } => done(
                self.pool().volume(&volume).and_then(|volume| self.check_local_trash_name(volume, &name)),
            ),
            PeerRequest::Status { volume, in_depth } => {
                self.local_status(&volume, in_depth).map_or_else(PeerReply::Refused, PeerReply::Status)
            }
            PeerRequest::Statistics { volume, query } => {
                self.local_statistics(&volume, &query).map_or_else(PeerReply::Refused, PeerReply::Statistics)
            }
            PeerRequest::BrickTable { volume, path, table } => self
                .local_brick_table(&volume, &path, table)
                .map_or_else(PeerReply::Refused, PeerReply::BrickTable),
            PeerRequest::Signal { volume, path, signal } => {
                done(self.signal_local(&volume, path.as_deref(), signal))
            }
            PeerRequest::Heal { volume, sets, is_full } => done(self.heal_local(&volume, &sets, is_full)),
            PeerRequest::Crawls { volume } => {
                self.local_crawls(&volume).map_or_else(PeerReply::Refused, PeerReply::Crawls)
            }
            PeerRequest::NodeState { volume } => {
                self.pool().volume(&volume).map_or_else(PeerReply::Refused, |volume| {
                    PeerReply::NodeState(self.rebalance.node_state(volume))
                })
            }
            PeerRequest::CheckDrained { volume, path } => done(self.check_drained(&volume, &path)),
            PeerRequest::InspectBrick { volume, volume_id, brick, set } => {
                self.inspect_local(&volume, volume_id, &brick, &set)
            }
            PeerRequest::DirtyInodes { volume, path, after } => {
                self.local_dirty_inodes(&volume, &path, after)
            }
            PeerRequest::Fragments { volume, path, gfids } => self.local_fragments(&volume, &path, &gfids),
            PeerRequest::ClearLocks { volume, brick, path, locks } => self
                .clear_local_locks(&volume, &brick, &path, &locks)
                .map_or_else(PeerReply::Refused, PeerReply::Cleared),
            PeerRequest::CheckHandBack => done(self.check_multiplexing_for_hand_back()),
            PeerRequest::FenceBrick { volume, path } => done(self.set_fence(&volume, &path, true)),
            PeerRequest::ResumeBrick { volume, path } => done(self.set_fence(&volume, &path, false)),
            PeerRequest::PauseMounts { volume } => {
                self.pause_local_mounts(&volume);
                PeerReply::Done
            }
            PeerRequest::ResumeMounts { volume, version } => {
                self.resume_local_mounts(&volume, version);
                PeerReply::Done
            }
            PeerRequest::Log => self.consensus().copy_log().map_or_else(
                || PeerReply::Refused(Refusal("this server has no Raft log".into())),
                PeerReply::Log,
            ),
            PeerRequest::StopBrick { volume, path } => {
                let pool = self.pool();
                let known = pool.volume(&volume).ok().and_then(|volume| {
                    volume.bricks.iter().find(|brick| brick.server == self.id && brick.path == path)
                });
                if let Some(brick) = known {
                    self.processes.stop_brick(&volume, brick);
                }
                PeerReply::Done
            }
            PeerRequest::SwitchBrick { volume, path, implementation, force } => self
                .switch_local_brick(&volume, &path, implementation, force)
                .map_or_else(PeerReply::Refused, |()| PeerReply::Done),
            PeerRequest::HandBack => {
                let pool = self.pool();
                match self.write_store(&pool, &pool) {
                    Ok(()) if pool.is_handed_back => PeerReply::Done,
                    Ok(()) => {
                        PeerReply::Refused(Refusal("this server has not applied the hand-back yet".into()))
                    }
                    Err(error) => PeerReply::Refused(Refusal(error.to_string())),
                }
            }
            PeerRequest::Leave => {
                self.leave();
                PeerReply::Done
            }
        }
    }
}
