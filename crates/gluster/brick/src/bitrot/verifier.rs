//! Compares whole files with their signatures, and quarantines those that differ.

use std::collections::BTreeSet;
use std::num::NonZeroUsize;
use std::ops::ControlFlow;
use std::sync::Arc;
use std::time::Duration;

use gluster_format::Gfid;
use lru::LruCache;
use parking_lot::Mutex;
use rustix::io::{Errno, Result};

use super::hashing::{self, Hashed, Pace};
use super::marks::is_damaged;
use super::quarantine::Quarantine;
use super::versioning::Versioning;
use crate::object::Object;
use crate::store::Store;

/// A request waits for the check of a file up to this size. A larger one is queued.
const IMMEDIATE_BYTES_MAX: i64 = 4 << 20;

const QUEUED_MAX: usize = 1024;

/// How many results are kept for the healers that have asked for them.
const RESULTS_MAX: NonZeroUsize = NonZeroUsize::new(QUEUED_MAX).expect("the constant is nonzero");

/// A healer waits for the results of several bricks, and asks again at least once a minute.
const RESULT_LIFETIME: Duration = Duration::from_mins(30);

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Verdict {
    Intact,
    Damaged,
    /// The file has changed since it was signed, or was never signed.
    Unsigned,
    /// The inode is gone, or is no regular file.
    NoFile,
}

#[derive(Debug)]
pub struct Verifier {
    store: Arc<Store>,
    versioning: Arc<Versioning>,
    quarantine: Arc<Quarantine>,
    queued: Mutex<BTreeSet<Gfid>>,
    /// Each with the time at which it was found.
    results: Mutex<LruCache<Gfid, (Result<Verdict>, Duration)>>,
}

impl Verifier {
    pub fn new(store: &Arc<Store>, versioning: &Arc<Versioning>, quarantine: &Arc<Quarantine>) -> Self {
        Self {
            store: Arc::clone(store),
            versioning: Arc::clone(versioning),
            quarantine: Arc::clone(quarantine),
            queued: Mutex::default(),
            results: Mutex::new(LruCache::sparse(RESULTS_MAX)),
        }
    }

    pub(super) fn verify(&self, gfid: &Gfid, pace: Pace<'_>) -> Result<Verdict> {
        let Some(fd) = hashing::open(&self.store, gfid)? else { return Ok(Verdict::NoFile) };
        let file = Object::Open(Arc::clone(&fd));
        if is_damaged(&file)? {
            return self.quarantine.list(gfid).map(|()| Verdict::Damaged);
        }
        let Some(signature) = self.versioning.signature(&file)? else { return Ok(Verdict::Unsigned) };
        let hashed = Hashed::read(&self.store, *gfid, &fd, pace);
        let _guard = self.versioning.lock(gfid);
        if !self.versioning.is_on() || self.versioning.signature(&file)? != Some(signature) {
            return Ok(Verdict::Unsigned);
        }
        let evidence = match hashed {
            Ok(hashed) if hashed.digest == signature.digest => {
                hashed.keep_sums(&self.store, gfid);
                return Ok(Verdict::Intact);
            }
            Ok(_) => "its contents do not match its signature",
            // A bad sector, or a checksum of the file system.
            Err(Errno::IO | Errno::BADMSG | Errno::UCLEAN) => "the disk cannot read it",
            Err(errno) => return Err(errno),
        };
        if !is_damaged(&file)? {
            self.quarantine.add(gfid, &file, evidence)?;
        }
        Ok(Verdict::Damaged)
    }

    /// `None` if the verdict would take long.
    pub(super) fn verify_if_quick(&self, gfid: &Gfid) -> Result<Option<Verdict>> {
        let file = self.store.inode(gfid)?;
        let is_quick = file.stat()?.st_size <= IMMEDIATE_BYTES_MAX
            || is_damaged(&file)?
            || self.versioning.signature(&file)?.is_none();
        is_quick.then(|| self.verify(gfid, &mut |_| ControlFlow::Continue(()))).transpose()
    }

    /// Checks a small file now, and a large one in the background. Fails with EINPROGRESS until that has ended.
    pub(super) fn request(&self, gfid: &Gfid) -> Result<Verdict> {
        if let Some(verdict) = self.verify_if_quick(gfid)? {
            return Ok(verdict);
        }
        let mut queued = self.queued.lock();
        let mut results = self.results.lock();
        match results.peek(gfid).map(|(result, _)| *result) {
            Some(Ok(Verdict::Intact)) => return Ok(Verdict::Intact),
            Some(Err(errno)) => {
                results.pop(gfid);
                return Err(errno);
            }
            // The file's xattrs show any other verdict for as long as it holds.
            _ => {}
        }
        if queued.len() < QUEUED_MAX {
            queued.insert(*gfid);
        }
        Err(Errno::INPROGRESS)
    }

    /// Like [`Self::request`], for a file in which a read has just found a fault. No earlier result counts.
    pub(super) fn suspect(&self, gfid: &Gfid) -> Result<Verdict> {
        self.results.lock().pop(gfid);
        self.request(gfid)
    }

    /// Checks the queued files.
    pub fn verify_queued(&self, clock: &dyn Fn() -> Duration, pace: Pace<'_>) {
        let mut results = self.results.lock();
        while results.peek_lru().is_some_and(|(_, (_, found))| clock().abs_diff(*found) > RESULT_LIFETIME) {
            results.pop_lru();
        }
        drop(results);
        loop {
            let Some(gfid) = self.queued.lock().first().copied() else { return };
            let result = self.verify(&gfid, pace);
            if result == Err(Errno::CANCELED) {
                return;
            }
            let mut queued = self.queued.lock();
            queued.remove(&gfid);
            self.results.lock().put(gfid, (result, clock()));
        }
    }
}
