//! Executes the requests of the `gluster` CLI.

use std::sync::Arc;

use gluster_api::rebalance::RemovalStep;
use gluster_api::{Geometry, Refusal, Request, Response, Volume, outcome};
use gluster_engine::pool::Change;

use super::adoption::Adoption;
use super::brick_access::BrickSignal;
use super::brick_changes::{BrickChanges, Expansion};
use super::confirmation::{Confirmation, Intent};
use super::consensus::Consensus;
use super::geo::GeoAdmin;
use super::healing::Healing;
use super::identity::IdentityReset;
use super::local_server::LocalServer;
use super::maintenance::Maintenance;
use super::membership::Membership;
use super::option_changes::OptionChanges;
use super::peer_admin::PeerAdmin;
use super::proposer::Proposer;
use super::queries::Queries;
use super::quota_admin::QuotaAdmin;
use super::rebalancing::Rebalancing;
use super::replicas::{DataLoss, Invocation};
use super::servers::Servers;
use super::snapshots::SnapshotAdmin;
use super::state_file::{self, Activity, StateFile};
use super::volfiles::Volfiles;
use super::volume_admin::{Creation, VolumeAdmin};
use super::{history, holding, roles, server_quorum};

/// Checks what applies to all requests, and passes each to the job that executes it.
pub struct Commands {
    pub(super) local: Arc<LocalServer>,
    pub(super) consensus: Arc<Consensus>,
    pub(super) volfiles: Arc<Volfiles>,
    pub(super) servers: Arc<Servers>,
    pub(super) proposer: Arc<Proposer>,
    pub(super) queries: Arc<Queries>,
    pub(super) healing: Arc<Healing>,
    pub(super) confirmation: Confirmation,
    pub(super) maintenance: Maintenance,
    pub(super) volumes: VolumeAdmin,
    pub(super) options: OptionChanges,
    pub(super) brick_changes: BrickChanges,
    pub(super) rebalancing: Rebalancing,
    pub(super) quota_admin: QuotaAdmin,
    pub(super) membership: Arc<Membership>,
    pub(super) peer_admin: Arc<PeerAdmin>,
    pub(super) adoption: Adoption,
    pub(super) identity: Arc<IdentityReset>,
    pub(super) snapshots: Arc<SnapshotAdmin>,
    pub(super) geo: GeoAdmin,
    pub(super) state_file: StateFile,
}

impl Commands {
    /// Executes a CLI request from the process `pid`. Logs every request that needs more than the view role.
    pub fn handle(&self, pid: u32, request: Request) -> Response {
        let command = (roles::required(&request) > control::Role::View).then(|| {
            tracing::info!("{request:?}");
            history::command(pid, &request)
        });
        if !request.is_query() {
            // The previous command may have run on another server.
            self.consensus.refresh();
        }
        let opened = self.geo.opened_by(&request);
        let intent = if self.consensus.is_member() { Intent::of(&request) } else { None };
        let before = self.local.pool();
        let invocation = Invocation { pid, loss: DataLoss::Refused };
        let mut response = self.execute(request, invocation).unwrap_or_else(|refusal| {
            tracing::info!("refused: {refusal}");
            Response::Refused(refusal)
        });
        if let (Some(opening), Response::Done { remark: remark @ None }) = (opened, &mut response) {
            *remark = self.geo.complete_failover(&opening);
        }
        if let (Some(intent), Response::Done { remark }) = (intent, &mut response) {
            match self.confirmation.collect(&intent, &before) {
                Ok(None) => {}
                Ok(Some(warning)) => outcome::add_warning(remark, &warning),
                Err(refusal) => response = Response::Refused(refusal),
            }
        }
        if let Some(Err(error)) =
            command.map(|command| history::record(&self.local.settings.logs, &command, &response))
        {
            tracing::warn!("cannot write cmd_history.log: {error}");
        }
        response
    }

