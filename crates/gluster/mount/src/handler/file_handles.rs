//! The lookups of `.` and `..`, with which the kernel resolves a file handle whose inode it does not have.

use std::sync::Arc;

use fuse::abi::ROOT_ID;
use fuse::{Answer, Errno, Operation, Request};
use gluster_client::{FileSystem, Inode};
use gluster_format::rpc::Caller;

use super::admission::Admission;
use super::{Handler, Outcome, to_fuse_errno};
use crate::nodes::short_ids;

pub(super) fn is_for_file_handle(request: &Request<'_>) -> bool {
    matches!(request.operation, Operation::Lookup(name) if name == "." || name == "..")
}

/// Whether a request should fail with ETIMEDOUT during an outage, for which the kernel's NFS server has its client
/// try again. That server makes these requests to resolve a handle, and would report any other error as ESTALE.
pub(super) fn is_repeated_by_nfs_client(request: &Request<'_>) -> bool {
    let is_for_resolution = matches!(
        request.operation,
        Operation::Lookup(_)
            | Operation::Getattr(_)
            | Operation::Opendir(_)
            | Operation::Readdir(_)
            | Operation::Readdirplus(_)
    );
    is_for_resolution && request.is_from_nfsd()
}

impl Handler {
    /// The reply must not be cached, because it has no name that a recall could expire.
    pub(super) async fn look_up_file_handle(
        &self,
        request: &Request<'_>,
        admission: &mut Admission<'_>,
    ) -> Outcome {
        loop {
            match self.resolve_file_handle(request).await {
                Err(Errno::NOTCONN) if self.pause_for_retry(request, admission).await => {}
                Err(Errno::NOENT | Errno::STALE) => return Err(Errno::STALE),
                Err(errno) => {
                    tracing::debug!(node = request.node, %errno, "cannot resolve a file handle");
                    // The kernel turns every other error into ESTALE, after which an NFS client gives the file up.
                    return Err(Errno::NOMEM);
                }
                entry => return entry,
            }
        }
    }

    /// A handle bypasses permissions.
    async fn resolve_file_handle(&self, request: &Request<'_>) -> Outcome {
        let volume = &*self.volume().await;
        let inode = match (request.operation, self.nodes.gfid(request.node)) {
            (Operation::Lookup(name), None) if name == "." => self.find_node(volume, request.node).await?,
            (Operation::Lookup(name), Some(_)) if name == "." => self.inode(volume, request.node).await?,
            // The mount's root may be a subdirectory.
            (_, Some(gfid)) if request.node != ROOT_ID => volume.parent(gfid).await.map_err(to_fuse_errno)?,
            _ => return Err(Errno::STALE),
        };
        let found = volume.attributes(&Caller::default(), &inode).await.map_err(to_fuse_errno)?;
        Ok(Answer::Entry(self.entry(inode, &found)))
    }

    async fn find_node(&self, volume: &FileSystem, node: u64) -> Result<Arc<Inode>, Errno> {
        let root = self.nodes.gfid(ROOT_ID).ok_or(Errno::STALE)?;
        let mut found = Err(Errno::STALE);
        for id in short_ids(node) {
            if matches!(found, Err(Errno::STALE)) {
                found = volume.resolve_short_id(id, root).await.map_err(to_fuse_errno);
            }
        }
        found
    }
}
