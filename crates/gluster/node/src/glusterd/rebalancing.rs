//! `volume rebalance` and `volume remove-brick`, with the checks that need each server's local state.

use std::fs::Metadata;
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use gluster_api::rebalance::{NodeReport, NodeState, RebalanceMode, RemovalStep, TaskStatus, aggregate};
use gluster_api::{Brick, BrickSpec, ProcessRole, Refusal, Request, Response, Volume};
use gluster_engine::pool::{Change, Pool, latest_rebalance};
use gluster_format::brick::{ANONYMOUS_INODE_DIR_PREFIX, INTERNAL_DIR, LINK_TO};
use uuid::Uuid;

use super::commands::Phase;
use super::peers::{PeerReply, PeerRequest};
use super::replicas::{DataLoss, unlinked_files, unlinked_path};
use super::server::Glusterd;

impl Glusterd {
    /// Collects the progress of the volume's rebalance or remove-brick from each reachable server that takes
    /// part, with this server last. Empty if the volume has neither task.
    pub(super) fn task_report(&self, name: &str) -> Result<Vec<NodeReport>, Refusal> {
        let pool = self.pool();
        let volume = pool.volume(name)?;
        let mut servers = volume.task.as_ref().map(|task| task.servers.clone()).unwrap_or_default();
        servers.sort_by_key(|server| *server == self.id);
        let replies =
            self.request_all(servers.into_iter(), |_| PeerRequest::NodeState { volume: name.to_owned() });
        let nodes = replies.into_iter().filter_map(|(server, reply)| {
            let Ok(PeerReply::NodeState(state)) = reply else { return None };
            let host = if server == self.id { "localhost" } else { pool.peer(server)?.name() };
            // The server may not have applied the latest change yet.
            Some(NodeReport {
                server,
                host: host.to_owned(),
                state: NodeState::current(volume, server, state),
            })
        });
        Ok(nodes.collect())
    }

    fn is_rebalancing(&self, name: &str) -> bool {
        self.task_report(name).is_ok_and(|nodes| aggregate(&nodes).status == TaskStatus::InProgress)
    }

    /// Refuses requests that would disrupt a running rebalance.
    pub(super) fn check_no_rebalance(&self, pool: &Pool, request: &Request) -> Result<(), Refusal> {
        let names: Vec<&String> = match request {
            Request::Stop { volume, force: false }
            | Request::AddBricks { volume, .. }
            | Request::ReplaceBrick { volume, .. }
            | Request::ResetBrick { volume, .. } => vec![volume],
            Request::HandBack => pool.volumes.iter().map(|volume| &volume.name).collect(),
            _ => Vec::new(),
        };
        let Some(name) = names.into_iter().find(|name| self.is_rebalancing(name)) else { return Ok(()) };
        Refusal::new(match request {
            Request::Stop { .. } => format!("rebalance session is in progress for the volume '{name}'"),
            _ => format!("Volume name {name} rebalance is in progress. Please retry after completion"),
        })
    }

    /// Refuses unless all bricks of the volume are online. A rebalance needs every brick, and an unreachable
    /// server may still be running an earlier rebalance or remove-brick.
    fn check_online(&self, volume: &Volume, advice: &str) -> Result<(), Refusal> {
        let processes = self.processes_of(volume, false);
        for brick in &volume.bricks {
            match processes.iter().find(|process| process.role == ProcessRole::Brick(brick.into())) {
                None => return Refusal::new(format!("Host node of the brick {brick} is down")),
                Some(process) if process.pid.is_none() => {
                    return Refusal::new(format!("Found stopped brick {brick}. {advice}"));
                }
                Some(_) => {}
            }
        }
        Ok(())
    }

    pub(super) fn start_rebalance(
        &self,
        pool: &Pool,
        name: &str,
        mode: RebalanceMode,
    ) -> Result<Response, Refusal> {
        let id = Uuid::new_v4();
        let change = Change::StartRebalance { volume: name.to_owned(), id, mode };
        pool.clone().apply(&change)?;
        if self.is_rebalancing(name) {
            return Refusal::new(format!("Rebalance on {name} is already started"));
        }
        self.check_online(pool.volume(name)?, &format!("Start it with 'gluster volume start {name} force'"))?;
        self.propose(pool, change)?;
        Ok(Response::Done { remark: Some(id.to_string()) })
    }

    pub(super) fn rebalance_status(&self, pool: &Pool, name: &str, stops: bool) -> Result<Response, Refusal> {
        latest_rebalance(pool.volume(name)?)?;
        let mut nodes = self.task_report(name)?;
        if stops {
            nodes.iter_mut().for_each(|node| node.state.stop());
            self.propose(pool, Change::StopRebalance { volume: name.to_owned() })?;
        }
        Ok(Response::Task(nodes))
    }

