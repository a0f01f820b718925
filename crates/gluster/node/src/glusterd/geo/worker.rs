//! The thread that runs one session. It supplies the rounds of `gluster-geo` with records and connections.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use anyhow::{Context, bail};
use gluster_api::Volume;
use gluster_api::geo::{Progress, Session, SessionOrigin};
use gluster_engine::pool::{Change, GeoChange};
use gluster_geo::{Contents, Fault, Options, Pace, Protection, Replicator, Round, UnreadSet, Work};
use observe::text::count;
use threads::Instant;

use super::gateways::Gateways;
use super::link::Link;
use super::supervisor::GeoSupervisor;
use super::{claims, now_s, reading};

const IDLE_INTERVAL: Duration = Duration::from_millis(500);
const FAULT_INTERVAL: Duration = Duration::from_secs(2);
const CANCEL_POLL: Duration = Duration::from_millis(50);

/// GlusterFS's `sync-jobs` counts processes that each have many files on their way.
const FILES_PER_JOB: usize = 8;

const DURABLE_BYTES: u64 = 64 << 20;
const CLOCK_SKEW_S: u64 = 60;

pub struct Worker {
    supervisor: Arc<GeoSupervisor>,
    session: Session,
    is_cancelled: Arc<AtomicBool>,
    progress: Progress,
    link: Option<Link>,
    gateways: Gateways,
    replicator: Replicator,
    /// The lag counts from here, also while the secondary is being repaired.
    last_complete_s: Option<u64>,
}

impl Worker {
    pub fn new(supervisor: Arc<GeoSupervisor>, session: Session, is_cancelled: Arc<AtomicBool>) -> Self {
        Self {
            gateways: Gateways::new(Arc::clone(&supervisor)),
            supervisor,
            session,
            is_cancelled,
            progress: Progress { behind_since_s: now_s(), ..Progress::default() },
            link: None,
            replicator: Replicator::default(),
            last_complete_s: None,
        }
    }

    fn is_cancelled(&self) -> bool {
        self.is_cancelled.load(Ordering::Relaxed)
    }

    fn publish(&mut self) {
        self.update_progress();
        self.supervisor.participant.publish(self.session.id, Some(self.progress.clone()));
    }

    pub fn run(mut self) {
        self.publish();
        while !self.is_cancelled() {
            let outcome = self.round();
            let fault = outcome.as_ref().err().map(|error| format!("{error:#}"));
            if let Some(why) = fault.as_ref()
                && fault != self.progress.fault
                && !self.is_cancelled()
            {
                tracing::warn!(
                    "geo-replication of {} to {} is faulty: {why}",
                    self.session.primary,
                    self.session.secondary
                );
            }
            self.progress.fault = fault;
            self.progress.pending = [0; 3];
            self.publish();
            let pause = match outcome {
                Ok(Pace::Busy) => Duration::ZERO,
                Ok(Pace::Pausing | Pace::Idle) => IDLE_INTERVAL,
                Err(_) => FAULT_INTERVAL,
            };
            let until = Instant::now() + pause;
            while Instant::now() < until && !self.is_cancelled() {
                threads::sleep(CANCEL_POLL);
            }
        }
        self.link = None;
        self.supervisor.participant.publish(self.session.id, None);
    }

    fn round(&mut self) -> anyhow::Result<Pace> {
        let supervisor = Arc::clone(&self.supervisor);
        let pool = supervisor.local.pool();
        let id = self.session.id;
        self.session = pool.sessions.iter().find(|it| it.id == id).context("the session is gone")?.clone();
        let volume = pool.volume(&self.session.primary)?;
        let layout = reading::layout(volume);
        let places = self.replicator.places(&layout, now_s());
        let pages =
            reading::read(&supervisor.servers, id, volume, &places, |server| supervisor.is_reachable(server));
        let work = match self.replicator.take_in(&layout, pages) {
            Ok(Some(work)) => work,
            Ok(None) => return Ok(Pace::Busy),
            Err(UnreadSet { position, why }) => bail!("brick {}: {why}", volume.bricks[position]),
        };
        let volfile = supervisor
            .volfiles
            .client_volfile(&pool, &volume.name, true)
            .context("the primary has no volfile")?;
        self.connect(&volfile)?;
        self.progress.pending = work.counts();
        self.publish();
        self.apply(volume, work)
    }

