//! The lookups of `.` and `..`, with which the kernel resolves a file handle whose inode it does not have.

use std::sync::Arc;

use fuse::abi::ROOT_ID;
use fuse::{Answer, Errno, Operation, Request};
use gluster_client::{FileSystem, Inode};
use gluster_format::rpc::Caller;

use super::{Handler, Outcome, to_fuse_errno};
use crate::nodes::short_ids;

pub(super) fn is_for_file_handle(request: &Request<'_>) -> bool {
    matches!(request.operation, Operation::Lookup(name) if name == "." || name == "..")
}

impl Handler {
    /// The reply must not be cached, because it has no name that a recall could expire. A handle bypasses permissions.
    pub(super) async fn look_up_file_handle(&self, request: &Request<'_>) -> Outcome {
        let volume = &*self.volume().await;
        let inode = match (request.operation, self.nodes.gfid(request.node)) {
            (Operation::Lookup(name), None) if name == "." => self.find_node(volume, request.node).await?,
            (Operation::Lookup(name), Some(_)) if name == "." => self.inode(volume, request.node).await?,
            // The mount's root may be a subdirectory.
            (_, Some(gfid)) if request.node != ROOT_ID => volume.parent(gfid).await.map_err(to_fuse_errno)?,
            _ => return Err(Errno::STALE),
        };
        match volume.attributes(&Caller::default(), &inode).await.map_err(to_fuse_errno) {
            Err(Errno::NOENT) => Err(Errno::STALE),
            found => Ok(Answer::Entry(self.entry(inode, &found?))),
        }
    }

    async fn find_node(&self, volume: &FileSystem, node: u64) -> Result<Arc<Inode>, Errno> {
        let (root, mut found) = (self.nodes.gfid(ROOT_ID).ok_or(Errno::STALE)?, Err(Errno::STALE));
        for id in short_ids(node) {
            if matches!(found, Err(Errno::STALE)) {
                found = volume.resolve_short_id(id, root).await.map_err(to_fuse_errno);
            }
        }
        found
    }
}
