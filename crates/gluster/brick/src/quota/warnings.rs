//! Reports faults in quota xattrs.

use std::sync::Arc;
use std::time::{Duration, Instant};

use gluster_format::Gfid;
use parking_lot::Mutex;
use rustix::io::{Errno, Result};
use uuid::Uuid;

use crate::store::Store;

/// The shortest interval between two warnings about quota xattrs. Every request may meet the same fault.
const WARNING_INTERVAL: Duration = Duration::from_secs(1);

#[derive(Debug)]
pub struct Warnings {
    store: Arc<Store>,
    warned_at: Mutex<Option<Instant>>,
}

impl Warnings {
    pub fn new(store: &Arc<Store>) -> Self {
        Self { store: Arc::clone(store), warned_at: Mutex::default() }
    }

    /// Logs a fault in the quota xattrs of an inode or of its entries.
    pub fn warn(&self, gfid: &Gfid, fault: impl std::fmt::Display) {
        let mut warned_at = self.warned_at.lock();
        if warned_at.is_some_and(|at| at.elapsed() < WARNING_INTERVAL) {
            return;
        }
        *warned_at = Some(Instant::now());
        drop(warned_at);
        let path = self.store.path(gfid).unwrap_or_else(|_| format!("/<{}>", Uuid::from_bytes(*gfid)).into());
        tracing::warn!(
            "quota of {}{}: {fault}",
            self.store.config().directory.display(),
            path.escape_ascii()
        );
    }

    /// Logs a failure, unless it only means that the request named nothing that exists.
    pub fn logged<T>(&self, gfid: &Gfid, result: Result<T>) -> Option<T> {
        match result {
            Err(
                Errno::NOENT | Errno::STALE | Errno::NOTDIR | Errno::INVAL | Errno::PERM | Errno::NAMETOOLONG,
            ) => {}
            Err(errno) => self.warn(gfid, format_args!("cannot update the usage: {errno}")),
            Ok(_) => {}
        }
        result.ok()
    }
}