    fn connect(&mut self, volfile: &str) -> anyhow::Result<()> {
        if self.link.as_mut().is_some_and(|link| link.is_current(volfile) && link.check_available().is_ok()) {
            return Ok(());
        }
        self.link = None;
        self.progress.gateway = None;
        self.replicator.rewind();
        let link = self.gateways.open(&self.session, volfile)?;
        self.progress.gateway = Some(link.gateway.clone());
        self.progress.fault = None;
        self.link = Some(link);
        Ok(())
    }

    /// The pool remembers that the secondary was read-only, because GlusterFS's bricks record no foreign writes.
    fn protection(&self, link: &Link) -> Result<Protection, Fault> {
        match (self.session.was_read_only, link.sites.secondary.is_read_only()) {
            (true, Some(true)) => Ok(Protection::ReadOnly),
            (true, Some(false)) => Ok(Protection::Lifted),
            (true, None) => Err(Fault::ProtectionUnknown),
            (false, Some(true)) => {
                // After a failure, the next round finds the session unchanged and tries again.
                let _ = self
                    .supervisor
                    .consensus
                    .propose(Change::Geo(GeoChange::NoteReadOnly { id: self.session.id }));
                Ok(Protection::ReadOnly)
            }
            (false, _) => Ok(Protection::Absent),
        }
    }

    fn apply(&mut self, volume: &Volume, work: Work) -> anyhow::Result<Pace> {
        let session = &self.session;
        let link = self.link.as_ref().context("the link is closed")?;
        let round = Round {
            volumes: link.volumes(),
            options: Options {
                jobs: session.setting("sync-jobs").parse().unwrap_or(1_usize).clamp(1, 100) * FILES_PER_JOB,
                ignores_deletes: session.is_on("ignore-deletes"),
                copies_xattrs: session.is_on("sync-xattrs"),
                copies_acls: session.is_on("sync-acls"),
                has_shards: link.sites.primary.has_shards,
                durable_bytes: DURABLE_BYTES,
                clock_skew_s: CLOCK_SKEW_S,
            },
            session: session.id,
            primary: &claims::primary(volume),
            unstamped: match session.origin {
                SessionOrigin::Empty => Contents::Empty,
                SessionOrigin::Filled => Contents::Mixed { agreed_s: None },
                SessionOrigin::Begun | SessionOrigin::Copied | SessionOrigin::TakenOver => Contents::Copied,
            },
            protection: self.protection(link)?,
            checkpoint_s: session.checkpoint_s(),
            now_s: &now_s,
            is_cancelled: &|| self.is_cancelled.load(Ordering::Relaxed),
        };
        let outcome = link.sites.run(self.replicator.apply(round, work));
        // An outage says more than the error that it has caused.
        outcome.map_err(|fault| link.check_available().err().unwrap_or_else(|| fault.into()))
    }

    fn explain_missed(&self, position: usize) -> Option<String> {
        let pool = self.supervisor.local.pool();
        let brick = pool.volume(&self.session.primary).ok()?.bricks.get(position)?;
        Some(format!(
            "brick {brick} is out of reach, and may have changes that the other replicas lack. Copying goes on, but no \
             checkpoint completes until the brick is back or has been replaced"
        ))
    }

    /// Copies the replicator's report into the progress.
    fn update_progress(&mut self) {
        let report = self.replicator.report();
        let missed = report.missed_brick.and_then(|position| self.explain_missed(position));
        let progress = &mut self.progress;
        if report.kept > progress.kept {
            tracing::warn!(
                "geo-replication has kept what the primary may lack: {} of {} in /.lockstep-geo-kept",
                count(report.kept - progress.kept, "file"),
                self.session.secondary
            );
        }
        progress.kept = report.kept;
        progress.bricks = report.bricks;
        progress.backlog_bytes = report.backlog_bytes;
        progress.is_comparing = report.is_comparing;
        progress.failures = report.failures as u64;
        progress.failure = missed.or(report.failure);
        progress.synced_s = report.complete_s;
        self.last_complete_s = report.complete_s.or(self.last_complete_s);
        if let Some(since_s) = self.last_complete_s.or(report.resumed_s) {
            progress.behind_since_s = since_s;
        }
        let reached = self.session.checkpoint_s().filter(|time| Some(*time) < report.complete_s);
        progress.checkpoint = reached
            .map(|time| progress.checkpoint.filter(|(known, _)| *known == time).unwrap_or((time, now_s())));
    }
}
