//! Handles the requests that servers of the pool, including this one, send to this server.

use std::sync::Arc;
use std::time::Duration;

use gluster_api::Refusal;
use gluster_engine::pool::PROTOCOL;
use threads::Instant;
use uuid::Uuid;

use super::admission::ServiceRecord;
use super::brick_access::BrickAccess;
use super::brick_supervisor::BrickSupervisor;
use super::configuration::SETTLE_TIMEOUT;
use super::consensus::Consensus;
use super::geo::GeoParticipant;
use super::local_server::LocalServer;
use super::membership::Membership;
use super::multiplexing::Multiplexer;
use super::peer_monitor::PeerMonitor;
use super::peers::{PeerReply, PeerRequest};
use super::processes::Processes;
use super::provisional::Provisional;
use super::rebalance_processes::RebalanceProcesses;
use super::replicas::{self, Inspector};
use super::scrubbing::Scrubbing;
use super::self_heal_daemon::SelfHealDaemon;
use super::snapshots::{self, Participant};
use super::standing::Standing;
use super::store_writer::StoreWriter;
use super::watchers::Watchers;
use super::{admission, brick_path, expected_mounts};

/// How long to wait for this server to apply a change that the requesting server has already applied.
const LAG_MAX: Duration = Duration::from_secs(3);

const LAG_POLL: Duration = Duration::from_millis(20);

/// Passes each request to the job that executes it.
pub struct PeerRequests {
    pub(super) local: Arc<LocalServer>,
    pub(super) consensus: Arc<Consensus>,
    pub(super) processes: Arc<Processes>,
    pub(super) watchers: Arc<Watchers>,
    pub(super) peer_monitor: Arc<PeerMonitor>,
    pub(super) membership: Arc<Membership>,
    pub(super) rebalance: Arc<RebalanceProcesses>,
    pub(super) self_heal: Arc<SelfHealDaemon>,
    pub(super) store: Arc<StoreWriter>,
    pub(super) multiplexer: Arc<Multiplexer>,
    pub(super) inspector: Arc<Inspector>,
    pub(super) bricks: Arc<BrickSupervisor>,
    pub(super) provisional: Arc<Provisional>,
    pub(super) scrubbing: Arc<Scrubbing>,
    pub(super) snapshots: Arc<Participant>,
    pub(super) geo: Arc<GeoParticipant>,
    pub(super) brick_access: BrickAccess,
}

impl PeerRequests {
    /// Waits briefly until this server knows the volume. A change needs only a majority to commit, so a
    /// request for `volume start` can arrive before this server has applied `volume create`.
    fn await_volume(&self, name: &str) {
        let deadline = Instant::now() + LAG_MAX;
        while self.local.pool().volume(name).is_err() && Instant::now() < deadline {
            threads::sleep(LAG_POLL);
        }
    }

    fn confirm_volumes(&self, versions: &[(Uuid, u32)]) -> Result<(), Refusal> {
        let deadline = Instant::now() + SETTLE_TIMEOUT;
        for &(id, version) in versions {
            let has_followed = || {
                let pool = self.peer_monitor.reconciled();
                let volume = pool.volumes.iter().find(|volume| volume.id == id && volume.version >= version);
                volume.is_some_and(|volume| self.store.has_written(volume))
            };
            while !has_followed() {
                if Instant::now() >= deadline {
                    return Refusal::new("its glusterd has not applied it in time; see the log there");
                }
                threads::sleep(LAG_POLL);
            }
        }
        Ok(())
    }

    fn stop_for_reset(&self, name: &str, path: &str) -> Result<(), Refusal> {
        self.consensus.refresh();
        self.provisional.keep_stopped(name, path);
        let pool = self.local.pool();
        let Ok(volume) = pool.volume(name) else { return Ok(()) };
        let Ok(brick) = self.local.brick(volume, path) else { return Ok(()) };
        let record = ServiceRecord::new(&self.local, volume.id, brick);
        let unrecorded = |error| Refusal(format!("cannot record that {brick} is being reset: {error}"));
        record.begin_reset().map_err(unrecorded)?;
        self.processes.stop_brick(name, brick);
        record.choose_original().map_err(unrecorded)
    }

