//! The thread that runs one session. Each round applies the new records, and then a part of a comparison if one is due.

use std::cell::Cell;
use std::collections::HashSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Context, anyhow, bail, ensure};
use gluster_api::Volume;
use gluster_api::geo::{Progress, Session, SessionOrigin};
use gluster_client::Errno;
use gluster_format::journal::Record;
use gluster_geo::{Batch, Comparison, Crawl, Mirror, Options};
use uuid::Uuid;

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

/// A comparison of the volumes that is under way.
struct Scan {
    crawl: Crawl,
    comparison: Comparison,
}

#[derive(Clone, Copy, Eq, PartialEq)]
enum Origin {
    Records,
    /// The names of a crawl, or earlier failures that may be such names.
    Crawl,
}

pub struct Worker {
    supervisor: Arc<GeoSupervisor>,
    session: Session,
    is_cancelled: Arc<AtomicBool>,
    progress: Progress,
    places: Places,
    link: Option<Link>,
    /// The servers of the secondary's site. The first is tried next.
    gateways: Vec<String>,
    scan: Option<Scan>,
    /// The bricks whose stored wish for a crawl has been acted on.
    scanned_for: HashSet<usize>,
    has_compared: bool,
    failed: Batch,
    retried: Instant,
    has_parked: Cell<bool>,
}

fn describe(errno: Errno) -> String {
    std::io::Error::from_raw_os_error(errno.0).to_string()
}

