//! The option `exclusive`: of all mounts that have it for one directory, only one can reach the bricks.
//!
//! *Invariant:* the mount sends calls only within a [`Term`], which begins with a check of its record on the bricks. A
//! mount that replaces an unreleased record waits for a whole term. The checks have connections of their own.

use std::io;
use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use futures_executor::block_on;
use gluster_client::{Errno, Exclusion, HolderRecord, Standing, Volume};
use gluster_connections::connections::{BrickConnections, Term, uptime};
use gluster_connections::error::{DaemonError, RootError};
use gluster_connections::volfile::Volfile;
use parking_lot::Mutex;
use shared_memory::Table;
use supervisor::mount::FAILED;

const RENEWAL_INTERVAL: Duration = Duration::from_secs(2);

/// How long a taken lock is tried. Its holder may have been unmounted, and be about to exit.
const LOCK_TIMEOUT: Duration = Duration::from_secs(3);
const LOCK_PAUSE: Duration = Duration::from_millis(200);

/// How long a holder gets to take its lock again, after its worker or the bricks have restarted.
const RELOCK_TIME: Duration = Duration::from_secs(5);

/// Covers the calls that were sent at the end of a term, and clocks that run at different rates.
const TERM_MARGIN: Duration = Duration::from_secs(2);

/// A record of this table has the generation and the two halves of the directory's gfid. Its first word must not be 0,
/// as that of the root's gfid is.
pub(super) type StoredHold = Table<3>;

/// A mount's hold on its directory, which is released on drop.
pub(super) struct ExclusiveHold(Arc<Keeper>);

/// Renews the term of a mount's connections.
pub(super) struct Keeper {
    mount: Arc<BrickConnections>,
    term: Arc<Term>,
    connections: Arc<BrickConnections>,
    volume: Mutex<Arc<Volume>>,
    own: HolderRecord,
    /// `None` after the release.
    exclusion: Mutex<Option<Exclusion>>,
}

fn own_record(generation: u64) -> HolderRecord {
    let host = rustix::system::uname().nodename().to_string_lossy().into_owned();
    HolderRecord { generation, host: Some(host) }
}

fn unusable(errno: Errno) -> DaemonError {
    DaemonError::Exclusion(io::Error::from_raw_os_error(errno.0))
}

/// Takes the lock, and returns the record that it has found.
fn lock(exclusion: &mut Exclusion, volume: &Volume) -> Result<Option<HolderRecord>, DaemonError> {
    let deadline = uptime() + LOCK_TIMEOUT;
    while !block_on(exclusion.lock(volume)) {
        block_on(exclusion.unlock(volume));
        if uptime() > deadline {
            let host = block_on(exclusion.latest(volume)).ok().flatten().and_then(|record| record.host);
            return Err(DaemonError::Excluded(host.unwrap_or_else(|| "another host".to_owned())));
        }
        std::thread::sleep(LOCK_PAUSE);
    }
    block_on(exclusion.latest(volume)).map_err(unusable)
}

/// Makes this mount the holder, and returns its record once no earlier holder can write.
fn acquire(exclusion: &mut Exclusion, volume: &Volume) -> Result<HolderRecord, DaemonError> {
    let is_held = |found: &Option<HolderRecord>| found.as_ref().is_some_and(|record| record.host.is_some());
    let mut found = lock(exclusion, volume)?;
    if is_held(&found) {
        block_on(exclusion.unlock(volume));
        std::thread::sleep(RELOCK_TIME);
        found = lock(exclusion, volume)?;
    }
    // The time puts this record above one that a failed attempt has left on a brick that is down now.
    let now_s = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_secs();
    let own = own_record(found.as_ref().map_or(1, |record| record.generation.saturating_add(1)).max(now_s));
    block_on(exclusion.store(volume, &own)).map_err(unusable)?;
    if let Some(host) = found.and_then(|record| record.host) {
        tracing::info!("taking the directory over from {host}, which has not released it");
        std::thread::sleep(Term::LENGTH + TERM_MARGIN);
    }
    Ok(own)
}

