//! The thread that runs one session. Each round applies the new records, and then a part of a comparison if one is due.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Context, anyhow, bail, ensure};
use gluster_api::Volume;
use gluster_api::geo::{Progress, Session, SessionOrigin};
use gluster_client::Errno;
use gluster_engine::pool::{Change, GeoChange};
use gluster_geo::{Batch, Extras, Options, Replicator, Round};
use uuid::Uuid;

use super::gateways::Gateways;
use super::link::Link;
use super::now_s;
use super::reading::{self, Pages, Places};
use super::supervisor::GeoSupervisor;

const IDLE_INTERVAL: Duration = Duration::from_millis(500);
const FAULT_INTERVAL: Duration = Duration::from_secs(2);
const RETRY_INTERVAL: Duration = Duration::from_secs(5);
const CANCEL_POLL: Duration = Duration::from_millis(50);

/// With more failed names and inodes than this, new records stay on the bricks.
const FAILED_MAX: usize = 10_000;

/// GlusterFS's `sync-jobs` counts processes that each have many files on their way.
const FILES_PER_JOB: usize = 8;

const DURABLE_BYTES: u64 = 64 << 20;

pub struct Worker {
    supervisor: Arc<GeoSupervisor>,
    session: Session,
    is_cancelled: Arc<AtomicBool>,
    progress: Progress,
    places: Places,
    link: Option<Link>,
    gateways: Gateways,
    replicator: Replicator,
    retried: Instant,
}

fn describe(errno: Errno) -> String {
    std::io::Error::from_raw_os_error(errno.0).to_string()
}

/// Decides what a geo-replication session does with files that only the secondary volume has. It keeps those that
/// may be the last copies of files that nobody has deleted on the primary volume.
const fn extras(session: &Session, has_compared: bool) -> Extras {
    match (has_compared, session.origin) {
        (true, _) if session.was_read_only => Extras::Removed,
        (false, SessionOrigin::Empty | SessionOrigin::Begun) => Extras::Removed,
        (false, SessionOrigin::Filled) => Extras::Kept,
        (true, _) | (false, SessionOrigin::Copied | SessionOrigin::TakenOver) => Extras::KeptUnlessRecorded,
    }
}

impl Worker {
    pub fn new(supervisor: Arc<GeoSupervisor>, session: Session, is_cancelled: Arc<AtomicBool>) -> Self {
        Self {
            gateways: Gateways::new(Arc::clone(&supervisor)),
            supervisor,
            session,
            is_cancelled,
            progress: Progress { behind_since_s: now_s(), ..Progress::default() },
            places: Places::default(),
            link: None,
            replicator: Replicator::default(),
            retried: Instant::now(),
        }
    }

    fn is_cancelled(&self) -> bool {
        self.is_cancelled.load(Ordering::Relaxed)
    }

    fn publish(&self) {
        self.supervisor.participant.publish(self.session.id, Some(self.progress.clone()));
    }

    pub fn run(mut self) {
        self.publish();
        while !self.is_cancelled() {
            let outcome = self.round();
            let fault = outcome.as_ref().err().map(|error| format!("{error:#}"));
            if let Some(why) = fault.as_ref().filter(|_| fault != self.progress.fault && !self.is_cancelled())
            {
                tracing::warn!(
                    "geo-replication of {} to {} is faulty: {why}",
                    self.session.primary,
                    self.session.secondary
                );
            }
            (self.progress.fault, self.progress.pending) = (fault, [0; 3]);
            self.publish();
            let until = Instant::now()
                + outcome
                    .map_or(FAULT_INTERVAL, |is_busy| if is_busy { Duration::ZERO } else { IDLE_INTERVAL });
            while Instant::now() < until && !self.is_cancelled() {
                std::thread::sleep(CANCEL_POLL);
            }
        }
        self.link = None;
        self.supervisor.participant.publish(self.session.id, None);
    }

