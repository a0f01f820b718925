//! A client's cached verdict of the thin arbiter.
//!
//! The client locks one byte in [`NOTIFY_DOMAIN`] before it blames a brick. A healer locks the whole domain to read
//! or clear the counts, so the blame stands, and need not be repeated, for as long as the client keeps its byte.

use std::sync::Arc;
use std::time::Duration;

use gluster_format::Gfid;
use gluster_format::fop::{LockKind, Request};
use gluster_format::rpc::Caller;
use parking_lot::Mutex;

use super::{ArbiterFile, NOTIFY_DOMAIN};
use crate::Payload;
use crate::brick_set::BrickSet;
use crate::lock::LockStep;
use crate::transport::Transport;

/// Bounds a healer's wait if the contention notice is lost or switched off.
const LIFETIME: Duration = Duration::from_secs(30);

/// The thin arbiter blames a brick. Dropping this releases the lock.
pub(super) struct Verdict {
    stale: BrickSet,
    transport: Arc<dyn Transport>,
    number: usize,
    connection: Option<u32>,
    gfid: Gfid,
    owner: Caller<'static>,
    byte: u32,
}

impl Verdict {
    /// Takes the lock for a blame of `stale` that follows. Returns `None` while a healer has the domain.
    pub async fn lock(file: &ArbiterFile<'_>, stale: BrickSet) -> Option<Self> {
        let transport: Arc<dyn Transport> = Arc::clone(&file.set.transport);
        let [.., a, b, c, d] = transport.new_gfid();
        let verdict = Self {
            stale,
            connection: transport.connection(file.number),
            transport,
            number: file.number,
            gfid: file.gfid,
            owner: file.owner.clone(),
            byte: u32::from_be_bytes([a, b, c, d]),
        };
        file.call(verdict.request(LockStep::Try(LockKind::Write))).await.ok().map(|_| verdict)
    }

    pub const fn gfid(&self) -> Gfid {
        self.gfid
    }

    /// A reconnect drops the lock.
    pub fn is_locked(&self) -> bool {
        self.transport.connection(self.number) == self.connection
    }

    fn request(&self, step: LockStep) -> Request<'static> {
        step.on_range(NOTIFY_DOMAIN.as_bytes(), self.gfid, None, self.byte.into(), 1)
    }
}

impl Drop for Verdict {
    fn drop(&mut self) {
        if self.is_locked() {
            drop(self.transport.call(
                self.number,
                &self.owner,
                &self.request(LockStep::Unlock),
                Payload::default(),
            ));
        }
    }
}

#[derive(Default)]
struct State {
    verdict: Option<Arc<Verdict>>,
    recalls: u64,
}

/// Holds at most one verdict. A transaction that uses it keeps the lock until it ends, even after a recall.
#[derive(Default)]
pub(super) struct VerdictCache(Mutex<State>);

impl VerdictCache {
    pub fn against(&self, stale: BrickSet) -> Option<Arc<Verdict>> {
        let verdict = self.0.lock().verdict.clone();
        verdict.filter(|verdict| verdict.stale == stale && verdict.is_locked())
    }

    pub fn recalls(&self) -> u64 {
        self.0.lock().recalls
    }

    /// Caches a verdict, unless there has been a recall since [`Self::recalls`] returned `recalls`.
    pub fn keep(self: &Arc<Self>, verdict: Verdict, recalls: u64) {
        let verdict = Arc::new(verdict);
        let replaced = {
            let mut state = self.0.lock();
            if state.recalls != recalls {
                return;
            }
            state.verdict.replace(Arc::clone(&verdict))
        };
        drop(replaced);
        let cache = Arc::downgrade(self);
        let kept = Arc::downgrade(&verdict);
        let expiry = verdict.transport.sleep(LIFETIME);
        verdict.transport.spawn(Box::pin(async move {
            let _ = expiry.await;
            if kept.strong_count() > 0
                && let Some(cache) = cache.upgrade()
            {
                cache.recall();
            }
        }));
    }

    pub fn recall(&self) {
        let recalled = {
            let mut state = self.0.lock();
            state.recalls += 1;
            state.verdict.take()
        };
        drop(recalled);
    }
}
