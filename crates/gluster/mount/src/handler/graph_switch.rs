//! Pauses applications' requests, and moves the mount to the graph of a new volfile.

use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};

use async_lock::RwLockWriteGuard;
use gluster_client::{FileSystem, Transport};

use super::admission::within;
use super::{Handler, Open};

/// How long a pause waits for running requests. One of them may depend on a request that the pause keeps out, as a read
/// that a mandatory lock blocks does on the unlock.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(10);

/// How long the first attempt to switch graphs holds up new requests, and how long they then run before the next.
const SWITCH_ATTEMPT: Duration = Duration::from_secs(1);
const SWITCH_BACKOFF: Duration = Duration::from_secs(4);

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
        volume.resume_deletions();
        self.handler.gate.open();
    }
}

impl Handler {
    /// Keeps new requests out and waits for the running ones, unless `timeout` completes first. Requests that wait for a
    /// lock leave the bricks' queues, and join them again afterwards.
    pub(super) async fn drain(&self, timeout: impl Future) -> Option<RwLockWriteGuard<'_, ()>> {
        self.waiters.lock().suspend();
        let drained = within(timeout, self.gate.drain()).await;
        self.waiters.lock().resume();
        drained
    }

    /// Brings the mount to rest, so that bricks can be stopped or added without a request noticing.
    pub async fn pause(&self) -> Pause<'_> {
        let drained = self.come_to_rest(DRAIN_TIMEOUT).await;
        if drained.is_none() {
            tracing::warn!("requests are still running after {DRAIN_TIMEOUT:?}; pausing only the new ones");
        }
        Pause { handler: self, _drained: drained }
    }

    /// Closes the gate, waits up to `timeout` for the running requests, and sends what the graph still owes the bricks.
    /// That may need a lock of a frozen client, so requests continue if it takes long. Each attempt has twice the time,
    /// or else slow bricks could prevent the pause forever.
    async fn come_to_rest(&self, timeout: Duration) -> Option<RwLockWriteGuard<'_, ()>> {
        let mut patience = DRAIN_TIMEOUT;
        loop {
            self.gate.close().await;
            let drained = self.drain(self.connections.sleep(timeout)).await;
            let mut quiesce = pin!(async {
                self.volume().await.quiesce().await;
                self.connections.flush_deferred().await;
            });
            if within(self.connections.sleep(patience), &mut quiesce).await.is_some() {
                return drained;
            }
            drop(drained);
            self.gate.open();
            quiesce.await;
            patience = patience.saturating_mul(2);
        }
    }

    /// Waits until no request uses the graph. One that waits for a frozen client may do so indefinitely, so the others
    /// continue on the old graph meanwhile. Each round takes twice as long, or else slow bricks could prevent the switch.
    async fn lock_graph(&self) -> RwLockWriteGuard<'_, Arc<FileSystem>> {
        let mut attempt = SWITCH_ATTEMPT;
        let mut backoff = SWITCH_BACKOFF;
        loop {
            if let Some(current) = within(self.connections.sleep(attempt), self.current.write()).await {
                return current;
            }
            self.gate.open();
            let _ = self.connections.sleep(backoff).await;
            self.come_to_rest(attempt).await;
            [attempt, backoff] = [attempt, backoff].map(|time| time.saturating_mul(2));
        }
    }

    /// Switches a paused mount to a new graph, and carries over the inodes and files that the kernel has open. Open
    /// directories follow at their next use.
    pub async fn switch_graph(&self, volume: &Arc<FileSystem>) {
        volume.stop_buffering().await;
        let mut current = self.lock_graph().await;
        let before = std::mem::replace(&mut *current, Arc::clone(volume));
        self.is_distributed.store(volume.is_distributed(), Relaxed);
        self.shrinking.note_graph_switch(Instant::now());
        // After a restore, a file's bricks may hold another version with the same size and mtime.
        for node in self.nodes.switch_graph(|inode| volume.adopt(&before, inode)) {
            self.distrust_pages(node);
        }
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