    /// Returns whether more work is waiting.
    fn round(&mut self) -> anyhow::Result<bool> {
        let (supervisor, pool) = (Arc::clone(&self.supervisor), self.supervisor.local.pool());
        self.session =
            pool.sessions.iter().find(|it| it.id == self.session.id).context("the session is gone")?.clone();
        let volume = pool.volume(&self.session.primary)?;
        let pages = self
            .places
            .read(&supervisor.servers, self.session.id, volume, |server| supervisor.is_reachable(server));
        let batch = self.take_in(volume, &pages);
        self.progress.bricks = reading::covering(volume, &pages)?;
        let first_places = self.replicator.first_places(reading::successful(&pages));
        // A brick without a place may replace a lost disk, unless nothing has been copied yet.
        match (self.session.origin, first_places.is_empty()) {
            (SessionOrigin::Empty, true) => return self.set_origin(SessionOrigin::Begun).map(|()| true),
            (SessionOrigin::Begun, false) => return self.set_origin(SessionOrigin::Copied).map(|()| true),
            _ => {}
        }
        if !first_places.is_empty() {
            first_places.into_iter().for_each(|(position, cursor)| self.places.advance(position, cursor));
            return Ok(true);
        }
        let volfile = supervisor
            .volfiles
            .client_volfile(&pool, &volume.name, true)
            .context("the primary has no volfile")?;
        self.connect(&volfile)?;
        self.check_no_failover()?;
        self.progress.pending = batch.counts();
        self.publish();
        if self.retried.elapsed() > RETRY_INTERVAL && self.replicator.failures() > 0 {
            self.retried = Instant::now();
            self.replicate(async |replicator, round| replicator.retry(round).await)?;
        }
        ensure!(
            self.replicator.failures() <= FAILED_MAX,
            "too many failures, such as {}",
            self.progress.failure.as_deref().unwrap_or_default()
        );
        let has_backlog = self.progress.backlog_bytes > 0;
        let times =
            self.progress.bricks.iter().filter_map(|at| Some(pages[*at].as_ref().ok()?.page.read_until_s));
        let read_until_s = times.min().filter(|_| !has_backlog);
        let applied =
            self.replicate(async |replicator, round| replicator.apply(round, batch, read_until_s).await)?;
        self.confirm(pages, read_until_s);
        if self.replicator.has_compared()
            && matches!(self.session.origin, SessionOrigin::Begun | SessionOrigin::Filled)
        {
            self.note(GeoChange::SetOrigin { id: self.session.id, origin: SessionOrigin::Copied });
        }
        applied.cleared.map_err(|errno| self.explain(errno)).context("cannot clear .lockstep-geo-moving")?;
        let has_more =
            applied.compared.map_err(|errno| self.explain(errno)).context("cannot compare the volumes")?;
        Ok(has_more || has_backlog)
    }

    fn take_in(&mut self, volume: &Volume, pages: &Pages) -> Batch {
        let all = || reading::successful(pages);
        let batch = self.replicator.take_in(all(), volume.geometry.data_bricks().map(|count| count as u64));
        if self.progress.synced_s.is_none()
            && let Some(stored_s) = all().filter_map(|(_, page)| page.next.synced_s).max()
        {
            self.progress.behind_since_s = stored_s;
            self.progress.synced_s = (self.replicator.has_compared()
                || self.session.origin == SessionOrigin::TakenOver)
                .then_some(stored_s);
        }
        self.progress.backlog_bytes = all().map(|(_, page)| page.backlog_bytes).fold(0, u64::saturating_add);
        self.progress.is_comparing = self.replicator.is_comparing();
        batch
    }

    fn connect(&mut self, volfile: &str) -> anyhow::Result<()> {
        if self.link.as_mut().is_some_and(|link| link.is_current(volfile) && link.check_available().is_ok()) {
            return Ok(());
        }
        (self.link, self.progress.gateway) = (None, None);
        self.replicator.rewind();
        let link = self.gateways.open(&self.session, volfile)?;
        (self.progress.gateway, self.progress.fault) = (Some(link.gateway.clone()), None);
        self.link = Some(link);
        Ok(())
    }

