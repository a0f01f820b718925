//! Executes the requests of the `gluster` CLI.

use std::path::Path;
use std::time::{Duration, SystemTime};

use gluster_api::{BrickSpec, Geometry, Refusal, Request, Response};
use gluster_engine::pool::{Change, NewBrick, Pool};
use uuid::Uuid;

use super::peers::{PeerReply, PeerRequest};
use super::replicas::DataLoss;
use super::server::Glusterd;
use super::signals::BrickSignal;
use super::{history, resolve};

/// How long a `gluster` command waits for bricks to start or stop, or for this server's files and processes
/// to match a new configuration.
pub const SETTLE_TIMEOUT: Duration = Duration::from_secs(20);

/// Selects the wording of an error from another server. Upstream has two generations of its transaction
/// protocol, each with its own.
#[derive(Clone, Copy, Debug)]
pub enum Phase {
    /// Errors are worded "Staging failed", as in upstream's `gd_stage_op_phase`.
    Staging,
    /// Errors are worded "Pre Validation failed", as in upstream's `glusterd_mgmt_v3_pre_validate`.
    PreValidation,
}

impl Glusterd {
    /// Executes a CLI request from the process `pid`. Logs every request that needs more than the view role.
    pub fn handle_command(&self, pid: u32, request: Request) -> Response {
        let command = (super::roles::required(&request) > control::Role::View).then(|| {
            tracing::info!("{request:?}");
            history::command(pid, &request)
        });
        let response = self.execute(request, DataLoss::Refused).unwrap_or_else(|refusal| {
            tracing::info!("refused: {refusal}");
            Response::Refused(refusal)
        });
        if let Some(Err(error)) =
            command.map(|command| history::record(&self.settings.logs, &command, &response))
        {
            tracing::warn!("cannot write cmd_history.log: {error}");
        }
        response
    }

    fn execute(&self, request: Request, loss: DataLoss) -> Result<Response, Refusal> {
        let pool = self.pool();
        self.check_server_quorum(&pool, &request)?;
        self.check_no_rebalance(&pool, &request)?;
        super::holding::check_not_held(&pool, &request)?;
        match request {
            Request::AcceptingLoss(request) => return self.execute(*request, DataLoss::Accepted),
            Request::Sync { host, volume } => self.sync(&host, volume.as_deref())?,
            Request::Probe { host } => return self.probe(&host).map(|remark| Response::Done { remark }),
            Request::Detach { host, force } => self.detach(&host, force)?,
            Request::Adopt { force } => return self.adopt(force).map(|remark| Response::Done { remark }),
            Request::HandBack => self.hand_back()?,
            Request::SwitchBrick { brick, implementation, force } => {
                self.switch_brick(&pool, &brick, implementation, force)?
            }
            Request::ResetIdentity => self.request_new_identity(&pool)?,
            Request::Peers => return Ok(Response::Peers([self.unjoined_peers(), self.peers()].concat())),
            Request::Volumes => {
                let mut volumes = pool.volumes.clone();
                // Users with the view role get this response, and no tool needs the bricks' credentials.
                for volume in &mut volumes {
                    volume.user.clear();
                    volume.password.clear();
                    // The list of limits can be long, and `volume quota` has its own request.
                    volume.quota.iter_mut().for_each(|record| record.limits.clear());
                }
                volumes.sort_by(|a, b| a.name.cmp(&b.name));
                return Ok(Response::Volumes(volumes));
            }
            Request::WorkingDirectory => {
                return Ok(Response::Done { remark: Some(self.settings.directory.display().to_string()) });
            }
            Request::Volfile { volume } => {
                let text = self.client_volfile(&pool, &volume, true);
                let text = text.ok_or_else(|| Refusal(format!("Volume {volume} does not exist")))?;
                return Ok(Response::Done { remark: Some(text) });
            }
            Request::Crawls { volume } => return self.crawls(&pool, &volume).map(Response::Crawls),
            Request::Options => return Ok(Response::Options(pool.options.clone())),
            Request::OpVersion => return Ok(Response::OpVersion(pool.op_version())),
            Request::Status { volume, in_depth } => {
                return self.status(&pool, &volume, in_depth).map(Response::Status);
            }
            Request::BrickTable { volume, brick, table } => {
                return self.brick_table(pool.volume(&volume)?, &brick, table).map(Response::BrickTable);
            }
            Request::Statistics { volume, brick, query } => {
                return self.statistics(&pool, &volume, brick.as_ref(), query).map(Response::Statistics);
            }
            Request::GetState { directory, file } => {
                let path = self.write_state(&pool, directory.as_deref().map(Path::new), file.as_deref())?;
                return Ok(Response::Done { remark: Some(path.display().to_string()) });
            }
            Request::Create { volume, geometry, bricks, force } => {
                self.create(&pool, volume, geometry, &bricks, None, force)?;
            }
            Request::CreateWithThinArbiter { volume, bricks, thin_arbiter, force } => {
                self.create(&pool, volume, Geometry::replicated(2), &bricks, Some(thin_arbiter), force)?;
            }
            Request::Start { volume, force } => self.start(&pool, volume, force)?,
            Request::Stop { volume, force } => self.stop(&pool, volume, force)?,
            Request::Delete { volume } => {
                pool.volume(&volume)?;
                // An unreachable server would keep serving its bricks, with no command left to stop them.
                if self.peers().iter().any(|peer| !peer.is_connected) {
                    return Refusal::new("Some of the peers are down");
                }
                self.propose(&pool, Change::Delete { volume })?;
            }
            Request::Set { volume, options } => return self.set_options(&pool, volume, options),
            Request::Reset { volume, key } => return self.reset_option(&pool, volume, key),
            Request::Profile { volume, is_on } => self.propose(&pool, Change::Profile { volume, is_on })?,
            Request::RotateLogs { volume, brick } => {
                let now = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
                self.signal(&pool, &volume, brick.as_ref(), BrickSignal::NewLog(now.as_secs()))?;
            }
            Request::ClearLocks { volume, path, locks } => {
                return Ok(Response::Done { remark: Some(self.clear_locks(&pool, &volume, &path, &locks)?) });
            }
            Request::Quota { volume, command } => return self.quota(&pool, &volume, command),
            Request::Statedump { volume } => self.signal(&pool, &volume, None, BrickSignal::Statedump)?,
            Request::AddBricks { volume, replicas, has_arbiter, bricks, force } => {
                let before = pool.volume(&volume)?;
                let bricks = self.resolve(&pool, &bricks)?;
                let name = volume.clone();
                let change =
                    Change::AddBricks { volume, replicas, has_arbiter, bricks: bricks.clone(), force };
                if replicas.is_some_and(|replicas| replicas > before.geometry.replicas()) {
                    Pool::clone(&pool).apply(&change)?;
                    self.check_unused(before, &bricks, loss)?;
                    self.check_sources(before, loss)?;
                }
                self.check_readable_by_all(&pool, &change)?;
                let is_first_replica =
                    !before.is_redundant() && replicas.is_some_and(|replicas| replicas > 1);
                self.with_brick_paths(&bricks, before.id, force, Phase::PreValidation, || {
                    self.with_paused_mounts(&name, || {
                        self.commit(change).inspect(|()| self.wait_for_new(&name, &bricks))
                    })
                })?;
                if is_first_replica {
                    // As in upstream, which considers these threads harmful on a replicated volume.
                    let options = vec![("performance.client-io-threads".to_owned(), "off".to_owned())];
                    self.commit(Change::Set { volume: name, options })?;
                }
            }
            Request::Heal { volume, is_full } => self.heal(&pool, &volume, is_full)?,
            Request::SetHealing { volume, what, is_on } => {
                self.propose(&pool, Change::SetHealing { volume, what, is_on })?;
            }
            Request::RemoveBricks { volume, bricks, replicas, step } => {
                return self.remove_bricks(&pool, &volume, &bricks, replicas, step, loss);
            }
            Request::StartRebalance { volume, mode } => return self.start_rebalance(&pool, &volume, mode),
            Request::RebalanceStatus { volume, stops } => {
                return self.rebalance_status(&pool, &volume, stops);
            }
            Request::Task { volume } => return self.task_report(&volume).map(Response::Task),
            Request::ReplaceBrick { volume, old, new } => {
                self.replace_brick(&pool, volume, &old, new, loss)?
            }
            Request::ResetBrick { volume, brick } => self.reset_brick(&pool, &volume, &brick, loss)?,
            Request::CommitBrick { volume, old, new, force } => {
                self.commit_brick(&pool, volume, &old, new, force, loss)?;
            }
        }
        Ok(Response::Done { remark: None })
    }

