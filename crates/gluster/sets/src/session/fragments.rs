//! Which of a disperse set's requests a lease cache may answer.

use gluster_format::dict::Dict;
use gluster_format::fop::Request;
use gluster_format::lease::DISPERSE_XATTR_PREFIX;
use gluster_format::rpc::Caller;

use crate::keys::{DISPERSE_DIRTY, DISPERSE_JOURNAL, LOCKS_IN_DOMAIN};

fn is_dispersed(keys: &Dict<'_>) -> bool {
    keys.pairs.iter().any(|(key, _)| key.starts_with(DISPERSE_XATTR_PREFIX.as_bytes()))
}

/// Whether only the brick can answer a request about an inode that has these `xattrs`, because it is a fragment.
pub(super) fn needs_brick(caller: &Caller<'_>, request: &Request<'_>, xattrs: &Dict<'_>) -> bool {
    let is_marked = |key: &str| {
        xattrs.get(key).and_then(|it| it.as_bytes()).is_some_and(|it| it.iter().any(|byte| *byte != 0))
    };
    is_dispersed(xattrs)
        && match request {
            // The set opens for reading too, which the kernel has not checked.
            Request::Open(_) => caller.uid != 0,
            // It compares its bricks' lists, with the internal xattrs.
            Request::GetXattr(request) => request.name.is_empty(),
            // During a transaction it needs the number of locks.
            Request::Lookup(_) => is_marked(DISPERSE_DIRTY) || is_marked(DISPERSE_JOURNAL),
            _ => false,
        }
}

/// Whether a lookup that asks for `keys` can do without `key`, unless it [`needs_brick`].
pub(super) fn is_dispensable(keys: &Dict<'_>, key: &[u8]) -> bool {
    key == LOCKS_IN_DOMAIN.as_bytes() && is_dispersed(keys)
}
