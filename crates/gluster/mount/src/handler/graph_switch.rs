//! Pauses applications' requests, and moves the mount to the graph of a new volfile.

use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};

use async_lock::{RwLock, RwLockReadGuard, RwLockWriteGuard};
use futures_util::future::{Either, select};
use gluster_client::{FileSystem, Transport};

use super::{Handler, Open};
use crate::sync::locked;

/// How long a pause waits for running requests. One of them may depend on a request that the pause keeps out, as a read
/// that a mandatory lock blocks does on the unlock.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(10);

/// A request's permission to run.
pub(super) struct Admission<'a> {
    serving: &'a RwLock<()>,
    guard: Option<RwLockReadGuard<'a, ()>>,
}

impl Admission<'_> {
    /// Lets a pause or an upgrade take place while `idle` runs, and waits for its end.
    pub async fn suspend_during<T>(&mut self, idle: impl Future<Output = T>) -> T {
        self.guard = None;
        let outcome = idle.await;
        self.guard = Some(self.serving.read().await);
        outcome
    }
}

/// Keeps requests from starting until it is dropped.
pub struct Pause<'a> {
    handler: &'a Handler,
    _drained: Option<RwLockWriteGuard<'a, ()>>,
}

impl Drop for Pause<'_> {
    fn drop(&mut self) {
        let volume = self.handler.current.read_blocking();
        // Files that are open in one graph would not see what the other has buffered.
        if self.handler.files.entries().iter().all(|(_, file)| Arc::ptr_eq(&file.volume, &volume)) {
            volume.resume_buffering();
        }
    }
}

impl Handler {
    pub(super) async fn admit(&self) -> Admission<'_> {
        Admission { serving: &self.serving, guard: Some(self.serving.read().await) }
    }

    /// Keeps new requests out and waits for the running ones, unless `timeout` completes first. Requests that wait for a
    /// lock leave the bricks' queues, and join them again afterwards.
    pub(super) async fn drain(&self, timeout: impl Future) -> Option<RwLockWriteGuard<'_, ()>> {
        locked(&self.waiters).suspend();
        let drained = match select(pin!(self.serving.write()), pin!(timeout)).await {
            Either::Left((guard, _)) => Some(guard),
            Either::Right(_) => None,
        };
        locked(&self.waiters).resume();
        drained
    }

    /// Brings the mount to rest, so that bricks can be stopped or added without a request noticing.
    pub async fn pause(&self) -> Pause<'_> {
        let drained = self.drain(self.connections.sleep(DRAIN_TIMEOUT)).await;
        if drained.is_none() {
            tracing::warn!("requests are still running after {DRAIN_TIMEOUT:?}; continuing without a pause");
        }
        self.volume().await.quiesce().await;
        self.connections.flush_deferred().await;
        Pause { handler: self, _drained: drained }
    }

    /// Switches a paused mount to a new graph, and carries over the inodes and files that the kernel has open. Open
    /// directories follow at their next use.
    pub async fn switch_graph(&self, volume: &Arc<FileSystem>) {
        volume.stop_buffering().await;
        let mut current = self.current.write().await;
        let before = std::mem::replace(&mut *current, Arc::clone(volume));
        self.is_distributed.store(volume.is_distributed(), Relaxed);
        self.shrinking.note_graph_switch(Instant::now());
        self.nodes.switch_graph(|inode| volume.adopt(&before, inode));
        drop(current);
        for (number, file) in self.files.entries() {
            if Arc::ptr_eq(&file.volume, volume) {
                continue;
            }
            match volume.adopt_open(&file.volume, &file.handle).await {
                Ok(handle) => self.files.replace(number, Open { volume: Arc::clone(volume), handle }),
                Err(why) => tracing::warn!(
                    ?why,
                    "cannot move an open file to the new graph; it keeps using its old bricks"
                ),
            }
        }
    }
}