    fn set_origin(&self, origin: SessionOrigin) -> anyhow::Result<()> {
        Ok(self
            .supervisor
            .consensus
            .propose(Change::Geo(GeoChange::SetOrigin { id: self.session.id, origin }))?)
    }

    /// After a failure, the next round finds the session unchanged and tries again.
    fn note(&self, change: GeoChange) {
        let _ = self.supervisor.consensus.propose(Change::Geo(change));
    }

    /// After a failover the secondary has newer files than the primary, and the session would overwrite them.
    fn check_no_failover(&self) -> anyhow::Result<()> {
        let secondary = &self.link.as_ref().context("the link is closed")?.sites.secondary;
        match (self.session.was_read_only, secondary.is_read_only()) {
            (false, Some(true)) => self.note(GeoChange::NoteReadOnly { id: self.session.id }),
            (true, Some(false)) => bail!(
                "the secondary is no longer read-only, so it may have newer files. After a failover, delete the session. \
                 To overwrite those files, create it again with force"
            ),
            (true, None) => bail!("the secondary's bricks do not say whether it is still read-only"),
            (false, _) | (true, Some(true)) => {}
        }
        Ok(())
    }

    /// Runs a step of the replicator on the link.
    fn replicate<T>(
        &mut self,
        step: impl AsyncFnOnce(&mut Replicator, Round<'_>) -> Result<T, Errno>,
    ) -> anyhow::Result<T> {
        let (session, link) = (&self.session, self.link.as_ref().context("the link is closed")?);
        let round = Round {
            volumes: link.volumes(),
            options: Options {
                jobs: session.setting("sync-jobs").parse().unwrap_or(1_usize).clamp(1, 100) * FILES_PER_JOB,
                ignores_deletes: session.is_on("ignore-deletes"),
                copies_xattrs: session.is_on("sync-xattrs"),
                copies_acls: session.is_on("sync-acls"),
                durable_bytes: DURABLE_BYTES,
                has_shards: link.sites.primary.has_shards,
            },
            extras: extras(session, self.replicator.has_compared()),
            is_cancelled: &|| self.is_cancelled.load(Ordering::Relaxed),
        };
        let outcome = link.sites.run(step(&mut self.replicator, round));
        self.progress.failure = (self.replicator.failure())
            .map(|(gfid, errno)| format!("gfid {}: {}", Uuid::from_bytes(gfid), describe(errno)));
        outcome.map_err(|errno| self.explain(errno))
    }

    /// An outage says more than the error that it has caused.
    fn explain(&self, errno: Errno) -> anyhow::Error {
        let outage = self.link.as_ref().and_then(|link| link.check_available().err());
        outage.unwrap_or_else(|| anyhow!(describe(errno)))
    }

    /// Moves on past pages whose records have been applied, or are among the failures.
    fn confirm(&mut self, pages: Pages, read_until_s: Option<u64>) {
        let (progress, replicator) = (&mut self.progress, &self.replicator);
        (progress.failures, progress.is_comparing) =
            (replicator.failures() as u64, replicator.is_comparing());
        if let Some(synced_s) = read_until_s.filter(|_| replicator.is_settled()) {
            (progress.synced_s, progress.behind_since_s) = (Some(synced_s), synced_s);
            let reached = self.session.checkpoint_s().filter(|time| *time < synced_s);
            progress.checkpoint = reached.map(|time| {
                progress.checkpoint.filter(|(known, _)| *known == time).unwrap_or((time, now_s()))
            });
        }
        for (position, read) in pages.into_iter().enumerate().filter_map(|(at, read)| Some((at, read.ok()?)))
        {
            self.places.advance(position, replicator.place_after(read.page, read.is_running));
        }
    }
}
