//! Acknowledges create, mkdir, unlink, rmdir and setattr from memory, while all bricks have granted a write delegation
//! for the directory (docs/dev/gluster-write-behind.md).
//!
//! Invariants:
//! - The delegations of an operation's directory and of its new or removed directory or file are pinned until it ends.
//!   An unlinked file has none.
//! - Any other use of these inodes is answered from their [`View`](views::View), or waits for the operations.
//! - Operations that depend on each other reach the bricks in order.

mod delegating;
mod log;
mod operations;
mod record;
mod views;

use std::num::NonZeroUsize;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use gluster_format::Gfid;
use gluster_format::deferral::{Header, Kind};
use gluster_format::iatt::Iatt;
use lru::LruCache;
use parking_lot::{Mutex, MutexGuard};

use crate::admission::Admission;
use crate::bursts::Bursts;
use crate::{BufferStore, Errno, Handle, Inode, Resources, Result, Spawner, Volume};
use log::Log;
use views::Views;

pub(crate) use record::{Record, pinned_by};

/// How long an operation waits for others to be sent with. A new file that is open waits up to twice as long.
const DELAY: Duration = Duration::from_millis(5);

const REMEMBERED_MAX: NonZeroUsize = NonZeroUsize::new(4096).expect("the constant is nonzero");

pub(crate) struct Deferral {
    volume: Arc<Volume>,
    admission: Arc<Admission>,
    store: Arc<dyn BufferStore>,
    spawner: Spawner,
    state: Mutex<State>,
}

struct State {
    log: Log,
    views: Views,
    bursts: Bursts,
    has_timer: bool,
    /// The second in which a directory's delegation was last refused.
    refusals: LruCache<Gfid, u64>,
    /// The errors that the next fsync of a directory must return.
    failures: LruCache<Gfid, Errno>,
}

impl Deferral {
    pub fn new(
        volume: Arc<Volume>,
        admission: Arc<Admission>,
        is_enabled: bool,
        resources: &Resources,
    ) -> Arc<Self> {
        let state = State {
            log: Log::default(),
            views: Views::new(Arc::clone(&volume)),
            bursts: Bursts::new(resources.defers_after.filter(|_| is_enabled)),
            has_timer: false,
            refusals: LruCache::sparse(REMEMBERED_MAX),
            failures: LruCache::sparse(REMEMBERED_MAX),
        };
        Arc::new(Self {
            volume,
            admission,
            store: Arc::clone(&resources.buffers),
            spawner: resources.spawner.clone(),
            state: state.into(),
        })
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }

    /// Whether an operation on the inode or its entries has yet to reach the bricks.
    pub fn is_pending(&self, gfid: &Gfid) -> bool {
        self.state().log.touches(gfid)
    }

    /// Waits until those operations have reached the bricks or have failed.
    pub async fn drain(&self, gfid: Gfid) {
        let pending = self.state().log.hurry(|operation| operation.touches(&gfid));
        join_all(pending).await;
    }

    /// Drops what is known about an inode that is about to be changed directly.
    pub fn forget_view(&self, gfid: &Gfid) {
        self.state().views.forget(gfid);
    }

    /// Waits for a new file that has data, so that close(2) can report its loss.
    pub async fn close(&self, handle: &Handle) {
        let gfid = handle.inode.gfid;
        self.state().log.note_closed(&gfid);
        if self.state().views.get(&gfid).is_some_and(|file| file.attributes().size > 0) {
            self.drain(gfid).await;
        }
    }

    /// Returns the first failure in a directory since the last call.
    pub fn take_failure(&self, directory: &Gfid) -> Result<()> {
        self.state().failures.pop(directory).map_or(Ok(()), Err)
    }

    pub fn attributes(&self, gfid: &Gfid) -> Option<Iatt> {
        self.state().views.valid(gfid).map(|view| view.attributes().clone())
    }

    /// The result of a lookup, if it is known. Otherwise the bricks have the name when this returns.
    pub async fn lookup(&self, parent: Gfid, name: &[u8]) -> Option<Result<(Arc<Inode>, Iatt)>> {
        let pending = {
            let state = &mut self.state();
            match state.views.resolve(&parent, name).map(|found| found.map(|gfid| state.views.valid(&gfid))) {
                Some(None) => return Some(Err(Errno::NOENT)),
                Some(Some(Some(view))) => {
                    return Some(Ok((Arc::clone(view.inode()), view.attributes().clone())));
                }
                _ => state.log.hurry(|operation| operation.decides(&parent, name)),
            }
        };
        join_all(pending).await;
        None
    }

    /// Queues a recorded operation, whose effect the views already show.
    fn submit(self: &Arc<Self>, state: &mut State, record: Record, handle: Option<Arc<Handle>>) {
        pinned_by(&record.header()).for_each(|gfid| state.views.pin(&gfid));
        let (sequence, turn) = state.log.push(record);
        let this = Arc::clone(self);
        self.spawner.spawn(async move || {
            turn.await;
            this.complete(sequence, handle.as_deref()).await;
        });
        if !std::mem::replace(&mut state.has_timer, true) {
            let this = Arc::clone(self);
            self.spawner.spawn(async move || this.run_timer().await);
        }
    }

    async fn run_timer(&self) {
        while self.state().has_timer {
            let older = self.state().log.next_sequence();
            let _ = self.volume.transport().sleep(DELAY).await;
            let state = &mut self.state();
            state.log.hurry(|operation| !operation.is_open() || operation.sequence() < older);
            state.has_timer = state.log.has_waiting();
        }
    }

    async fn complete(&self, sequence: u64, handle: Option<&Handle>) {
        let record = self.state().log.start(sequence);
        let header = record.header();
        let outcome = Box::pin(self.volume.deferred().apply(&header, &record.effect(), handle)).await;
        if let Some((errno, handle)) = outcome.err().zip(handle) {
            handle.writer.fail(header.gfid, errno);
        }
        let (kind, gfid, pinned) = (header.kind, header.gfid, Vec::from_iter(pinned_by(&header)));
        self.state().views.note_completed(&header, outcome.is_ok());
        // A successor must not repeat the operation once a lease has been returned.
        self.retire(record, outcome);
        let state = &mut self.state();
        pinned.iter().for_each(|gfid| state.views.unpin(gfid));
        let ended = state.log.finish(sequence);
        if kind == Kind::RmDir || kind == Kind::Create && !ended.is_open() {
            self.volume.delegations().end(gfid);
        }
    }

    fn retire(&self, record: Record, outcome: Result<()>) {
        if let Err(errno) = outcome {
            let Header { kind, parent, name, .. } = record.header();
            let path = self.volume.path(parent, Some(&name));
            tracing::error!(path = %path.escape_ascii(), operation = ?kind, "cannot complete a deferred operation: {errno:?}");
            self.state().failures.get_or_insert(parent, || errno);
        }
        record.discard(outcome);
    }

    pub async fn replay(&self, records: Vec<Record>) {
        let pinned: Vec<Gfid> = records.iter().flat_map(|record| pinned_by(&record.header())).collect();
        if !records.is_empty() {
            tracing::info!("replaying {} deferred operations", records.len());
        }
        let apply = async {
            for record in records {
                let outcome = self.volume.deferred().apply(&record.header(), &record.effect(), None).await;
                self.retire(record, outcome);
            }
        };
        self.volume.delegations().confined(&pinned, apply).await;
    }
}
