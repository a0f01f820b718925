//! Write-behind: acknowledges writes from memory, while all bricks of the file have granted
//! a write delegation (docs/dev/gluster-write-behind.md).
//!
//! Invariants:
//! - A file has a [`Queue`] exactly while its delegations are pinned and one task flushes it.
//! - No change is buffered while the gate excludes the file.
//! - A buffered change reaches the bricks, or its loss is reported through the file's descriptors.

mod change;
mod layers;
mod queue;
mod replay;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use change::{Change, Origin, Write};
use futures_util::StreamExt;
use futures_util::future::{Either, select};
use futures_util::stream::FuturesOrdered;
use gluster_format::Gfid;
use gluster_format::iatt::Iatt;
use gluster_format::open_flags::{O_APPEND, O_DIRECT, O_DSYNC};
use gluster_format::rpc::{CallTime, Caller};
use gluster_sets::delegations::Delegations;
use gluster_sets::inode::SPECIAL_MODE_BITS;
use parking_lot::Mutex;
use queue::Queue;

use crate::admission::Admission;
use crate::{BufferStore, Errno, Handle, Inode, Resources, Result, Spawner};

pub use change::file_to_reclaim;
pub(crate) use layers::Layers;
pub(crate) use replay::replay;

/// How long a write waits for others to be merged with, if its writer is faster than the bricks. The writes would otherwise
/// take a round trip for every two or three, and the processor time of those calls would slow it down.
const STREAM_DELAY: Duration = Duration::from_millis(1);

/// The pause after a brick has refused a delegation because of the volume's options.
const REFUSAL_PAUSE: Duration = Duration::from_secs(10);

pub(crate) struct WriteBehind {
    layers: Layers,
    admission: Arc<Admission>,
    store: Arc<dyn BufferStore>,
    spawner: Spawner,
    is_enabled: bool,
    queues: Mutex<BTreeMap<Gfid, Queue>>,
    /// Until this time no delegation is requested with a call of its own.
    refused_until: Mutex<Duration>,
}

impl WriteBehind {
    pub fn new(
        layers: Layers,
        admission: Arc<Admission>,
        is_enabled: bool,
        resources: &Resources,
    ) -> Arc<Self> {
        let Resources { spawner, buffers: store } = resources.clone();
        Arc::new(Self {
            layers,
            admission,
            store,
            spawner,
            is_enabled,
            queues: Mutex::default(),
            refused_until: Mutex::default(),
        })
    }

    fn with_queue<T>(&self, gfid: &Gfid, act: impl FnOnce(&mut Queue) -> T) -> Option<T> {
        self.queues.lock().get_mut(gfid).map(act)
    }

    pub fn is_buffered(&self, gfid: &Gfid) -> bool {
        self.queues.lock().contains_key(gfid)
    }

    pub fn attributes(&self, gfid: &Gfid) -> Option<Iatt> {
        self.with_queue(gfid, |queue| queue.attributes().clone())
    }

    pub fn buffered_files(&self) -> Vec<Gfid> {
        self.queues.lock().keys().copied().collect()
    }

    /// Waits until the file's buffered changes have reached the bricks or have failed. The caller has excluded new ones.
    pub async fn flush_now(&self, gfid: Gfid) {
        while let Some(progress) = self.with_queue(&gfid, Queue::close) {
            let _ = progress.await;
        }
    }

    /// Gives up the delegation of a flushed file that is being closed.
    pub fn end_writing(&self, handle: &Handle) {
        handle.writer.set_writing(false);
        self.layers.delegations(&handle.inode).end_write_delegation(handle.inode.gfid);
    }

    /// Buffers a write if possible, and returns the file's expected attributes. Otherwise the caller's own write
    /// requests the delegation.
    pub async fn write(
        self: &Arc<Self>,
        caller: &Caller<'_>,
        handle: &Arc<Handle>,
        offset: u64,
        bytes: &[u8],
    ) -> Result<Option<Iatt>> {
        let inode = &handle.inode;
        while let Some(Some(room)) = self.with_queue(&inode.gfid, |it| it.is_full().then(|| it.progress())) {
            let _ = room.await;
        }
        handle.writer.check_write()?;
        // With `O_DIRECT` a brick would refuse the unaligned writes that are merged into this one.
        if !self.is_enabled || handle.flags.intersects(O_DSYNC | O_DIRECT) || handle.failure().is_some() {
            return Ok(None);
        }
        handle.writer.set_writing(true);
        // A brick ignores the offset on a descriptor with `O_APPEND`, and the write could not be repeated.
        let appends = handle.flags.intersects(O_APPEND);
        let (s, nsec) = self.layers.volume().transport().now();
        let origin = Origin {
            time: caller.time.or(Some(CallTime { s, nsec, changes: 0 })),
            handle: (!appends).then(|| Arc::clone(handle)),
            is_overwrite: false,
        };
        let write = |file: &Iatt| {
            let offset = if appends { file.size } else { offset };
            let range = offset..offset.saturating_add(bytes.len() as u64);
            self.layers.is_covered(inode, file.size, &range).then_some(Write { offset, bytes })
        };
        let expected = self.push(inode, origin, write);
        if expected.is_none() {
            self.layers.delegations(inode).want_write_delegation(inode.gfid);
            if self.layers.appends_to_shard(inode, offset) {
                Box::pin(self.request_delegation(inode)).await;
            }
        }
        Ok(expected)
    }

