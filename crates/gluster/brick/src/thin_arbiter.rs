//! `features/thin-arbiter`. A thin arbiter stores one empty file for each replica set, whose changelog says which of
//! the set's two bricks is stale. It serves any number of volumes.

use gluster_format::dict::Dict;
use gluster_format::fop::Request;
use rustix::io::{Errno, Result};

use crate::object::Object;

/// Whether a thin arbiter serves the request: clients only find or create their file, lock it and use its changelog.
pub fn serves(request: &Request<'_>) -> bool {
    matches!(
        request,
        Request::Lookup(_)
            | Request::Create(_)
            | Request::Release(_)
            | Request::XattrOp(_)
            | Request::FXattrOp(_)
            | Request::InodeLk(_)
            | Request::FInodeLk(_)
    )
}

/// Fails with EINVAL if an XATTROP would leave both bricks blamed. The first blame stands, which is how the arbiter
/// prevents a split brain. The caller must hold the inode's lock until the change is made.
pub fn check_blame(file: &Object, changes: &Dict<'_>) -> Result<()> {
    let is_set = |counters: &[u8]| counters.iter().any(|&byte| byte != 0);
    let mut blamed: usize = 0;
    for (key, change) in &changes.pairs {
        let stored = file.xattr(std::str::from_utf8(key).map_err(|_| Errno::INVAL)?)?;
        blamed += usize::from(change.as_bytes().is_some_and(is_set) || stored.as_deref().is_some_and(is_set));
    }
    if blamed > 1 { Err(Errno::INVAL) } else { Ok(()) }
}
