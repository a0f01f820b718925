//! Handles the requests that servers of the pool, including this one, send to this server.

use std::path::Path;
use std::time::{Duration, Instant};

use gluster_engine::Refusal;
use gluster_engine::admin::{ProcessStatus, Role};

use super::peers::{Question, Reply};
use super::server::Glusterd;
use super::{brick_ops, disks, folders};

/// How long to wait for this server to apply a change that the requesting server has already applied.
const LAG_MAX: Duration = Duration::from_secs(3);

const LAG_POLL: Duration = Duration::from_millis(20);

/// Counts the entries in a brick's heal index, without the base files. `None` if the index cannot be read.
fn noted(brick: &str) -> Option<usize> {
    let index = std::fs::read_dir(Path::new(brick).join(".glusterfs/indices/xattrop")).ok()?;
    let names = index.filter_map(|entry| Some(entry.ok()?.file_name()));
    Some(names.filter(|name| !name.as_encoded_bytes().starts_with(b"xattrop-")).count())
}

impl Glusterd {
    /// A majority commits `volume create`, so the `volume start` after it can arrive here before the volume does.
    fn await_volume(&self, name: &str) {
        let deadline: Instant = Instant::now() + LAG_MAX;
        while self.pool().volume(name).is_err() && Instant::now() < deadline {
            std::thread::sleep(LAG_POLL);
        }
    }

    /// The status of this server's processes for a volume.
    fn own_status(&self, name: &str, in_depth: bool) -> Result<Vec<ProcessStatus>, Refusal> {
        let pool = self.pool();
        let volume = pool.volume(name)?;
        let host = pool.peer(self.id).map_or("", |peer| peer.name()).to_owned();
        let own = volume.bricks.iter().filter(|brick| brick.server == self.id);
        let mut processes: Vec<ProcessStatus> = own
            .map(|brick| {
                let running = self.processes.brick(name, brick);
                let clients = if in_depth && running.is_some() {
                    let socket = self.settings.brick_socket(name, brick);
                    brick_ops::clients(&socket, &brick.path).unwrap_or_else(|error| {
                        tracing::warn!("brick {brick}: {}: {error}", socket.display());
                        Vec::new()
                    })
                } else {
                    Vec::new()
                };
                ProcessStatus {
                    role: Role::Brick(brick.into()),
                    server: self.id,
                    host: host.clone(),
                    pid: running.map(|running| running.pid),
                    port: running.map_or(0, |running| running.port),
                    disk: disks::status(Path::new(&brick.path)),
                    clients,
                    noted: if in_depth { noted(&brick.path) } else { None },
                }
            })
            .collect();
        if volume.wants_self_heal() && !processes.is_empty() {
            let pid = self.processes.self_heal(volume);
            processes.push(ProcessStatus {
                role: Role::SelfHeal,
                server: self.id,
                host,
                pid,
                port: 0,
                disk: None,
                clients: Vec::new(),
                noted: None,
            });
        }
        Ok(processes)
    }

    /// Executes a request from a peer, or from this server itself.
    pub fn answer(&self, question: Question) -> Reply {
        let done = |outcome: Result<(), Refusal>| outcome.map_or_else(Reply::Refused, |()| Reply::Done);
        match question {
            Question::Ping | Question::KnowsAllKeys => Reply::Done,
            Question::DownBricks => Reply::Bricks(self.down_bricks(&self.pool())),
            Question::PrepareBrick { path, host, volume_id, force } => {
                let directory = self.settings.directory.to_string_lossy();
                if Path::new(&path).starts_with(&*directory) {
                    return Reply::Refused(Refusal(
                        "Brick isn't allowed to be created inside glusterd's working directory.".into(),
                    ));
                }
                done(folders::prepare(&path, &host, volume_id, force))
            }
            Question::ForgetBrick { path, volume_id } => {
                folders::forget(&path, volume_id);
                Reply::Done
            }
            Question::CheckBricks { volume } => {
                self.await_volume(&volume);
                done(self.pool().volume(&volume).and_then(|volume| folders::check_marks(volume, self.id)))
            }
            Question::Status { volume, in_depth } => {
                self.own_status(&volume, in_depth).map_or_else(Reply::Refused, Reply::Status)
            }
            Question::Statistics { volume, wanted } => {
                self.own_statistics(&volume, &wanted).map_or_else(Reply::Refused, Reply::Statistics)
            }
            Question::Signal { volume, path, signal } => {
                done(self.signal_own(&volume, path.as_deref(), signal))
            }
            Question::Heal { volume, sets, is_full } => done(self.heal_own(&volume, &sets, is_full)),
            Question::Crawls { volume } => {
                self.own_crawls(&volume).map_or_else(Reply::Refused, Reply::Crawls)
            }
            Question::NodeState { volume } => self
                .pool()
                .volume(&volume)
                .map_or_else(Reply::Refused, |volume| Reply::NodeState(self.node_state(volume))),
            Question::CheckDrained { volume, path } => done(self.check_drained(&volume, &path)),
            Question::InspectBrick { volume, volume_id, brick, set } => {
                self.inspect_own(&volume, volume_id, &brick, &set)
            }
            Question::FenceBrick { volume, path } => done(self.set_fence(&volume, &path, true)),
            Question::ResumeBrick { volume, path } => done(self.set_fence(&volume, &path, false)),
            Question::Log => self
                .consensus()
                .copy()
                .map_or_else(|| Reply::Refused(Refusal("this server has no Raft log".into())), Reply::Log),
            Question::StopBrick { volume, path } => {
                let pool = self.pool();
                let known = pool.volume(&volume).ok().and_then(|volume| {
                    volume.bricks.iter().find(|brick| brick.server == self.id && brick.path == path)
                });
                if let Some(brick) = known {
                    self.processes.stop_brick(&volume, brick);
                }
                Reply::Done
            }
            Question::Exchange { volume, path, maker, force } => {
                self.exchange_own(&volume, &path, maker, force).map_or_else(Reply::Refused, |()| Reply::Done)
            }
            Question::HandBack => {
                let pool = self.pool();
                match self.write_store(&pool, &pool) {
                    Ok(()) if pool.is_handed_back => Reply::Done,
                    Ok(()) => Reply::Refused(Refusal("this server has not applied the hand-back yet".into())),
                    Err(error) => Reply::Refused(Refusal(error.to_string())),
                }
            }
            Question::Leave => {
                self.leave();
                Reply::Done
            }
        }
    }
}
