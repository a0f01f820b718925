//! Puts a mount on hold when its volfile changes to one that this client cannot serve.
//!
//! Other clients may then store data in a form that this one would misread. I/O therefore
//! fails until a supported volfile arrives. Connections, open files and locks are kept.

use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::{AcqRel, Acquire};

use fuse::abi::ROOT_ID;
use fuse::{Operation, Request};
use gluster_connections::health;
use gluster_connections::volfile::Findings;
use parking_lot::Mutex;

use super::Handler;

/// The unsupported settings of the current volfile, and whether the mount refuses I/O because of them.
#[derive(Default)]
pub(super) struct Hold {
    findings: Mutex<Findings>,
    is_held: AtomicBool,
}

impl Handler {
    /// Records the current volfile's unsupported settings. I/O on the mount is refused while any of them is
    /// unsafe to ignore.
    pub fn set_findings(&self, findings: Findings) {
        let holds = findings.objection().is_some();
        *self.hold.findings.lock() = findings;
        if self.hold.is_held.swap(holds, AcqRel) != holds {
            self.kernel.invalidate_all_inodes();
        }
    }

    pub fn findings(&self) -> Findings {
        self.hold.findings.lock().clone()
    }

    pub(super) fn is_on_hold(&self) -> bool {
        self.hold.is_held.load(Acquire)
    }

    /// Whether a request must fail because the current volfile has settings that this client cannot serve.
    /// Requests that close, unlock, report health or unmount are still served.
    pub(super) fn is_refused_by_hold(&self, request: &Request<'_>) -> bool {
        self.is_on_hold()
            && match request.operation {
                Operation::Forget(_)
                | Operation::BatchForget(_)
                | Operation::Destroy
                | Operation::Flush(_)
                | Operation::Fsync(_)
                | Operation::Release(_)
                | Operation::Releasedir(_)
                | Operation::Statfs => false,
                Operation::Setlk(args) | Operation::Setlkw(args) => args.lk.kind != libc::F_UNLCK as u32,
                Operation::Getxattr(_, name) if name == health::XATTR => false,
                // umount(8) stats the root, and `--upgrade` opens it.
                Operation::Getattr(_) | Operation::Opendir(_) => request.node != ROOT_ID,
                Operation::Getxattr(_, name) if name == "system.posix_acl_access" => request.node != ROOT_ID,
                _ => true,
            }
    }
}
