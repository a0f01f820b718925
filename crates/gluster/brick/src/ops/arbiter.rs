//! `features/arbiter`. An arbiter brick stores names and metadata but no file data, so a small disk can break
//! ties between two data replicas.

use std::sync::Arc;

use gluster_format::dict::{Dict, Value};
use gluster_format::fop::{DataChange, DataChangeKind, PrePost, Request};
use rustix::io::Errno;

use super::locking::LockOps;
use crate::client::Call;
use crate::leases::Leases;
use crate::outcome::{Outcome, Success, encode_reply};
use crate::response::{Response, error_response};
use crate::store::Store;

#[derive(Debug)]
pub struct Arbiter {
    store: Arc<Store>,
    leases: Arc<Leases>,
    locking: Arc<LockOps>,
}

impl Arbiter {
    pub fn new(store: &Arc<Store>, leases: &Arc<Leases>, locking: &Arc<LockOps>) -> Self {
        Self { store: Arc::clone(store), leases: Arc::clone(leases), locking: Arc::clone(locking) }
    }

    /// Answers a data operation without touching file data: writes succeed, reads fail with ENOSYS. Returns
    /// `None` for all other requests, which an arbiter serves like any brick.
    pub fn serve_as_arbiter(&self, call: &Call<'_>, request: &Request<'_>) -> Option<Response> {
        let change = match request {
            Request::Read(_) | Request::Seek(_) => return Some(error_response(request, Errno::NOSYS)),
            // These have other replies, and leave an empty file empty.
            Request::Open(_) | Request::Create(_) | Request::CopyFileRange(_) => return None,
            _ => request.data_change()?,
        };
        let DataChange { fd, xdata: request_xdata, .. } = change;
        let gfid = self.store.changed_file(&change)?;
        let size = if change.kind == DataChangeKind::Write { change.size as usize } else { 0 };
        let fake_write = || -> Outcome<PrePost> {
            let attributes = self.store.attributes(&self.store.inode_of_fd(call, fd, &gfid)?, gfid)?;
            let mut xdata = Dict::default();
            if request_xdata.contains("glusterfs.write-is-append") {
                xdata.push(&b"glusterfs.write-is-append"[..], Value::Uint(1));
            }
            if request_xdata.contains("glusterfs.open-fd-count") {
                let count = self.store.open_inodes().count(&gfid) as u64;
                xdata.push(&b"glusterfs.open-fd-count"[..], Value::Uint(count));
            }
            Ok(Success::with_xdata(PrePost { pre: attributes.clone(), post: attributes }, xdata)
                .with_op_ret(size))
        };
        let outcome = match request {
            Request::Write(write) => self.leases.with_write_delegation(fake_write(), call, write),
            _ => fake_write(),
        };
        Some(encode_reply(self.locking.with_lock_counts(outcome, request_xdata, &gfid, None)).into())
    }
}