impl ExclusiveHold {
    /// Takes the directory `path`, or continues the hold that an earlier worker has `stored`. `term` is that of `mount`.
    pub fn begin(
        (mount, term): (&Arc<BrickConnections>, Arc<Term>),
        volfile: &Volfile,
        path: &str,
        mut stored: StoredHold,
    ) -> Result<Self, DaemonError> {
        let connections = mount.for_separate_mount().map_err(DaemonError::Threads)?;
        let (volume, _) = volfile.build_promptly(&connections)?;
        let inherited = stored.iter().next();
        let (exclusion, own) = if let Some((_, [generation, high, low])) = inherited {
            (Exclusion::new(uuid::Uuid::from_u64_pair(high, low).into_bytes()), own_record(generation))
        } else {
            let absent = |errno| match connections.describe_disconnected() {
                bricks if bricks.is_empty() => DaemonError::Root(lookup_error(path, errno)),
                bricks => DaemonError::RootWithBricksDown { cause: lookup_error(path, errno), bricks },
            };
            let directory = block_on(volume.directory_quota_at(path.as_bytes())).map_err(absent)?;
            let mut exclusion = Exclusion::new(directory);
            let own = acquire(&mut exclusion, &volume)?;
            let (high, low) = uuid::Uuid::from_bytes(directory).as_u64_pair();
            stored.insert([own.generation, high, low]);
            (exclusion, own)
        };
        let keeper = Arc::new(Keeper {
            mount: Arc::clone(mount),
            term,
            connections,
            volume: Mutex::new(volume),
            own,
            exclusion: Mutex::new(Some(exclusion)),
        });
        let hold = Self(Arc::clone(&keeper));
        let thread = std::thread::Builder::new().name("exclusive".to_owned());
        thread.spawn(move || keeper.run()).map_err(DaemonError::Threads)?;
        Ok(hold)
    }

    pub fn keeper(&self) -> Arc<Keeper> {
        Arc::clone(&self.0)
    }
}

fn lookup_error(path: &str, errno: Errno) -> RootError {
    RootError::Subdirectory { path: path.trim_matches('/').to_owned(), errno }
}

impl Drop for ExclusiveHold {
    fn drop(&mut self) {
        // After a panic, the next worker continues the hold.
        if !std::thread::panicking() {
            self.0.release();
        }
    }
}

impl Keeper {
    fn volume(&self) -> Arc<Volume> {
        Arc::clone(&self.volume.lock())
    }

    /// Switches to the bricks of a new volfile. Those that stay keep the lock.
    pub fn follow(&self, volfile: &Volfile) -> Result<(), DaemonError> {
        let (volume, bricks) = volfile.build_promptly(&self.connections)?;
        *self.volume.lock() = volume;
        self.connections.disconnect_all_except(&bricks);
        Ok(())
    }

    fn run(&self) {
        while self.renew() {
            self.term.await_renewal(RENEWAL_INTERVAL);
        }
    }

    /// Returns false after the release. Ends the mount if it has lost the directory: what it has buffered and cached must
    /// never reach the bricks.
    fn renew(&self) -> bool {
        let mut exclusion = self.exclusion.lock();
        let Some(exclusion) = exclusion.as_mut() else { return false };
        let volume = self.volume();
        // A mount that has the lock in passing does not replace the record while this one has it on any brick.
        block_on(exclusion.lock(&volume));
        let begun_at = uptime();
        let reason = match block_on(exclusion.check(&volume, &self.own)) {
            Standing::Confirmed => {
                self.term.renew(begun_at);
                self.mount.send_queued();
                return true;
            }
            Standing::Unknown => return true,
            Standing::Replaced(later) => {
                format!("{} has taken it over", later.host.as_deref().unwrap_or("another host"))
            }
            Standing::Gone => "it was deleted, or the volume was restored".to_owned(),
        };
        self.term.end();
        tracing::error!("this mount has lost its exclusive directory, and ends: {reason}");
        std::process::exit(FAILED.into())
    }

    /// Spares the next holder the wait for this mount's term.
    fn release(&self) {
        let Some(exclusion) = self.exclusion.lock().take() else { return };
        self.term.end();
        let volume = self.volume();
        let released = HolderRecord { host: None, ..self.own.clone() };
        if block_on(exclusion.check(&volume, &self.own)) == Standing::Confirmed
            && let Err(errno) = block_on(exclusion.store(&volume, &released))
        {
            tracing::info!("the next exclusive mount will have to wait: {}", unusable(errno));
        }
        self.connections.disconnect_all_except(&[]);
    }
}