    /// Commits a change through Raft. The change is first tried on a copy of `pool`, so that an invalid
    /// change is rejected even without quorum.
    pub(super) fn propose(&self, pool: &Pool, change: Change) -> Result<(), Refusal> {
        self.check_readable_by_all(pool, &change)?;
        self.commit(change)
    }

    /// Commits a change to the pool's configuration through Raft. Then waits, up to a timeout, until this
    /// server has updated its files and processes to match and has notified its clients.
    pub(super) fn commit(&self, change: Change) -> Result<(), Refusal> {
        self.consensus().propose(change)?;
        self.configuration.wait_until_reconciled(SETTLE_TIMEOUT);
        Ok(())
    }

    pub(super) fn resolve(&self, pool: &Pool, specs: &[BrickSpec]) -> Result<Vec<NewBrick>, Refusal> {
        let resolve_one = |spec: &BrickSpec| {
            let server = resolve::peer_id(pool, self.id, &spec.host)?;
            Ok(NewBrick { server, host: spec.host.clone(), path: spec.path.clone() })
        };
        specs.iter().map(resolve_one).collect()
    }

    /// Sends a request to a server and converts a refusal or a connection failure into upstream's error
    /// message.
    pub(super) fn require(
        &self,
        server: Uuid,
        host: &str,
        request: PeerRequest,
        step: Phase,
    ) -> Result<(), Refusal> {
        match self.request(server, request) {
            Ok(PeerReply::Refused(refusal)) if server != self.id => Refusal::new(match step {
                Phase::Staging => format!("Staging failed on {host}. Error: {refusal}"),
                Phase::PreValidation => format!("Pre Validation failed on {host}. {refusal}"),
            }),
            Ok(PeerReply::Refused(refusal)) => Err(refusal),
            Ok(_) => Ok(()),
            Err(error) => {
                tracing::info!("cannot send a request to server {host}: {error}");
                Refusal::new(format!("Host {host} not connected"))
            }
        }
    }
}
