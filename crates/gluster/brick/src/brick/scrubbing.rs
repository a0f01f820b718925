//! The background work of bitrot detection, and its results.
//!
//! Times are wall-clock times since the Unix epoch. The work blocks until it is done or `pace` ends it.

use std::time::Duration;

use gluster_format::bitrot::ScrubReport;
use rustix::io::Errno;

use super::Brick;
use crate::bitrot::Pace;

/// What bitrot detection has done since the brick started.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub struct BitrotCounts {
    pub signed_files: u64,
    /// The files that are known to wait for a signature.
    pub unsigned_files: u64,
    pub scrubbed_bytes: u64,
    pub damaged_files: u64,
    /// The damaged copies that self-heal has discarded, in order to fill them again.
    pub repaired_files: u64,
}

fn unless_cancelled(outcome: Result<(), Errno>) -> Result<(), Errno> {
    if outcome == Err(Errno::CANCELED) { Ok(()) } else { outcome }
}

impl Brick {
    /// Signs the files that are due. The server must call this about every second.
    ///
    /// # Errors
    /// If the brick's files cannot be listed.
    pub fn sign_files(&self, now: Duration, pace: Pace<'_>) -> Result<(), Errno> {
        let Some(policy) = self.policy.get().bitrot else { return Ok(()) };
        unless_cancelled(self.bitrot.signer.sign_due(now, policy.signing_delay, pace))
    }

    /// Checks the large files that a read has found suspect, or that a healer wants to copy. The server must call
    /// this at every [`TICK`](crate::TICK).
    pub fn verify_files(&self, clock: &dyn Fn() -> Duration, pace: Pace<'_>) {
        self.bitrot.verifier.verify_queued(clock, pace);
    }

    /// Scrubs the brick if that is due, or continues an interrupted scrub. The server must call this about every
    /// second.
    ///
    /// # Errors
    /// If the brick's files cannot be listed.
    pub fn scrub(&self, clock: &dyn Fn() -> Duration, pace: Pace<'_>) -> Result<(), Errno> {
        let Some(policy) = self.policy.get().bitrot.filter(|it| !it.is_scrub_paused) else { return Ok(()) };
        unless_cancelled(self.bitrot.scrubber.scrub_if_due(clock, policy.scrub_interval, pace))
    }

    /// Makes a scrub due. Returns false if one is running.
    pub fn begin_scrub(&self, now: Duration) -> bool {
        self.bitrot.scrubber.begin(now)
    }

    /// Names up to `names_max` damaged copies. `None` while bitrot detection is off.
    pub fn scrub_report(&self, names_max: usize) -> Option<ScrubReport> {
        self.policy.get().bitrot?;
        let damaged = self.bitrot.quarantine.files();
        let path = |gfid| Some(String::from_utf8_lossy(&self.store.path(gfid).ok()?).into_owned());
        Some(ScrubReport {
            damaged_count: damaged.len() as u64,
            damaged: damaged.iter().take(names_max).map(|gfid| (*gfid, path(gfid))).collect(),
            ..self.bitrot.scrubber.report()
        })
    }

    pub fn bitrot_counts(&self) -> BitrotCounts {
        let (signed_files, unsigned_files) = self.bitrot.signer.counts();
        let (damaged_files, repaired_files) = self.bitrot.quarantine.counts();
        let scrubbed_bytes = self.bitrot.scrubber.scrubbed_bytes();
        BitrotCounts { signed_files, unsigned_files, scrubbed_bytes, damaged_files, repaired_files }
    }
}
