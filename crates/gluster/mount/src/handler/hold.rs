//! A mount whose volfile has changed to one that it cannot serve.
//!
//! Other clients may then store data in a form that this one would misread, such as shards. So I/O fails until a volfile
//! arrives that it can serve. Connections, open files and locks stay.

use std::sync::Mutex;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::{AcqRel, Acquire};

use fuse::abi::ROOT_ID;
use fuse::{Operation, Request};

use super::Handler;
use crate::health;
use crate::nodes::held;
use crate::volfile::Findings;

/// What the current volfile asks for in vain.
#[derive(Default)]
pub(super) struct Hold {
    findings: Mutex<Findings>,
    is_held: AtomicBool,
}

impl Handler {
    /// Takes the findings of the current volfile, which begin or end a hold.
    pub fn set_findings(&self, findings: Findings) {
        let holds: bool = findings.objection().is_some();
        *held(&self.hold.findings) = findings;
        if self.hold.is_held.swap(holds, AcqRel) != holds {
            self.kernel.forget_inodes();
        }
    }

    pub fn findings(&self) -> Findings {
        held(&self.hold.findings).clone()
    }

    pub(super) fn is_held(&self) -> bool {
        self.hold.is_held.load(Acquire)
    }

    /// Whether a request fails because of a hold. What closes, unlocks, inspects or unmounts is still served.
    pub(super) fn is_barred(&self, request: &Request<'_>) -> bool {
        self.is_held()
            && match request.operation {
                Operation::Forget(_)
                | Operation::BatchForget(_)
                | Operation::Destroy
                | Operation::Flush(_)
                | Operation::Fsync(_)
                | Operation::Release(_)
                | Operation::Releasedir(_)
                | Operation::Statfs => false,
                Operation::Setlk(asked) | Operation::Setlkw(asked) => asked.lk.kind != libc::F_UNLCK as u32,
                Operation::Getxattr(_, name) if name == health::XATTR => false,
                // umount(8) looks at the root, and `--upgrade` opens it.
                Operation::Getattr(_) | Operation::Opendir(_) => request.node != ROOT_ID,
                Operation::Getxattr(_, name) if name == "system.posix_acl_access" => request.node != ROOT_ID,
                _ => true,
            }
    }
}
