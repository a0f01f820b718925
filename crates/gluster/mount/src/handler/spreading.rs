//! Decides which requests may leave the reactor for a request thread.

use std::os::unix::ffi::OsStrExt;
use std::sync::atomic::Ordering::Relaxed;

use fuse::{Operation, Request};
use gluster_client::Scope;

use super::Handler;

impl Handler {
    /// Whether a request keeps to a scope, and need not start before those that follow it.
    pub fn may_spread(&self, request: &Request<'_>) -> bool {
        let is_scoped = match request.operation {
            Operation::Lookup(_)
            | Operation::Forget(_)
            | Operation::Getattr(_)
            | Operation::Setattr(_)
            | Operation::Create(..)
            | Operation::Mkdir(..)
            | Operation::Unlink(_)
            | Operation::Open(_)
            | Operation::Read(_)
            | Operation::Write(..)
            | Operation::Flush(_)
            | Operation::Fsync(_) => true,
            // A later request for a lock waits only for the closes that have begun.
            Operation::Release(_) => !self.locks.lock().has_any(request.node),
            // The kernel asks for these by itself. Many other names are commands.
            Operation::Getxattr(_, name) => {
                [&b"security."[..], b"system.posix_acl_"].iter().any(|it| name.as_bytes().starts_with(it))
            }
            _ => false,
        };
        is_scoped
            && self.keeps_to_scopes.load(Relaxed)
            && !request.unique.is_resent()
            && !self.is_gfid_access(request)
            && !super::file_handles::is_for_file_handle(request)
    }

    /// The scope with which a request on `node` begins.
    pub fn scope_of(&self, node: u64) -> Scope {
        self.nodes.gfid(node).map_or(Scope::ALL, Scope::of)
    }
}