    fn disown(&self, name: &str, path: &str) -> Result<(), Refusal> {
        let pool = self.local.pool();
        let volume = pool.volume(name)?;
        let record = ServiceRecord::new(&self.local, volume.id, self.local.brick(volume, path)?);
        record.disown_all().map_err(|error| Refusal(error.to_string()))
    }

    /// Executes a request from a peer, or from this server itself.
    pub fn handle(&self, request: PeerRequest) -> PeerReply {
        let done =
            |outcome: Result<(), Refusal>| outcome.map_or_else(PeerReply::Refused, |()| PeerReply::Done);
        match request {
            PeerRequest::Ping | PeerRequest::KnowsAllKeys | PeerRequest::IsAfterSecondRelease => {
                PeerReply::Done
            }
            PeerRequest::Protocol => PeerReply::Protocol(PROTOCOL),
            PeerRequest::DownBricks => self.peer_monitor.answer_poll(),
            PeerRequest::PrepareBrick { path, host, volume_id, force } => {
                done(self.provisional.prepare(&path, &host, volume_id, force))
            }
            PeerRequest::ForgetBrick { path, volume_id } => {
                self.provisional.forget(&path, volume_id);
                PeerReply::Done
            }
            PeerRequest::CheckBricks { volume } => {
                self.await_volume(&volume);
                // A restore may still have to stop the snapshot's bricks.
                self.local.configuration.wait_until_reconciled();
                done(self.local.pool().volume(&volume).and_then(|volume| {
                    let ready =
                        self.local.bricks(volume).try_for_each(|brick| snapshots::make_ready(volume, brick));
                    ready.map_err(|error| Refusal(format!("{error:#}")))?;
                    for brick in self.local.bricks(volume) {
                        expected_mounts::require_disk(&*self.local.host, &brick.host, &brick.path)?;
                    }
                    brick_path::check_marks(volume, self.local.id)?;
                    for brick in self.local.bricks(volume) {
                        admission::check_start(&self.local, volume, brick)?;
                    }
                    self.local.bricks(volume).try_for_each(brick_path::check_internal_directories)
                }))
            }
            PeerRequest::CheckTrashName { volume, name } => done(
                self.local
                    .pool()
                    .volume(&volume)
                    .and_then(|volume| self.brick_access.check_trash_name(volume, &name)),
            ),
            PeerRequest::Status { volume, in_depth } => {
                self.brick_access.status(&volume, in_depth).map_or_else(PeerReply::Refused, PeerReply::Status)
            }
            PeerRequest::Statistics { volume, query } => self
                .brick_access
                .statistics(&volume, &query)
                .map_or_else(PeerReply::Refused, PeerReply::Statistics),
            PeerRequest::BrickTable { volume, path, table } => self
                .brick_access
                .table(&volume, &path, table)
                .map_or_else(PeerReply::Refused, PeerReply::BrickTable),
            PeerRequest::Signal { volume, path, signal } => {
                done(self.brick_access.signal(&volume, path.as_deref(), signal))
            }
            PeerRequest::Heal { volume, sets, is_full } => done(self.self_heal.heal(&volume, &sets, is_full)),
            PeerRequest::Crawls { volume } => {
                self.self_heal.crawls(&volume).map_or_else(PeerReply::Refused, PeerReply::Crawls)
            }
            PeerRequest::Scrub { volume, starts } => {
                self.scrubbing.report(&volume, starts).map_or_else(PeerReply::Refused, PeerReply::Scrub)
            }
            PeerRequest::Snapshot(request) => {
                self.snapshots.handle(request).map_or_else(PeerReply::Refused, PeerReply::Snapshot)
            }
            PeerRequest::Geo(request) => {
                self.geo.handle(request).map_or_else(PeerReply::Refused, PeerReply::Geo)
            }
            PeerRequest::NodeState { volume } => {
                self.local.pool().volume(&volume).map_or_else(PeerReply::Refused, |volume| {
                    PeerReply::NodeState(self.rebalance.node_state(volume))
                })
            }
            PeerRequest::CheckDrained { volume, path } => {
                done(self.brick_access.check_drained(&volume, &path))
            }
            PeerRequest::InspectBrick { volume, volume_id, brick, set } => {
                self.inspector.inspect_local(&volume, volume_id, &brick, &set)
            }
            PeerRequest::ReadPast { path } => match admission::Past::read(&path) {
                Ok(past) => PeerReply::Past(Box::new(past)),
                Err(error) => PeerReply::Refused(Refusal(error.to_string())),
            },
            PeerRequest::ConfirmVolumes { versions } => done(self.confirm_volumes(&versions)),
            PeerRequest::DirtyInodes { volume, path, after } => {
                replicas::local_dirty_inodes(&self.local, &volume, &path, after)
            }
            PeerRequest::Fragments { volume, path, gfids } => {
                replicas::local_fragments(&self.local, &volume, &path, &gfids)
            }
            PeerRequest::ProbeDisk { volume, path } => {
                replicas::probe_local_disk(&self.local, &volume, &path)
            }
            PeerRequest::ListNames { volume, path, from } => {
                replicas::local_names(&self.local, &volume, &path, from)
            }
            PeerRequest::Inventory { volume, path, counted } => {
                replicas::local_inventory(&self.local, &volume, &path, counted)
            }
            PeerRequest::ExamineNames { volume, path, names, accused } => {
                replicas::local_findings(&self.local, &volume, &path, &names, &accused)
            }
            PeerRequest::ClearLocks { volume, brick, path, locks } => self
                .brick_access
                .clear_locks(&volume, &brick, &path, &locks)
                .map_or_else(PeerReply::Refused, PeerReply::Cleared),
            PeerRequest::CheckHandBack => done(
                self.bricks
                    .check_for_hand_back()
                    .and_then(|()| self.multiplexer.check_for_hand_back())
                    .and_then(|()| self.geo.check_for_hand_back()),
            ),
            PeerRequest::FenceBrick { volume, path } => done(self.provisional.fence(&volume, &path)),
            PeerRequest::ResumeBrick { volume, path } => done(self.provisional.resume(&volume, &path)),
            PeerRequest::ReinstateBrick { volume, path } => done(self.provisional.reinstate(&volume, &path)),
            PeerRequest::DisownBrick { volume, path } => done(self.disown(&volume, &path)),
            PeerRequest::PauseMounts { volume } => {
                self.watchers.pause_mounts(&volume);
                PeerReply::Done
            }
            PeerRequest::ResumeMounts { volume, version } => {
                self.watchers.resume_mounts(&self.local, &volume, version);
                PeerReply::Done
            }
            PeerRequest::Log => self.consensus.copy_log().map_or_else(
                || PeerReply::Refused(Refusal("this server has no Raft log".into())),
                PeerReply::Log,
            ),
            PeerRequest::StopBrick { volume, path } => done(self.stop_for_reset(&volume, &path)),
            PeerRequest::SwitchBrick { volume, path, implementation, force } => self
                .bricks
                .switch(&volume, &path, implementation, force)
                .map_or_else(PeerReply::Refused, |()| PeerReply::Done),
            PeerRequest::HandBack => {
                self.local.configuration.wait_until_reconciled();
                let pool = self.local.pool();
                match self.store.write(&pool, &pool) {
                    Ok(()) if pool.is_handed_back => {
                        super::geo::release_keys(&self.local.settings);
                        PeerReply::Done
                    }
                    Ok(()) => {
                        PeerReply::Refused(Refusal("this server has not applied the hand-back yet".into()))
                    }
                    Err(error) => PeerReply::Refused(Refusal(error.to_string())),
                }
            }
            PeerRequest::Standing { server } => {
                PeerReply::Standing(Standing::of(server, &self.local, &self.consensus))
            }
            PeerRequest::Leave => {
                self.membership.leave();
                PeerReply::Done
            }
        }
    }
}
