//! FLUSH and RELEASE, and their equivalent for a client that has disconnected.

use std::sync::Arc;

use gluster_format::fop::Flush;

use crate::client::{Call, Client};
use crate::locks::{Locks, Owner};
use crate::policy::CurrentPolicy;
use crate::response::{PendingReply, Response, empty_response};
use crate::retention::Retention;
use crate::store::Store;

#[derive(Debug)]
pub struct CloseOps {
    store: Arc<Store>,
    policy: Arc<CurrentPolicy>,
    locks: Arc<Locks>,
    retention: Arc<Retention>,
}

impl CloseOps {
    pub fn new(
        store: &Arc<Store>,
        policy: &Arc<CurrentPolicy>,
        locks: &Arc<Locks>,
        retention: &Arc<Retention>,
    ) -> Self {
        Self {
            store: Arc::clone(store),
            policy: Arc::clone(policy),
            locks: Arc::clone(locks),
            retention: Arc::clone(retention),
        }
    }

    pub fn flush(&self, call: &Call<'_>, request: &Flush<'_>) -> Response {
        let known =
            self.store.inode_of_fd(call, request.fd, &request.gfid).map(|_| ().into()).map_err(Into::into);
        Response { unblocked: self.locks.flush(&request.gfid, &Owner::of(call)), ..empty_response(known) }
    }

    pub fn release(&self, client: &Client, fd: i64) -> Response {
        let file = match client.fd_table.remove(fd, self.store.open_inodes()) {
            Ok(file) => file,
            Err(errno) => return empty_response(Err(errno.into())),
        };
        if let Some(retention) = &self.policy.get().retention {
            self.retention.close_for_retention(retention, &file);
        }
        Response { unblocked: self.locks.release(&file.gfid, client.id, fd), ..empty_response(Ok(().into())) }
    }

    /// Closes a client's files and releases its locks. Returns the replies that this unblocks.
    pub fn release_all(&self, client: &Client) -> Vec<PendingReply> {
        let closed = client.disconnect(self.store.open_inodes());
        if let Some(retention) = &self.policy.get().retention {
            closed.iter().for_each(|file| self.retention.close_for_retention(retention, file));
        }
        drop(closed);
        self.locks.remove_client(client.id)
    }
}
