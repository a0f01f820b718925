//! Writes the journal of geo-replication.
//!
//! Records are collected in memory and never synced, so that a change costs no I/O. A brick that has not closed its
//! journal therefore begins with [`Record::Gap`], which makes geo-replication compare the volumes.

mod segments;
#[cfg(test)]
mod tests;

use std::collections::HashSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use gluster_format::fop::{Effect, Request};
use gluster_format::journal::Record;
use gluster_format::quota;
use gluster_format::shard::FILE_SIZE;
use parking_lot::Mutex;
use rustix::io::Result;

use crate::client::Call;
use crate::index::Index;
use crate::response::Response;
use crate::store::Store;
use segments::Segments;

/// A rebalance changes nothing that a client sees (`GF_CLIENT_PID_DEFRAG`).
const REBALANCE_PID: i32 = -3;

/// Bounds the memory while the disk does not keep up.
const PENDING_MAX: usize = 500_000;

#[derive(Debug, Default)]
struct Pending {
    records: Vec<Record>,
    known: HashSet<Record>,
}

impl Pending {
    fn add(&mut self, record: Record) {
        let is_full = self.records.len() >= PENDING_MAX;
        match (self.records.last_mut(), if is_full { Record::Gap } else { record }) {
            (Some(Record::Data(file, _, end)), Record::Data(same, start, later))
                if (*file, *end) == (same, start) =>
            {
                *end = later
            }
            (_, record) if self.known.contains(&record) => {}
            (_, record) => {
                self.known.insert(record.clone());
                self.records.push(record);
            }
        }
    }
}

/// `gluster volume quota` sets and removes limits with the pid of a rebalance.
fn changes_limit(request: &Request<'_>) -> bool {
    [quota::LIMIT, quota::LIMIT_OBJECTS].into_iter().any(|limit| match request {
        Request::SetXattr(r) => r.values.contains(limit),
        Request::RemoveXattr(r) => *r.name == *limit.as_bytes() || r.xdata.contains(limit),
        _ => false,
    })
}

/// What a request may have changed, apart from the names in its footprint.
fn inode_record(store: &Store, request: &Request<'_>) -> Option<Record> {
    if let Some(change) = request.data_change() {
        let end = change.offset.saturating_add(change.size);
        return Some(Record::Data(store.changed_file(&change)?, change.offset, end));
    }
    Some(match request {
        Request::XattrOp(r) if r.values.contains(FILE_SIZE) => Record::Attributes(r.gfid),
        Request::FXattrOp(r) if r.values.contains(FILE_SIZE) => Record::Attributes(r.gfid),
        Request::SetAttr(r) => Record::Attributes(r.gfid),
        Request::FSetAttr(r) => Record::Attributes(r.gfid),
        Request::SetXattr(r) => Record::Attributes(r.gfid),
        Request::FSetXattr(r) => Record::Attributes(r.gfid),
        Request::RemoveXattr(r) => Record::Attributes(r.gfid),
        Request::FRemoveXattr(r) => Record::Attributes(r.gfid),
        _ => return None,
    })
}

#[derive(Debug)]
pub struct Journal {
    store: Arc<Store>,
    index: Arc<Index>,
    is_on: AtomicBool,
    pending: Mutex<Pending>,
    /// Locked before `pending`.
    segments: Mutex<Option<Segments>>,
}

impl Journal {
    pub fn new(store: &Arc<Store>, index: &Arc<Index>) -> Self {
        Self {
            store: Arc::clone(store),
            index: Arc::clone(index),
            is_on: false.into(),
            pending: Mutex::default(),
            segments: Mutex::default(),
        }
    }

    /// Follows the option. A journal that is switched off is removed, because it would be incomplete.
    pub fn switch(&self, is_on: bool) -> Result<()> {
        let mut segments = self.segments.lock();
        let root = &self.store.tree().root.fd;
        self.is_on.store(is_on, Ordering::Release);
        if !is_on {
            (*segments, *self.pending.lock()) = Default::default();
            return Segments::remove(root);
        }
        if segments.is_none() {
            *segments = Some(Segments::open(root)?);
        }
        drop(segments);
        self.flush();
        Ok(())
    }

    /// Must follow the request, so that the session that reads the record finds the change.
    pub fn note(&self, call: &Call<'_>, request: &Request<'_>, response: &Response) {
        if !self.is_on.load(Ordering::Acquire) || call.caller.pid == REBALANCE_PID && !changes_limit(request)
        {
            return;
        }
        let Some(reach) = request.footprint().filter(|reach| reach.effect == Effect::Changes) else { return };
        // Self-heal removes entries of the heal index, which a session would take for directories of the volume.
        if reach.names().any(|(parent, _)| self.index.is_virtual(&parent)) {
            return;
        }
        let names = reach.names().filter(|(_, name)| name.len() <= u8::MAX.into());
        // A session's own lookup can attempt a repair that fails, and would cause the next record for ever.
        let inode = inode_record(&self.store, request).filter(|_| !response.is_stale());
        let mut pending = self.pending.lock();
        names
            .map(|(parent, name)| Record::Entry(parent, name.to_vec()))
            .chain(inode)
            .for_each(|it| pending.add(it));
    }

    pub fn flush(&self) {
        let mut segments = self.segments.lock();
        if let Some(segments) = segments.as_mut() {
            let records = std::mem::take(&mut *self.pending.lock()).records;
            segments.append(&records);
        }
    }

    /// No request may run any more.
    pub fn close(&self) {
        self.flush();
        // After a failure the next start finds a gap.
        let _ = self.segments.lock().take().map(Segments::close);
    }
}
