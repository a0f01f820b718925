//! The brick's damaged copies. An xattr marks each, and a directory lists them.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use gluster_format::Gfid;
use gluster_format::bitrot::{BAD_FILE, BAD_FILE_VALUE, QUARANTINE, QUARANTINE_BASE};
use rustix::fs::{AtFlags, Mode, OFlags, XattrFlags};
use rustix::io::{Errno, Result};
use uuid::Uuid;

use super::marks;
use crate::leases::Leases;
use crate::object::Object;
use crate::policy::CurrentPolicy;
use crate::store::Store;

/// Bounds the time and memory of a listing. The others follow when these have been repaired or removed.
const LISTED_MAX: usize = 10_000;

fn entry(gfid: &Gfid) -> String {
    format!("{QUARANTINE}/{}", Uuid::from_bytes(*gfid))
}

#[derive(Debug)]
pub struct Quarantine {
    store: Arc<Store>,
    policy: Arc<CurrentPolicy>,
    leases: Arc<Leases>,
    found: AtomicU64,
    discarded: AtomicU64,
}

impl Quarantine {
    pub fn new(store: &Arc<Store>, policy: &Arc<CurrentPolicy>, leases: &Arc<Leases>) -> Self {
        let store = Arc::clone(store);
        let policy = Arc::clone(policy);
        let leases = Arc::clone(leases);
        Self { store, policy, leases, found: AtomicU64::default(), discarded: AtomicU64::default() }
    }

    /// As in GlusterFS, marks count only while bitrot detection is on.
    pub fn holds(&self, file: &Object) -> bool {
        self.policy.get().bitrot.is_some() && marks::is_damaged(file) == Ok(true)
    }

    /// How many damaged copies have been found, and discarded for a repair, since the brick started.
    pub fn counts(&self) -> (u64, u64) {
        (self.found.load(Ordering::Relaxed), self.discarded.load(Ordering::Relaxed))
    }

    pub(super) fn add(&self, gfid: &Gfid, file: &Object, evidence: &str) -> Result<()> {
        let path = self.store.path(gfid).unwrap_or_default();
        tracing::error!(
            "{}{} (gfid {}) is damaged: {evidence}",
            self.store.config().directory.display(),
            String::from_utf8_lossy(&path).escape_debug(),
            Uuid::from_bytes(*gfid)
        );
        self.found.fetch_add(1, Ordering::Relaxed);
        let marked = file.set_xattr(BAD_FILE, BAD_FILE_VALUE, XattrFlags::empty());
        self.leases.recall_from_all(*gfid);
        marked.and(self.list(gfid)).and(self.store.tree().sync_inode(file))
    }

    /// Gives a marked copy its entry, which a crash may have lost.
    pub(super) fn list(&self, gfid: &Gfid) -> Result<()> {
        let root = &self.store.tree().root.fd;
        let base = format!("{QUARANTINE}/{QUARANTINE_BASE}");
        match root.link(base.as_bytes(), &**root, entry(gfid).as_bytes()) {
            Ok(()) | Err(Errno::EXIST) => Ok(()),
            Err(_) => {
                root.open(entry(gfid).as_bytes(), OFlags::CREATE | OFlags::WRONLY, Mode::empty()).map(drop)
            }
        }
    }

    /// Removes the mark of a copy that has been emptied.
    pub(super) fn release(&self, gfid: &Gfid, file: &Object) -> Result<()> {
        self.store.tree().sync_inode(file)?;
        file.remove_xattr(BAD_FILE)?;
        self.unlist(gfid);
        self.discarded.fetch_add(1, Ordering::Relaxed);
        Ok(())
    }

    pub(super) fn unlist(&self, gfid: &Gfid) {
        // The next listing removes an entry that stays.
        let _ = self.store.tree().root.fd.unlink(entry(gfid).as_bytes(), AtFlags::empty());
    }

    /// The damaged copies, in order. Removes the entries of files that an administrator has deleted or unmarked.
    pub fn files(&self) -> Vec<Gfid> {
        if self.policy.get().bitrot.is_none() {
            return Vec::new();
        }
        let directory = self.store.tree().root.fd.open_directory(QUARANTINE.as_bytes());
        let names = directory.and_then(|it| it.names(|_| true, LISTED_MAX + 1)).unwrap_or_default();
        let listed = names.iter().filter_map(|name| Uuid::try_parse_ascii(name).ok()).map(Uuid::into_bytes);
        let is_stale = |gfid: &Gfid| {
            matches!(marks::is_damaged(&self.store.tree().handle(gfid)), Ok(false) | Err(Errno::NOENT))
        };
        let (stale, mut damaged): (Vec<Gfid>, Vec<Gfid>) = listed.partition(is_stale);
        stale.iter().for_each(|gfid| self.unlist(gfid));
        damaged.sort_unstable();
        damaged
    }
}