impl Worker {
    pub fn new(supervisor: Arc<GeoSupervisor>, session: Session, is_cancelled: Arc<AtomicBool>) -> Self {
        Self {
            supervisor,
            gateways: vec![session.secondary.host.clone()],
            session,
            is_cancelled,
            progress: Progress { behind_since_s: now_s(), ..Progress::default() },
            places: Places::default(),
            link: None,
            scan: None,
            scanned_for: HashSet::new(),
            has_compared: false,
            failed: Batch::default(),
            retried: Instant::now(),
            has_parked: Cell::new(true),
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
        let volfile = supervisor
            .volfiles
            .client_volfile(&pool, &volume.name, true)
            .context("the primary has no volfile")?;
        self.connect(&volfile)?;
        if self.retried.elapsed() > RETRY_INTERVAL && !self.failed.is_empty() {
            let failed = std::mem::take(&mut self.failed);
            self.retried = Instant::now();
            self.apply(failed, Origin::Crawl)?;
        }
        ensure!(
            self.failed.len() <= FAILED_MAX,
            "too many failures, such as {}",
            self.progress.failure.as_deref().unwrap_or_default()
        );
        let is_idle = batch.is_empty()
            && self.progress.backlog_bytes == 0
            && self.scan.is_none()
            && self.failed.is_empty();
        self.apply(batch, Origin::Records)?;
        let scanned = self.advance_scan();
        self.confirm(pages);
        let link = self.link.as_ref().context("the link is closed")?;
        let cleared =
            self.with_mirror(link, Origin::Records, |mirror| link.sites.run(mirror.clear_parking(is_idle)));
        cleared.map_err(|errno| anyhow!("cannot clear .lockstep-geo-moving: {}", describe(errno)))?;
        Ok(scanned? || self.progress.backlog_bytes > 0)
    }

    /// Gathers the pages' records, and begins a comparison if some are missing.
    fn take_in(&mut self, volume: &Volume, pages: &Pages) -> Batch {
        let (mut batch, data_bricks) =
            (Batch::default(), volume.geometry.data_bricks().map(|count| count as u64));
        let all = || pages.iter().enumerate().filter_map(|(at, read)| Some((at, &read.as_ref().ok()?.page)));
        for (position, page) in all() {
            self.has_compared |= page.next.has_compared;
            let is_first_sight = self.scanned_for.insert(position);
            if page.records.contains(&Record::Gap) || page.next.needs_crawl && is_first_sight {
                let earlier = self.scan.take().and_then(|scan| scan.comparison.suspect_since_s());
                let comparison = Comparison::new(earlier.into_iter().chain(page.next.synced_s).min());
                self.scan = Some(Scan { crawl: Crawl::default(), comparison });
            }
            page.records.iter().for_each(|record| batch.add(record.clone(), data_bricks));
        }
        if self.progress.synced_s.is_none()
            && let Some(stored_s) = all().filter_map(|(_, page)| page.next.synced_s).max()
        {
            self.progress.behind_since_s = stored_s;
            self.progress.synced_s =
                (self.has_compared || self.session.origin == SessionOrigin::TakenOver).then_some(stored_s);
        }
        self.progress.backlog_bytes = all().map(|(_, page)| page.backlog_bytes).fold(0, u64::saturating_add);
        self.progress.is_comparing = self.scan.is_some();
        batch
    }

    fn connect(&mut self, volfile: &str) -> anyhow::Result<()> {
        if self.link.as_mut().is_some_and(|link| link.is_current(volfile) && link.check_available().is_ok()) {
            return Ok(());
        }
        (self.link, self.progress.gateway) = (None, None);
        self.scan.iter_mut().for_each(|scan| scan.crawl.rewind());
        let opened =
            Link::open(&self.session, &self.supervisor.local.settings.directory, &self.gateways[0], volfile);
        let link = opened.inspect_err(|_| self.gateways.rotate_left(1))?;
        if link.sites.secondary.volume_id() != Some(self.session.secondary_id) {
            bail!(
                "the secondary is not the volume that the session was created for: create the session again, with force"
            );
        }
        for host in &link.sites.secondary.hosts {
            if !self.gateways.contains(host) {
                self.gateways.push(host.clone());
            }
        }
        (self.progress.gateway, self.progress.fault) = (Some(link.gateway.clone()), None);
        self.link = Some(link);
        Ok(())
    }

    fn with_mirror<T>(&self, link: &Link, origin: Origin, use_it: impl FnOnce(&Mirror<'_>) -> T) -> T {
        let session = &self.session;
        let keeps_extras = match session.origin {
            SessionOrigin::Empty => false,
            SessionOrigin::Filled => true,
            SessionOrigin::TakenOver => origin == Origin::Crawl,
        };
        use_it(&Mirror {
            volumes: link.volumes(),
            options: Options {
                jobs: session.setting("sync-jobs").parse().unwrap_or(1_usize).clamp(1, 100) * FILES_PER_JOB,
                ignores_deletes: session.is_on("ignore-deletes"),
                copies_xattrs: session.is_on("sync-xattrs"),
                copies_acls: session.is_on("sync-acls"),
                has_shards: link.sites.primary.has_shards,
            },
            comparison: self.scan.as_ref().map(|scan| &scan.comparison),
            keeps_extras: keeps_extras && !self.has_compared && self.scan.is_some(),
            has_parked: &self.has_parked,
            is_cancelled: &|| self.is_cancelled(),
        })
    }

    fn apply(&mut self, batch: Batch, origin: Origin) -> anyhow::Result<()> {
        let Some(link) = self.link.as_ref().filter(|_| !batch.is_empty()) else { return Ok(()) };
        self.progress.pending = batch.counts();
        self.publish();
        let outcome = match self.with_mirror(link, origin, |mirror| link.sites.run(mirror.apply(&batch))) {
            Ok(outcome) => outcome,
            Err(errno) => {
                // Records are read again, but may have moved directories that a crawl has yet to reach.
                if origin == Origin::Crawl || self.scan.is_some() {
                    self.failed.absorb(batch);
                }
                return Err(link.check_available().err().unwrap_or_else(|| anyhow!(describe(errno))));
            }
        };
        if let Some(scan) = &mut self.scan {
            scan.crawl.extend(if origin == Origin::Crawl { outcome.directories } else { outcome.placed });
        }
        if let Some((gfid, errno)) = outcome.failure {
            self.progress.failure = Some(format!("gfid {}: {}", Uuid::from_bytes(gfid), describe(errno)));
        }
        self.failed.absorb(outcome.failed);
        Ok(())
    }

    /// Returns whether the crawl has more names.
    fn advance_scan(&mut self) -> anyhow::Result<bool> {
        let (Some(scan), Some(link)) = (&mut self.scan, &self.link) else { return Ok(false) };
        let mut batch = Batch::default();
        let listed = link
            .sites
            .run(scan.crawl.advance(link.volumes(), &mut batch))
            .inspect_err(|_| scan.crawl.rewind());
        self.apply(batch, Origin::Crawl)?;
        listed.map_err(|errno| anyhow!("cannot list a directory: {}", describe(errno)))?;
        let has_more = self.scan.as_ref().is_some_and(|scan| !scan.crawl.is_complete());
        if !has_more && self.failed.is_empty() {
            (self.scan, self.has_compared) = (None, true);
        }
        Ok(has_more)
    }

    /// Moves on past pages whose records have been applied, or are among the failures.
    fn confirm(&mut self, pages: Pages) {
        let (progress, needs_crawl) = (&mut self.progress, self.scan.is_some() || !self.failed.is_empty());
        (progress.failures, progress.is_comparing) = (self.failed.len() as u64, self.scan.is_some());
        progress.failure.take_if(|_| self.failed.is_empty());
        let times = progress.bricks.iter().filter_map(|at| Some(pages[*at].as_ref().ok()?.page.read_until_s));
        if let Some(synced_s) = times.min().filter(|_| !needs_crawl && progress.backlog_bytes == 0) {
            (progress.synced_s, progress.behind_since_s) = (Some(synced_s), synced_s);
            let reached = self.session.checkpoint_s().filter(|time| *time < synced_s);
            progress.checkpoint = reached.map(|time| {
                progress.checkpoint.filter(|(known, _)| *known == time).unwrap_or((time, now_s()))
            });
        }
        for (position, read) in pages.into_iter().enumerate().filter_map(|(at, read)| Some((at, read.ok()?)))
        {
            let mut cursor = read.page.next;
            // A brick that is down may have lost records of any time since it was last read.
            if cursor.synced_s.is_none() || read.is_running && !needs_crawl && read.page.backlog_bytes == 0 {
                cursor.synced_s = Some(read.page.read_until_s);
            }
            (cursor.needs_crawl, cursor.has_compared) = (needs_crawl, self.has_compared);
            self.places.advance(position, cursor);
        }
    }
}
