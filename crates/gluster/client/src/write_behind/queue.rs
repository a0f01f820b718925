//! The buffered changes of one file.

use std::collections::VecDeque;

use futures_channel::oneshot;
use gluster_format::iatt::Iatt;

use super::change::{Change, Extent, Origin, Write};
use crate::buffer_store::BufferStore;

/// A file is flushed without delay once it has this much data, or this many changes.
const AGGREGATE_BYTES: usize = 128 << 10;
const AGGREGATE_CHANGES: usize = 8;

/// A writer waits while its file has this much data, or this many changes that are not being sent yet.
const WINDOW_BYTES: usize = 3 << 20;
const WINDOW_CHANGES: usize = 16;

/// The size to which writes are merged while the bricks are behind.
const MERGED_BYTES_MAX: usize = 1 << 20;

#[derive(Default)]
pub(super) struct Queue {
    /// The file's attributes as the changes will leave them, except for the block count and implicit times.
    attributes: Iatt,
    changes: VecDeque<Change>,
    /// The changes that are being sent, oldest first.
    in_flight: VecDeque<Extent>,
    /// The data of `changes` and of those in flight.
    bytes: usize,
    sequence: u64,
    /// An operation waits for the queue to become empty, so nothing may be added.
    is_closed: bool,
    /// Dropped to end the delay before a flush.
    flusher: Option<oneshot::Sender<()>>,
    /// Dropped when a change can follow those in flight.
    follower: Option<oneshot::Sender<()>>,
    /// Dropped when a batch has been flushed.
    waiters: Vec<oneshot::Sender<()>>,
}

impl Queue {
    pub fn new(attributes: Iatt) -> Self {
        Self { attributes, ..Self::default() }
    }

    pub const fn attributes(&self) -> &Iatt {
        &self.attributes
    }

    pub fn len(&self) -> usize {
        self.changes.len()
    }

    pub fn is_empty(&self) -> bool {
        self.changes.is_empty()
    }

    pub fn is_full(&self) -> bool {
        self.bytes >= WINDOW_BYTES || self.changes.len() >= WINDOW_CHANGES
    }

    fn is_due(&self) -> bool {
        self.is_closed || self.bytes >= AGGREGATE_BYTES || self.changes.len() >= AGGREGATE_CHANGES
    }

    /// Buffers a write. Returns false if the queue is closed or the store is exhausted.
    pub fn push(&mut self, store: &dyn BufferStore, write: Write<'_>, mut origin: Origin) -> bool {
        if self.is_closed {
            return false;
        }
        let length = write.bytes.len();
        let end = write.offset.saturating_add(length as u64);
        origin.is_overwrite = end <= self.attributes.size;
        if !self.changes.back_mut().is_some_and(|last| last.extend(write, &origin)) {
            let is_streaming = self.bytes >= AGGREGATE_BYTES && !origin.is_overwrite;
            let large = is_streaming.then(|| store.allocate(length.max(MERGED_BYTES_MAX))).flatten();
            let Some(buffer) = large.or_else(|| store.allocate(length.max(AGGREGATE_BYTES))) else {
                return false;
            };
            self.sequence += 1;
            self.changes.push_back(Change::new(buffer, (self.attributes.gfid, self.sequence), write, origin));
        }
        self.attributes.size = self.attributes.size.max(end);
        self.bytes += length;
        if self.is_due() {
            self.flusher = None;
        }
        if self.has_follower() {
            self.follower = None;
        }
        self.check();
        true
    }

    fn check(&self) {
        debug_assert!(self.changes.iter().map(Change::position).is_sorted_by(|a, b| a.0 == b.0 && a.1 < b.1));
        debug_assert!(self.bytes >= self.waiting_bytes(), "buffered data is not counted");
        debug_assert!(self.flusher.is_none() || !self.is_due(), "a due flush is being delayed");
    }

    fn waiting_bytes(&self) -> usize {
        self.changes.iter().map(|change| change.data().len()).sum()
    }

    /// Has everything flushed now. The receiver completes when the next batch has been.
    pub fn close(&mut self) -> oneshot::Receiver<()> {
        self.is_closed = true;
        self.flusher = None;
        self.check();
        self.progress()
    }

    pub fn progress(&mut self) -> oneshot::Receiver<()> {
        let (sender, receiver) = oneshot::channel::<()>();
        self.waiters.push(sender);
        receiver
    }

    /// Returns a receiver that completes when a flush is due, or `None` if one is due now.
    pub fn until_due(&mut self) -> Option<oneshot::Receiver<()>> {
        let receiver: Option<oneshot::Receiver<()>>;
        (self.flusher, receiver) = (!self.is_due()).then(oneshot::channel).unzip();
        receiver
    }

    /// Takes the oldest changes that can be sent together. None may be in flight.
    pub fn take_batch(&mut self) -> Vec<Change> {
        let mut batch: Vec<Change> = Vec::new();
        while let Some(next) =
            self.changes.pop_front_if(|next| self.in_flight.iter().all(|it| it.can_accompany(&next.extent())))
        {
            self.in_flight.push_back(next.extent());
            batch.push(next);
        }
        self.check();
        batch
    }

    fn has_follower(&self) -> bool {
        self.changes.front().is_some_and(|next| self.in_flight.iter().all(|it| next.extent().can_follow(it)))
    }

    /// Takes a change that can be sent although others are in flight. Otherwise returns a receiver that completes
    /// when there may be one.
    pub fn take_follower(&mut self) -> Result<Change, oneshot::Receiver<()>> {
        if let Some(next) = self.has_follower().then(|| self.changes.pop_front()).flatten() {
            self.in_flight.push_back(next.extent());
            return Ok(next);
        }
        let (sender, receiver) = oneshot::channel::<()>();
        self.follower = Some(sender);
        Err(receiver)
    }

    /// Ends the oldest batch in flight.
    pub fn finish_batch(&mut self, batch: Vec<Change>) {
        self.in_flight.drain(..batch.len());
        for change in batch {
            self.bytes -= change.data().len();
            change.into_buffer().discard();
        }
        debug_assert!(
            !self.in_flight.is_empty() || self.bytes == self.waiting_bytes(),
            "data is counted twice"
        );
        self.waiters.clear();
    }

    pub fn take_all(&mut self) -> VecDeque<Change> {
        std::mem::take(&mut self.changes)
    }
}
