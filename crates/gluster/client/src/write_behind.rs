//! Write-behind: acknowledges writes and changes of attributes from memory, while all bricks of the file have granted
//! a write delegation (docs/dev/gluster-write-behind.md).
//!
//! Invariants:
//! - A file has a [`Queue`] exactly while its delegations are pinned and one task flushes it.
//! - No change is buffered while the gate excludes the file.
//! - A buffered change reaches the bricks, or its loss is reported through the file's descriptors.

mod change;
mod queue;
mod replay;
mod walks;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{Either, select};
use gluster_format::Gfid;
use gluster_format::iatt::Iatt;
use gluster_format::open_flags::{O_APPEND, O_DIRECT, O_DSYNC};
use gluster_format::rpc::{CallTime, Caller};
use parking_lot::Mutex;

use crate::admission::Admission;
use crate::inode::SPECIAL_MODE_BITS;
use crate::replicate::Replicate;
use crate::{BufferStore, Handle, Inode, Resources, Result, SetAttributes, Spawner, Volume};
use change::{Operation, Origin};
use queue::Queue;
use walks::Walks;

pub(crate) use replay::replay;

/// How long a deferring mount's change waits for others to be merged with. A recall waits about twice as long for the kernel anyway.
const DELAY: Duration = Duration::from_millis(10);

/// The same for any mount's writer that is faster than the bricks. Its writes would otherwise take a round trip for every
/// two or three, and the processor time of those calls would slow it down.
const STREAM_DELAY: Duration = Duration::from_millis(1);

pub(crate) struct WriteBehind {
    volume: Arc<Volume>,
    admission: Arc<Admission>,
    store: Arc<dyn BufferStore>,
    spawner: Spawner,
    is_enabled: bool,
    /// Changes of attributes are buffered too, and all changes linger. Otherwise a write is sent at once unless
    /// earlier ones are unanswered, like with upstream's `trickling-writes`, because the mount never learns of a syncfs(2).
    defers: bool,
    queues: Mutex<BTreeMap<Gfid, Queue>>,
    walks: Mutex<Walks>,
}

impl WriteBehind {
    pub fn new(
        volume: Arc<Volume>,
        admission: Arc<Admission>,
        is_enabled: bool,
        resources: &Resources,
    ) -> Arc<Self> {
        let Resources { spawner, buffers: store, defers_after } = resources.clone();
        Arc::new(Self {
            volume,
            admission,
            store,
            spawner,
            is_enabled,
            defers: defers_after.is_some(),
            queues: Mutex::default(),
            walks: Walks::new(defers_after).into(),
        })
    }

    fn replicas(&self, inode: &Inode) -> Option<&Arc<Replicate>> {
        self.volume.subvolumes()[inode.subvolume()].replicas()
    }

    fn with_queue<T>(&self, gfid: &Gfid, act: impl FnOnce(&mut Queue) -> T) -> Option<T> {
        self.queues.lock().get_mut(gfid).map(act)
    }

    pub fn is_buffered(&self, gfid: &Gfid) -> bool {
        self.queues.lock().contains_key(gfid)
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
        handle.writer.set_pid(None);
        self.replicas(&handle.inode).inspect(|set| set.delegations().end_write_delegation(handle.inode.gfid));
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
        if !self.is_enabled || handle.flags.intersects(O_DSYNC | O_DIRECT) || handle.has_lost_locks() {
            return Ok(None);
        }
        handle.writer.set_pid(Some(caller.pid));
        // A brick ignores the offset on a descriptor with `O_APPEND`, and the write could not be repeated.
        let appends = handle.flags.intersects(O_APPEND);
        let origin = Origin { handle: (!appends).then(|| Arc::clone(handle)), ..self.origin(caller) };
        let write =
            |file: &Iatt| Some(Operation::Write { offset: if appends { file.size } else { offset }, bytes });
        let expected = self.push(inode, origin, write);
        if expected.is_none() {
            self.replicas(inode).inspect(|set| set.delegations().want_write_delegation(inode.gfid));
        }
        Ok(expected)
    }

