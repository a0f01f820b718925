//! Signs files once they have stopped changing.

use std::ops::ControlFlow;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use gluster_format::Gfid;
use parking_lot::Mutex;
use rustix::fs::FileType;
use rustix::io::{Errno, Result};
use uuid::Uuid;

use super::handles;
use super::hashing::{self, Hashed, Pace};
use super::versioning::Versioning;
use crate::disk::SyncScope;
use crate::object::Object;
use crate::store::Store;

/// The files that one call examines in its search for unsigned ones.
const SEARCHED_MAX: usize = 20_000;

#[derive(Debug)]
pub struct Signer {
    store: Arc<Store>,
    versioning: Arc<Versioning>,
    /// The last gfid that the search for unsigned files has examined, while there is a search.
    search: Mutex<Option<Gfid>>,
    signed: AtomicU64,
}

impl Signer {
    pub fn new(store: &Arc<Store>, versioning: &Arc<Versioning>) -> Self {
        let store = Arc::clone(store);
        let versioning = Arc::clone(versioning);
        Self { store, versioning, search: Mutex::default(), signed: AtomicU64::default() }
    }

    /// How many files have been signed since the brick started, and how many are known to wait for that.
    pub fn counts(&self) -> (u64, u64) {
        (self.signed.load(Ordering::Relaxed), self.versioning.changes().count() as u64)
    }

    /// Signs the files that have been closed and unchanged for `delay`.
    pub fn sign_due(&self, now: Duration, delay: Duration, pace: Pace<'_>) -> Result<()> {
        self.search(pace)?;
        let due = self.versioning.changes().due(now, delay);
        for gfid in due {
            // An image that a virtual machine has open would be hashed again after each pause.
            if self.store.open_inodes().has_writer(&gfid) || !self.versioning.changes().begin_signing(&gfid) {
                self.versioning.changes().postpone(&gfid);
                continue;
            }
            if let Err(errno) = self.sign(&gfid, pace) {
                self.versioning.changes().postpone(&gfid);
                if errno != Errno::CANCELED {
                    let brick = self.store.config().directory.display();
                    tracing::warn!(
                        "{brick}: cannot sign the file with gfid {}: {errno}",
                        Uuid::from_bytes(gfid)
                    );
                }
            }
            hashing::step(pace, 0)?;
        }
        Ok(())
    }

    fn sign(&self, gfid: &Gfid, pace: Pace<'_>) -> Result<()> {
        let Some(fd) = hashing::open(&self.store, gfid)? else {
            self.versioning.changes().end_signing(gfid);
            return Ok(());
        };
        fd.sync(SyncScope::Data)?;
        let is_unchanged = || self.versioning.changes().is_being_signed(gfid);
        let mut pace = |bytes| if is_unchanged() { pace(bytes) } else { ControlFlow::Break(()) };
        let hashed = Hashed::read(&self.store, *gfid, &fd, &mut pace)?;
        let digest = hashed.digest;
        hashed.keep_sums(&self.store, gfid);
        let is_signed = self.versioning.sign(gfid, &Object::Open(fd), digest)?;
        self.signed.fetch_add(is_signed.into(), Ordering::Relaxed);
        Ok(())
    }

    /// Continues the search for files that changed before the brick started, or while too many others did.
    fn search(&self, pace: Pace<'_>) -> Result<()> {
        let mut search = self.search.lock();
        if search.is_none() && self.versioning.changes().take_unknown_files() {
            *search = Some(Gfid::default());
        }
        let mut searched: usize = 0;
        while let Some(last) = *search
            && searched < SEARCHED_MAX
            && self.versioning.changes().has_room()
        {
            let gfids = handles::after(&self.store, &last)?;
            for gfid in &gfids {
                let file = self.store.tree().handle(gfid);
                if file.stat().is_ok_and(|it| FileType::from_raw_mode(it.st_mode).is_file() && it.st_size > 0)
                {
                    // The next scrub meets the file again.
                    let _ = self.versioning.adopt(*gfid, &file);
                }
            }
            *search = gfids.last().copied();
            searched += gfids.len();
            hashing::step(pace, 0)?;
        }
        Ok(())
    }
}
