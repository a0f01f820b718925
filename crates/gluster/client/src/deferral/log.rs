//! The deferred operations that have not ended, and the order among them.

use std::collections::BTreeMap;

use futures_channel::oneshot;
use futures_util::FutureExt;
use futures_util::future::Shared;
use gluster_format::Gfid;
use gluster_format::deferral::{Header, Kind};

use super::record::Record;
use crate::admission::ALL;

/// Operations start without delay once this many wait.
const BATCH: usize = 32;

/// The limits on all operations and on creates, which share their buffers with write-behind.
const OPERATIONS_MAX: usize = 256;
const CREATES_MAX: usize = 48;

pub(super) type Done = Shared<oneshot::Receiver<()>>;

pub(super) struct Operation {
    sequence: u64,
    kind: Kind,
    gfid: Gfid,
    parent: Gfid,
    name: Box<[u8]>,
    /// The operation creates a file that has not been closed, and may get more data.
    is_open: bool,
    /// Taken when the operation starts.
    record: Option<Record>,
    predecessors: Vec<u64>,
    /// Dropped to end the delay.
    trigger: Option<oneshot::Sender<()>>,
    done: Done,
    _running: oneshot::Sender<()>,
}

impl Operation {
    pub const fn sequence(&self) -> u64 {
        self.sequence
    }

    pub const fn is_open(&self) -> bool {
        self.is_open
    }

    pub fn touches(&self, gfid: &Gfid) -> bool {
        [self.gfid, self.parent, ALL].contains(gfid)
    }

    /// Whether a later operation on `gfid` and this name must wait for this one.
    fn precedes(&self, gfid: &Gfid, parent: &Gfid, name: &[u8]) -> bool {
        self.touches(gfid) || self.decides(parent, name)
    }

    /// Whether the operation changes this name, or its directory as a whole.
    pub fn decides(&self, parent: &Gfid, name: &[u8]) -> bool {
        self.gfid == *parent || self.parent == *parent && *self.name == *name
    }
}

#[derive(Default)]
pub(super) struct Log {
    operations: BTreeMap<u64, Operation>,
    next_sequence: u64,
}

impl Log {
    pub const fn next_sequence(&self) -> u64 {
        self.next_sequence
    }

    pub fn touches(&self, gfid: &Gfid) -> bool {
        self.operations.values().any(|operation| operation.touches(gfid))
    }

    pub fn has_waiting(&self) -> bool {
        self.operations.values().any(|operation| operation.trigger.is_some())
    }

    /// If the log is full, returns the end of its oldest operation.
    pub fn room(&mut self) -> Option<Done> {
        let creates = self.operations.values().filter(|it| it.kind == Kind::Create).count();
        let oldest = *self.operations.first_key_value()?.0;
        (self.operations.len() >= OPERATIONS_MAX || creates >= CREATES_MAX)
            .then(|| self.hurry(|it| it.sequence == oldest).pop())?
    }

    /// Adds a record with [`Self::next_sequence`]. The future completes when the operation is to [`Self::start`].
    pub fn push(&mut self, record: Record) -> (u64, impl Future<Output = ()> + Send + use<>) {
        let Header { sequence, kind, gfid, parent, name, .. } = record.header();
        let name: Box<[u8]> = name.into();
        let earlier = self.operations.values().filter(|it| it.precedes(&gfid, &parent, &name));
        let (predecessors, ends): (Vec<u64>, Vec<Done>) =
            earlier.map(|it| (it.sequence, it.done.clone())).unzip();
        let is_open = kind == Kind::Create;
        if is_open {
            // The file's close(2) will probably wait for them.
            self.trigger(predecessors.clone());
        }
        let ((trigger, due), (running, done)) = (oneshot::channel::<()>(), oneshot::channel::<()>());
        let operation = Operation {
            sequence,
            kind,
            gfid,
            parent,
            name,
            is_open,
            record: Some(record),
            predecessors,
            trigger: Some(trigger),
            done: done.shared(),
            _running: running,
        };
        self.operations.insert(sequence, operation);
        self.next_sequence = sequence + 1;
        self.check();
        let is_complete = |it: &Operation| it.trigger.is_some() && !it.is_open;
        if self.operations.values().filter(|it| is_complete(it)).count() >= BATCH {
            self.hurry(is_complete);
        }
        (sequence, async move {
            let _ = due.await;
            for end in ends {
                let _ = end.await;
            }
        })
    }

    /// Ends the delay of the selected operations and of those that they depend on.
    pub fn hurry(&mut self, select: impl Fn(&Operation) -> bool) -> Vec<Done> {
        let (selected, ends): (Vec<u64>, Vec<Done>) =
            self.operations.values().filter(|it| select(it)).map(|it| (it.sequence, it.done.clone())).unzip();
        self.trigger(selected);
        ends
    }

    fn trigger(&mut self, mut sequences: Vec<u64>) {
        while let Some(sequence) = sequences.pop() {
            if let Some(operation) = self.operations.get_mut(&sequence) {
                operation.trigger = None;
                sequences.append(&mut operation.predecessors);
            }
        }
        self.check();
    }

    fn check(&self) {
        for it in self.operations.values().filter(|_| cfg!(debug_assertions)) {
            let follows_predecessors = it.predecessors.iter().all(|other| *other < it.sequence);
            assert!(it.sequence < self.next_sequence && follows_predecessors);
            assert!(
                it.record.is_some() || it.trigger.is_none(),
                "an operation has started before it was due"
            );
        }
    }

    fn latest(&mut self, gfid: &Gfid) -> Option<&mut Operation> {
        self.operations.values_mut().rev().find(|operation| operation.touches(gfid))
    }

    /// The record to which a change of the inode can be added.
    pub fn amendable(&mut self, gfid: &Gfid) -> Option<&mut Record> {
        let latest = self.latest(gfid).filter(|it| it.gfid == *gfid)?;
        latest.record.as_mut().filter(|_| matches!(latest.kind, Kind::Create | Kind::SetAttr))
    }

    pub fn note_closed(&mut self, file: &Gfid) {
        if let Some(operation) = self.latest(file) {
            operation.is_open = false;
        }
    }

    pub fn start(&mut self, sequence: u64) -> Record {
        let Operation { gfid, parent, name, .. } = &self.operations[&sequence];
        debug_assert!(!self.operations.range(..sequence).any(|(_, it)| it.precedes(gfid, parent, name)));
        self.operations.get_mut(&sequence).and_then(|it| it.record.take()).expect("an operation starts once")
    }

    /// Removes an operation. Its successors continue when the result is dropped.
    pub fn finish(&mut self, sequence: u64) -> Operation {
        self.operations.remove(&sequence).expect("an operation ends once")
    }
}
