//! Compares all files of the brick with their signatures, on a schedule or on demand.

use std::ops::ControlFlow;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use gluster_format::Gfid;
use gluster_format::bitrot::ScrubReport;
use parking_lot::{MappedMutexGuard, Mutex, MutexGuard};
use rustix::io::{Errno, Result};
use uuid::Uuid;

use super::hashing::{self, Pace};
use super::progress::Progress;
use super::verifier::{Verdict, Verifier};
use super::versioning::Versioning;
use super::{block_sums, handles};
use crate::store::Store;

/// A restart repeats at most this much of a scrub, besides the file that was being read.
const SAVE_INTERVAL: Duration = Duration::from_secs(5);

#[derive(Debug)]
pub struct Scrubber {
    store: Arc<Store>,
    versioning: Arc<Versioning>,
    verifier: Arc<Verifier>,
    /// Loaded at the first use.
    progress: Mutex<Option<Progress>>,
    scrubbed_bytes: AtomicU64,
}

impl Scrubber {
    pub fn new(store: &Arc<Store>, versioning: &Arc<Versioning>, verifier: &Arc<Verifier>) -> Self {
        Self {
            store: Arc::clone(store),
            versioning: Arc::clone(versioning),
            verifier: Arc::clone(verifier),
            progress: Mutex::default(),
            scrubbed_bytes: AtomicU64::default(),
        }
    }

    fn progress(&self) -> MappedMutexGuard<'_, Progress> {
        MutexGuard::map(self.progress.lock(), |it| it.get_or_insert_with(|| Progress::load(&self.store)))
    }

    /// On a full disk the scrub goes on, and only a restart would repeat it.
    fn save(&self) {
        let progress = *self.progress();
        if let Err(errno) = progress.save(&self.store) {
            tracing::debug!("cannot record the progress of scrubbing: {errno}");
        }
    }

    /// Begins a scrub. Returns false if one is running.
    pub fn begin(&self, now: Duration) -> bool {
        let mut progress = self.progress();
        if progress.is_running() {
            return false;
        }
        progress.begin(now.as_secs());
        drop(progress);
        self.save();
        true
    }

    /// Completes the running scrub, or begins one if the last ended `interval` ago.
    pub fn scrub_if_due(
        &self,
        clock: &dyn Fn() -> Duration,
        interval: Duration,
        pace: Pace<'_>,
    ) -> Result<()> {
        let now_s = clock().as_secs();
        let idle_since_s = self.progress().idle_since_s;
        // A clock that was far ahead must not put the next scrub off.
        if idle_since_s == 0 || idle_since_s > now_s {
            self.progress().idle_since_s = now_s;
            self.save();
        } else if now_s - idle_since_s >= interval.as_secs() {
            self.begin(clock());
        }
        if !self.progress().is_running() {
            return Ok(());
        }
        let walked = self.walk(clock, pace);
        if walked.is_ok() {
            self.remove_stale_sums();
            self.progress().end(clock().as_secs());
            let Progress { scrubbed_files, skipped_files, duration_s, .. } = *self.progress();
            let brick = self.store.config().directory.display();
            tracing::info!(scrubbed_files, skipped_files, duration_s, "{brick}: the scrub has ended");
        }
        self.save();
        walked
    }

    fn walk(&self, clock: &dyn Fn() -> Duration, pace: Pace<'_>) -> Result<()> {
        let mut saved = clock();
        loop {
            let position = self.progress().position;
            let gfids = handles::after(&self.store, &position)?;
            if gfids.is_empty() {
                return Ok(());
            }
            for gfid in gfids {
                hashing::step(pace, 0)?;
                self.scrub(gfid, pace)?;
                if clock().abs_diff(saved) >= SAVE_INTERVAL {
                    self.save();
                    saved = clock();
                }
            }
        }
    }

    fn scrub(&self, gfid: Gfid, pace: Pace<'_>) -> Result<()> {
        let mut counting = |bytes: usize| -> ControlFlow<()> {
            self.scrubbed_bytes.fetch_add(bytes as u64, Ordering::Relaxed);
            pace(bytes)
        };
        let file = self.store.tree().handle(&gfid);
        let (scrubbed, skipped) = match self.verifier.verify(&gfid, &mut counting) {
            Ok(Verdict::Intact | Verdict::Damaged) => (1, 0),
            Ok(Verdict::NoFile) => (0, 0),
            Ok(Verdict::Unsigned) if crate::migration::is_link_file(&file) == Ok(true) => (0, 0),
            Ok(Verdict::Unsigned) => {
                if file.stat().is_ok_and(|it| it.st_size > 0) {
                    // The next scrub meets the file again.
                    let _ = self.versioning.adopt(gfid, &file);
                }
                (0, 1)
            }
            Err(Errno::CANCELED) => return Err(Errno::CANCELED),
            Err(errno) => {
                let brick = self.store.config().directory.display();
                tracing::warn!(
                    "{brick}: cannot scrub the file with gfid {}: {errno}",
                    Uuid::from_bytes(gfid)
                );
                (0, 1)
            }
        };
        let mut progress = self.progress();
        progress.position = gfid;
        progress.scrubbed_files = progress.scrubbed_files.saturating_add(scrubbed);
        progress.skipped_files = progress.skipped_files.saturating_add(skipped);
        Ok(())
    }

    /// Removes the sums of files that were deleted with a whole tree, or by GlusterFS.
    fn remove_stale_sums(&self) {
        let root = &self.store.tree().root.fd;
        for gfid in (0..=u8::MAX).flat_map(|first| block_sums::owners(root, first)) {
            if matches!(self.store.tree().handle(&gfid).stat(), Err(Errno::NOENT)) {
                block_sums::remove(root, &gfid);
            }
        }
    }

    /// The bytes that scrubs have read since the brick started.
    pub fn scrubbed_bytes(&self) -> u64 {
        self.scrubbed_bytes.load(Ordering::Relaxed)
    }

    /// Leaves out the damaged copies.
    pub fn report(&self) -> ScrubReport {
        let progress = *self.progress();
        ScrubReport {
            is_running: progress.is_running(),
            scrubbed_files: progress.scrubbed_files,
            skipped_files: progress.skipped_files,
            ended_s: Some(progress.ended_s).filter(|ended_s| *ended_s != 0),
            duration_s: progress.duration_s,
            ..ScrubReport::default()
        }
    }
}