    /// Requests a file's write delegation with a call of its own, if the bricks are likely to grant it.
    async fn request_delegation(&self, file: &Inode) {
        let (s, nsec) = self.layers.volume().transport().now();
        let now = Duration::new(s, nsec);
        let subvolume = self.layers.subvolume(file);
        if now >= *self.refused_until.lock()
            && self.admission.may_write_behind(&file.gfid)
            && subvolume.delegations().is_uncontended(&file.gfid)
            // A delegation would hide a dirty mark from self-heal.
            && subvolume.replicas().is_none_or(|set| set.is_healthy_under_lease(&file.gfid))
            && subvolume.delegations().request_delegation(file.gfid).await == Err(Errno::OPNOTSUPP)
        {
            *self.refused_until.lock() = now + REFUSAL_PAUSE;
        }
    }

    /// Buffers the write that `decide` derives from the file's attributes.
    fn push<'a>(
        self: &Arc<Self>,
        inode: &Arc<Inode>,
        origin: Origin,
        decide: impl FnOnce(&Iatt) -> Option<Write<'a>>,
    ) -> Option<Iatt> {
        let gfid = inode.gfid;
        let delegations = self.layers.delegations(inode);
        let queues = &mut self.queues.lock();
        if !self.admission.may_write_behind(&gfid) {
            return None;
        }
        let push = |queue: &mut Queue| {
            let file = Some(queue.attributes()).filter(|file| file.mode & SPECIAL_MODE_BITS == 0)?;
            queue.push(&*self.store, decide(file)?, origin).then(|| queue.attributes().clone())
        };
        if let Some(queue) = queues.get_mut(&gfid) {
            return delegations.may_buffer_more(&gfid).then(|| push(queue))?;
        }
        let mut queue = Queue::new(self.layers.pin(inode)?);
        let Some(expected) = push(&mut queue) else {
            delegations.unpin(&gfid);
            return None;
        };
        queues.insert(gfid, queue);
        let (this, inode, at) = (Arc::clone(self), Arc::clone(inode), inode.subvolume());
        self.spawner.spawn(async move || {
            this.flush(&inode, this.layers.volume().subvolumes()[at].delegations()).await
        });
        Some(expected)
    }

    /// Sends a file's changes until none is left, and then removes its queue.
    async fn flush(&self, inode: &Arc<Inode>, delegations: &Delegations) {
        let gfid = &inode.gfid;
        // The number of changes that have waited for the whole delay.
        let mut overdue: usize = 0;
        // The first write is sent at once, as with upstream's `trickling-writes`, because the mount never learns of a syncfs(2).
        let mut delay = None;
        loop {
            let due = self.with_queue(gfid, Queue::until_due).flatten();
            if let Some((due, delay)) = due.zip(delay)
                && overdue == 0
                && let Either::Right(_) = select(due, self.layers.volume().transport().sleep(delay)).await
            {
                overdue = self.with_queue(gfid, |queue| queue.len()).unwrap_or_default();
            }
            let batch = self.with_queue(gfid, Queue::take_batch).unwrap_or_default();
            overdue = overdue.saturating_sub(batch.len());
            let outcome = self.send(inode, batch).await;
            let queues = &mut self.queues.lock();
            let queue = queues.get_mut(gfid).expect("only this task removes the queue");
            if let Err((errno, mut failed)) = outcome {
                failed.extend(queue.take_all());
                if let Some(failure) = change::give_up(errno, failed) {
                    inode.handles().iter().for_each(|handle| failure.report_to(handle));
                    failure.release();
                }
            }
            if queue.is_empty() {
                queues.remove(gfid);
                delegations.unpin(gfid);
                if inode.handles().iter().all(|handle| !handle.writer.is_writing()) {
                    delegations.end_write_delegation(*gfid);
                }
                return;
            }
            delay = Some(STREAM_DELAY);
        }
    }

    /// Sends a batch, and the large writes that can follow it, until none is in flight. After a failure, returns its
    /// changes and the later ones that were sent.
    async fn send(
        &self,
        inode: &Arc<Inode>,
        first: Vec<Change>,
    ) -> std::result::Result<(), (Errno, Vec<Change>)> {
        let apply = async |batch: Vec<Change>| (change::apply(&self.layers, inode, &batch).await, batch);
        let mut in_flight = FuturesOrdered::from_iter([apply(first)]);
        let pipelines = self.layers.can_pipeline();
        while !in_flight.is_empty() {
            let oldest = match self
                .with_queue(&inode.gfid, |queue| pipelines.then(|| queue.take_follower()))
                .flatten()
            {
                Some(Ok(follower)) => {
                    in_flight.push_back(apply(vec![follower]));
                    continue;
                }
                Some(Err(arrival)) => match select(in_flight.next(), arrival).await {
                    Either::Left((oldest, _)) => oldest,
                    Either::Right(_) => continue,
                },
                None => in_flight.next().await,
            };
            let (outcome, mut batch) = oldest.expect("a batch is in flight");
            if let Err(errno) = outcome {
                batch.extend(in_flight.map(|(_, later)| later).concat().await);
                return Err((errno, batch));
            }
            self.with_queue(&inode.gfid, |queue| queue.finish_batch(batch));
        }
        Ok(())
    }
}