    /// Buffers a change of attributes by the process that is writing the file, which close(2) can tell of a failure,
    /// or by one that walks a tree.
    pub fn set_attributes(
        self: &Arc<Self>,
        caller: &Caller<'_>,
        inode: &Arc<Inode>,
        changes: &SetAttributes,
    ) -> Option<Iatt> {
        let is_writer = inode.handles().iter().any(|handle| handle.writer.pid() == Some(caller.pid));
        if !self.defers
            || inode.is_directory()
            || changes.mode.is_some_and(|mode| mode & SPECIAL_MODE_BITS != 0)
            || !(is_writer || self.follow_walk(caller.pid, &inode.gfid))
            || self.with_queue(&inode.gfid, |queue| queue.is_full()) == Some(true)
        {
            return None;
        }

        self.push(inode, self.origin(caller), |file| {
            changes.is_permitted(caller, file).then_some(Operation::SetAttributes(changes))
        })
    }

    fn origin(&self, caller: &Caller<'_>) -> Origin {
        let (s, nsec) = self.volume.transport().now();
        Origin { time: caller.time.or(Some(CallTime { s, nsec, changes: 0 })), ..Origin::default() }
    }

    /// Buffers the operation that `decide` derives from the file's attributes.
    fn push<'a>(
        self: &Arc<Self>,
        inode: &Arc<Inode>,
        origin: Origin,
        decide: impl FnOnce(&Iatt) -> Option<Operation<'a>>,
    ) -> Option<Iatt> {
        let (gfid, replicas) = (inode.gfid, self.replicas(inode)?);
        let queues = &mut self.queues.lock();
        if !self.admission.may_write_behind(&gfid) {
            return None;
        }
        let push = |queue: &mut Queue| {
            let file = Some(queue.attributes()).filter(|file| file.mode & SPECIAL_MODE_BITS == 0)?;
            queue.push(&*self.store, decide(file)?, origin).then(|| queue.attributes().clone())
        };
        if let Some(queue) = queues.get_mut(&gfid) {
            return replicas.delegations().may_buffer_more(&gfid).then(|| push(queue))?;
        }
        let mut queue = Queue::new(replicas.delegations().pin(gfid)?);
        let Some(expected) = push(&mut queue) else {
            replicas.delegations().unpin(&gfid);
            return None;
        };
        queues.insert(gfid, queue);
        let (this, inode, replicas) = (Arc::clone(self), Arc::clone(inode), Arc::clone(replicas));
        self.spawner.spawn(async move || this.flush(&inode, &replicas).await);
        Some(expected)
    }

    /// Sends a file's changes until none is left, and then removes its queue.
    async fn flush(&self, inode: &Arc<Inode>, replicas: &Replicate) {
        let gfid = &inode.gfid;
        // The number of changes that have waited for the whole delay.
        let mut overdue: usize = 0;
        let mut delay = self.defers.then_some(DELAY);
        loop {
            let due = self.with_queue(gfid, Queue::until_due).flatten();
            if let Some((due, delay)) = due.zip(delay).filter(|_| overdue == 0)
                && let Either::Right(_) = select(due, self.volume.transport().sleep(delay)).await
            {
                overdue = self.with_queue(gfid, |queue| queue.len()).unwrap_or_default();
            }
            let mut batch = self.with_queue(gfid, Queue::take_batch).unwrap_or_default();
            overdue = overdue.saturating_sub(batch.len());
            let outcome = change::apply(&self.volume, inode, &batch).await;
            let queues = &mut self.queues.lock();
            let queue = queues.get_mut(gfid).expect("only this task removes the queue");
            match outcome {
                Ok(()) => queue.finish_batch(batch),
                Err(errno) => {
                    batch.extend(queue.take_all());
                    if let Some(failure) = change::give_up(errno, batch) {
                        inode.handles().iter().for_each(|handle| failure.report_to(handle));
                        failure.release();
                    }
                }
            }
            if queue.is_empty() {
                queues.remove(gfid);
                replicas.delegations().unpin(gfid);
                if inode.handles().iter().all(|handle| handle.writer.pid().is_none()) {
                    replicas.delegations().end_write_delegation(*gfid);
                }
                return;
            }
            delay.get_or_insert(STREAM_DELAY);
        }
    }
}