    pub(super) fn remove_bricks(
        &self,
        pool: &Pool,
        name: &str,
        bricks: &[BrickSpec],
        replicas: Option<u32>,
        step: RemovalStep,
        loss: DataLoss,
    ) -> Result<Response, Refusal> {
        let (volume, id) = (pool.volume(name)?, Uuid::new_v4());
        // A server can have several names, and the volume lists its brick under one of them.
        let canonical = |spec: &BrickSpec| {
            let server = super::resolve::peer_id(pool, self.id, &spec.host).ok();
            let brick =
                volume.bricks.iter().find(|brick| Some(brick.server) == server && brick.path == spec.path);
            brick.map_or_else(|| spec.to_string(), ToString::to_string)
        };
        let bricks: Vec<String> = bricks.iter().map(canonical).collect();
        let leaving: Vec<&Brick> =
            volume.bricks.iter().filter(|brick| bricks.contains(&brick.to_string())).collect();
        let change = Change::RemoveBricks { volume: name.to_owned(), bricks, replicas, step, id };
        pool.clone().apply(&change)?;
        let mut nodes = self.task_report(name)?;
        let is_running = aggregate(&nodes).status == TaskStatus::InProgress;
        let ended = Response::Done { remark: volume.task.as_ref().map(|task| task.id.to_string()) };
        let answer = match step {
            RemovalStep::Status => return Ok(Response::Task(nodes)),
            RemovalStep::Stop => {
                nodes.iter_mut().for_each(|node| node.state.stop());
                Response::Task(nodes)
            }
            RemovalStep::Start if is_running => {
                return Refusal::new("Rebalance is in progress. Please retry after completion");
            }
            RemovalStep::Start => {
                self.check_online(volume, "Use force option to remove the offline brick")?;
                Response::Done { remark: Some(id.to_string()) }
            }
            RemovalStep::Commit if is_running => {
                return Refusal::new("use 'force' option as migration is in progress");
            }
            RemovalStep::Commit => {
                let check = || self.check_all_drained(volume);
                check().and_then(|()| self.check_majority(pool))?;
                return self
                    .with_stopped_bricks(volume, &leaving, check, || self.commit(change))
                    .map(|()| ended);
            }
            // `force` is the only way to lower the replica count, so here it does not accept data loss.
            RemovalStep::Force if replicas.is_some_and(|replicas| replicas < volume.geometry.replicas()) => {
                self.check_copies(volume, &leaving, loss).and_then(|()| self.check_majority(pool))?;
                let recheck = || self.recheck_copies(volume, &leaving, loss);
                return self
                    .with_stopped_bricks(volume, &leaving, recheck, || self.commit(change))
                    .map(|()| ended);
            }
            // For whole subvolumes, `force` replaces `start` and means that their files are abandoned.
            RemovalStep::Force => {
                return self.with_paused_mounts(name, || self.propose(pool, change)).map(|()| ended);
            }
        };
        self.propose(pool, change).map(|()| answer)
    }

    /// Checks on disk that the decommissioned bricks are empty, without trusting the rebalance counters.
    fn check_all_drained(&self, volume: &Volume) -> Result<(), Refusal> {
        volume.bricks.iter().filter(|brick| volume.is_decommissioned(brick)).try_for_each(|brick| {
            let request = PeerRequest::CheckDrained { volume: volume.name.clone(), path: brick.path.clone() };
            self.require(brick.server, &brick.host, request, Phase::Staging)
        })
    }

    /// Refuses if a brick of this server holds anything but directories and link files.
    pub(super) fn check_drained(&self, name: &str, path: &str) -> Result<(), Refusal> {
        // The mount point of a missing disk would look empty too.
        super::brick_path::check_marks(self.pool().volume(name)?, self.id)?;
        let unreadable = |error| Refusal(format!("cannot check {path} for remaining files: {error}"));
        if let Some(file) = first_unlinked_file(Path::new(path)).map_err(unreadable)? {
            return Refusal::new(format!(
                "a program still has the deleted file {} open, and it cannot be migrated. Repeat the commit when that \
                 program has closed it, or use 'force' option to give up the file",
                file.display()
            ));
        }
        match first_file(Path::new(path)).map_err(unreadable)? {
            None => Ok(()),
            Some(file) => Refusal::new(format!(
                "{} has not been migrated; see {name}-rebalance.log. Stop and start the remove-brick again, or use 'force' \
                 option to give up the files that are left",
                file.display()
            )),
        }
    }
}

fn is_link_file(path: &Path, metadata: &Metadata) -> bool {
    metadata.mode() & 0o7777 == 0o1000 && rustix::fs::lgetxattr(path, LINK_TO, &mut [0_u8; 0]).is_ok()
}

/// A file that is unlinked but still open, other than the source of a finished migration.
fn first_unlinked_file(brick: &Path) -> io::Result<Option<PathBuf>> {
    for gfid in unlinked_files(brick)? {
        let path = unlinked_path(brick, gfid?);
        // The file may have been closed meanwhile.
        if path.symlink_metadata().is_ok_and(|metadata| !is_link_file(&path, &metadata)) {
            return Ok(Some(path));
        }
    }
    Ok(None)
}

fn first_file(brick: &Path) -> io::Result<Option<PathBuf>> {
    let is_private = |entry: &walkdir::DirEntry| {
        let name = entry.file_name().to_string_lossy();
        entry.depth() == 1 && (name == INTERNAL_DIR || name.starts_with(ANONYMOUS_INODE_DIR_PREFIX))
    };
    for entry in
        walkdir::WalkDir::new(brick).min_depth(1).into_iter().filter_entry(|entry| !is_private(entry))
    {
        let (metadata, path) = match entry.and_then(|entry| Ok((entry.metadata()?, entry.into_path()))) {
            // Clients can remove directories during the walk.
            Err(error) if error.io_error().is_some_and(|error| error.kind() == io::ErrorKind::NotFound) => {
                continue;
            }
            found => found?,
        };
        if !metadata.is_dir() && !is_link_file(&path, &metadata) {
            return Ok(Some(path));
        }
    }
    Ok(None)
}