    fn execute(&self, request: Request, invocation: Invocation) -> Result<Response, Refusal> {
        let loss = invocation.loss;
        if !request.is_query() {
            self.membership.end_stale_invitation()?;
        }
        let pool = self.local.pool();
        if !request.is_query()
            && let Some(successor) = self.local.successor()
        {
            return Refusal::new(format!(
                "{}. Run the command there, and probe this server from there",
                successor.describe(&pool)
            ));
        }
        server_quorum::check(&self.local, &pool, &request)?;
        self.rebalancing.check_undisturbed(&pool, &request)?;
        holding::check_not_held(&pool, &request)?;
        // These ask the bricks' servers several times before they propose, and each stalled one would cost a timeout each time.
        let inspects_bricks = matches!(
            request,
            Request::ReplaceBrick { .. }
                | Request::CommitBrick { .. }
                | Request::RemoveBricks { step: RemovalStep::Commit | RemovalStep::Force, .. }
        );
        if inspects_bricks && self.consensus.is_member() {
            self.consensus.catch_up()?;
        }
        match request {
            Request::AcceptingLoss(request) => {
                return self.execute(*request, Invocation { loss: DataLoss::Accepted, ..invocation });
            }
            Request::Sync { host, volume } => self.peer_admin.sync(&host, volume.as_deref(), loss)?,
            Request::Probe { host } => {
                return self.peer_admin.probe(&host, loss).map(|remark| Response::Done { remark });
            }
            Request::Detach { host, force } => self.peer_admin.detach(&host, force)?,
            Request::Adopt { force } => {
                return self.adoption.adopt(force, loss).map(|remark| Response::Done { remark });
            }
            Request::HandBack => return self.adoption.hand_back().map(|remark| Response::Done { remark }),
            Request::SwitchBrick { brick, implementation, force } => {
                self.brick_changes.switch(&pool, &brick, implementation, force)?
            }
            Request::ResetIdentity => self.identity.request(&pool)?,
            Request::Peers => {
                return Ok(Response::Peers(
                    [self.peer_admin.unjoined_peers(), self.servers.peer_status()].concat(),
                ));
            }
            Request::Volumes => {
                let mut volumes: Vec<Volume> = pool.volumes.iter().map(Volume::without_secrets).collect();
                volumes.sort_by(|a, b| a.name.cmp(&b.name));
                return Ok(Response::Volumes(volumes));
            }
            Request::Workers => return Ok(Response::Done { remark: Some(self.local.workers.describe()) }),
            Request::WorkingDirectory => {
                return Ok(Response::Done {
                    remark: Some(self.local.settings.directory.display().to_string()),
                });
            }
            Request::Volfile { volume } => {
                let text = self.volfiles.client_volfile(&pool, &volume, true);
                let text = text.ok_or_else(|| Refusal(format!("Volume {volume} does not exist")))?;
                return Ok(Response::Done { remark: Some(text) });
            }
            Request::Crawls { volume } => return self.healing.crawls(&pool, &volume).map(Response::Crawls),
            Request::Options => return Ok(Response::Options(pool.options.clone())),
            Request::OpVersion => return Ok(Response::OpVersion(pool.op_version())),
            Request::Status { volume, in_depth } => {
                return self.queries.status(&pool, &volume, in_depth).map(Response::Status);
            }
            Request::BrickTable { volume, brick, table } => {
                return self
                    .queries
                    .brick_table(pool.volume(&volume)?, &brick, table)
                    .map(Response::BrickTable);
            }
            Request::Statistics { volume, brick, query } => {
                return self
                    .queries
                    .statistics(&pool, &volume, brick.as_ref(), query)
                    .map(Response::Statistics);
            }
            Request::GetVolumeOptions { directory, file } => {
                let path = self.state_file.write(directory, file, &state_file::volume_options(&pool)?)?;
                return Ok(Response::Done { remark: Some(path.display().to_string()) });
            }
            Request::GetState { directory, file, has_detail } => {
                let detailed = if has_detail { &pool.volumes[..] } else { &[] };
                let processes = detailed.iter().flat_map(|volume| self.queries.processes_of(volume, true));
                let activity =
                    Activity { sessions: self.geo.sessions(&pool), processes: processes.collect() };
                let path =
                    self.state_file.write(directory, file, &self.state_file.state(&pool, &activity))?;
                return Ok(Response::Done { remark: Some(path.display().to_string()) });
            }
            Request::Create { volume, geometry, bricks, force } => {
                let creation = Creation { name: volume, geometry, bricks, thin_arbiter: None, force };
                self.volumes.create(&pool, creation, loss)?;
            }
            Request::CreateWithThinArbiter { volume, bricks, thin_arbiter, force } => {
                let geometry = Geometry::replicated(2);
                let thin_arbiter = Some(thin_arbiter);
                self.volumes.create(
                    &pool,
                    Creation { name: volume, geometry, bricks, thin_arbiter, force },
                    loss,
                )?;
            }
            Request::Start { volume, force } => self.volumes.start(&pool, volume, force, invocation)?,
            Request::Stop { volume, force } => self.volumes.stop(&pool, volume, force)?,
            Request::Delete { volume } => self.volumes.delete(&pool, volume, loss)?,
            Request::Set { volume, options } => return self.options.set(&pool, volume, options),
            Request::Reset { volume, key } => return self.options.reset(&pool, volume, key),
            Request::Profile { volume, is_on } => {
                self.proposer.propose(&pool, Change::Profile { volume, is_on })?
            }
            Request::RotateLogs { volume, brick } => {
                let now = threads::system_time();
                self.maintenance.signal(
                    &pool,
                    &volume,
                    brick.as_ref(),
                    BrickSignal::NewLog(now.as_secs()),
                )?;
            }
            Request::ClearLocks { volume, path, locks } => {
                return Ok(Response::Done {
                    remark: Some(self.maintenance.clear_locks(&pool, &volume, &path, &locks)?),
                });
            }
            Request::Quota { volume, command } => return self.quota_admin.execute(&pool, &volume, command),
            Request::Bitrot { volume, change } => {
                self.proposer.propose(&pool, Change::Bitrot { volume, change })?
            }
            Request::Scrub { volume, starts } => {
                return self.queries.scrubs(&pool, &volume, starts).map(Response::Scrubs);
            }
            Request::Snapshot(command) => return self.snapshots.execute(command),
            Request::Geo(command) => return self.geo.execute(command),
            Request::Statedump { volume } => {
                self.maintenance.signal(&pool, &volume, None, BrickSignal::Statedump)?
            }
            Request::AddBricks { volume, replicas, has_arbiter, bricks, force } => {
                let remark = self.brick_changes.add(
                    &pool,
                    volume,
                    Expansion { bricks, replicas, has_arbiter, force },
                    loss,
                )?;
                return Ok(Response::Done { remark });
            }
            Request::Heal { volume, is_full } => {
                return self.healing.heal(&pool, &volume, is_full).map(|remark| Response::Done { remark });
            }
            Request::SetHealing { volume, what, is_on } => {
                self.proposer.propose(&pool, Change::SetHealing { volume, what, is_on })?;
            }
            Request::RemoveBricks { volume, bricks, replicas, step } => {
                return self.brick_changes.remove(&pool, &volume, &bricks, replicas, step, invocation);
            }
            Request::StartRebalance { volume, mode } => return self.rebalancing.start(&pool, &volume, mode),
            Request::RebalanceStatus { volume, stops } => {
                return self.rebalancing.status(&pool, &volume, stops);
            }
            Request::Task { volume } => return self.queries.task_report(&volume).map(Response::Task),
            Request::ReplaceBrick { volume, old, new } => {
                let remark = self.brick_changes.replace(&pool, volume, &old, new, invocation)?;
                return Ok(Response::Done { remark });
            }
            Request::ResetBrick { volume, brick } => {
                let remark = self.brick_changes.start_reset(&pool, &volume, &brick, invocation)?;
                return Ok(Response::Done { remark });
            }
            Request::CommitBrick { volume, old, new, force } => {
                let remark = self.brick_changes.commit_reset(&pool, volume, &old, new, force, invocation)?;
                return Ok(Response::Done { remark });
            }
        }
        Ok(Response::Done { remark: None })
    }
}
