//! Carries changes of usage up to the root in batches, so that a request locks no directory but its own.
//!
//! *Invariant:* a size that a client requests includes every change that the brick has answered. A crash loses the backlog, as with
//! upstream, and a lookup of each inode then makes up for it.

use std::collections::BTreeSet;
use std::sync::Arc;

use gluster_format::Gfid;
use parking_lot::{Mutex, RwLock, RwLockReadGuard};

use super::ledger::Ledger;
use super::warnings::Warnings;
use crate::handle::DEPTH_MAX;
use crate::policy::CurrentPolicy;

/// A request that finds this many inodes waiting settles them itself.
const INODES_MAX: usize = 1024;

pub type Move<'a> = RwLockReadGuard<'a, ()>;

#[derive(Debug)]
pub struct Backlog {
    policy: Arc<CurrentPolicy>,
    ledger: Arc<Ledger>,
    warnings: Arc<Warnings>,
    /// The inodes whose contributions may differ from their usage.
    unsettled: Mutex<BTreeSet<Gfid>>,
    /// Held exclusively until a batch has reached the root.
    settling: RwLock<()>,
}

impl Backlog {
    pub fn new(policy: &Arc<CurrentPolicy>, ledger: &Arc<Ledger>, warnings: &Arc<Warnings>) -> Self {
        Self {
            policy: Arc::clone(policy),
            ledger: Arc::clone(ledger),
            warnings: Arc::clone(warnings),
            unsettled: Mutex::default(),
            settling: RwLock::default(),
        }
    }

    /// Keeps batches from running during a move, so that none carries only one of its halves. Pass the result to
    /// [`Self::add_after`].
    pub fn begin_move(&self) -> Move<'_> {
        self.settling.read()
    }

    /// The caller must not have locked the ledger.
    pub fn add(&self, inodes: impl IntoIterator<Item = Gfid>) {
        self.add_after(None, inodes);
    }

    pub fn add_after(&self, ended: Option<Move<'_>>, inodes: impl IntoIterator<Item = Gfid>) {
        let mut unsettled = self.unsettled.lock();
        unsettled.extend(inodes);
        let is_full = unsettled.len() >= INODES_MAX;
        drop((unsettled, ended));
        if is_full {
            self.settle();
        }
    }

    /// Updates the contributions of the waiting inodes and of their ancestors. The caller must not have locked the ledger.
    pub fn settle(&self) {
        let _settling = self.settling.write();
        let mut level = std::mem::take(&mut *self.unsettled.lock());
        let policy = self.policy.get();
        // A damaged brick may have a cycle of directories.
        for _ in (0..=DEPTH_MAX).take_while(|_| policy.quota.is_accounted) {
            let settle = |gfid| self.warnings.logged(gfid, self.ledger.settle(policy.quota.version, gfid));
            level = level.iter().filter_map(settle).flatten().collect();
            if level.is_empty() {
                break;
            }
        }
    }
}
