//! Rejects requests that volume options forbid regardless of file permissions: `read-only`, `worm`,
//! `worm-file-level`, `storage.reserve` and `trash`.

use std::sync::Arc;

use gluster_format::dict::{Dict, Value};
use gluster_format::fop::{DataChange, Request};
use gluster_format::open_flags::{O_APPEND, O_RDWR, O_TRUNC, O_WRONLY};
use rustix::io::Errno;

use crate::client::Call;
use crate::policy::CurrentPolicy;
use crate::request::INTERNAL_FOP;
use crate::retention::Retention;
use crate::space::Space;
use crate::thin_arbiter;
use crate::trash::Trash;

#[derive(Debug)]
pub struct Admission {
    policy: Arc<CurrentPolicy>,
    space: Arc<Space>,
    trash: Arc<Trash>,
    retention: Arc<Retention>,
}

impl Admission {
    pub fn new(
        policy: &Arc<CurrentPolicy>,
        space: &Arc<Space>,
        trash: &Arc<Trash>,
        retention: &Arc<Retention>,
    ) -> Self {
        Self {
            policy: Arc::clone(policy),
            space: Arc::clone(space),
            trash: Arc::clone(trash),
            retention: Arc::clone(retention),
        }
    }

    /// Returns the errno with which the brick must reject a request because of a volume option, if any.
    /// Internal clients (negative pid) are exempt from `read-only`, WORM and `storage.reserve`.
    pub fn rejection(&self, call: &Call<'_>, request: &Request<'_>) -> Option<Errno> {
        let policy = self.policy.get();
        if policy.is_thin_arbiter && !thin_arbiter::serves(request) {
            return Some(Errno::INVAL);
        }
        if policy.trash.as_ref().is_some_and(|trash| self.trash.displaces_trash(trash, request)) {
            return Some(Errno::PERM);
        }
        if call.caller.pid < 0 {
            return None;
        }
        if policy.is_read_only && violates_read_only(request) || policy.is_worm && violates_worm(request) {
            return Some(Errno::ROFS);
        }
        if let Some(Err(errno)) =
            policy.retention.map(|it| self.retention.check_retention(&it, call, request))
        {
            return Some(errno);
        }
        if matches!(request, Request::Fallocate(_)) {
            self.space.check_reserve();
        }
        if !self.space.is_reserve_reached() || !self.allocates_space(call, request) {
            return None;
        }
        // The cached flag may be stale: the file system can have grown, or files been deleted.
        self.space.check_reserve();
        self.space.is_reserve_reached().then_some(Errno::NOSPC)
    }

    /// Whether the request may allocate disk space. Internal operations are exempt.
    fn allocates_space(&self, call: &Call<'_>, request: &Request<'_>) -> bool {
        let xdata = match request {
            Request::MkNod(r) => &r.xdata,
            Request::MkDir(r) => &r.xdata,
            Request::SymLink(r) => &r.xdata,
            Request::Link(r) => &r.xdata,
            Request::Create(r) => &r.xdata,
            Request::SetXattr(r) => &r.xdata,
            Request::FSetXattr(r) => &r.xdata,
            _ => match request.data_change() {
                Some(change) if change.may_take_space() && !self.has_blocks(call, &change) => change.xdata,
                _ => return false,
            },
        };
        !xdata.contains(INTERNAL_FOP)
    }

    /// Whether the open file has no holes and already covers the range.
    fn has_blocks(&self, call: &Call<'_>, change: &DataChange<'_>) -> bool {
        let stat = call.client.fd_table.get(change.fd).and_then(|file| file.object().stat());
        stat.is_ok_and(|stat| {
            change.offset.saturating_add(change.size) <= stat.st_size as u64
                && stat.st_blocks * 512 >= stat.st_size
        })
    }
}

/// Whether a read-only brick must reject the request.
fn violates_read_only(request: &Request<'_>) -> bool {
    match request {
        _ if request.data_change().is_some() => true,
        Request::Open(r) => r.flags.intersects(O_WRONLY | O_RDWR),
        Request::XattrOp(r) => !is_zero(&r.values),
        Request::FXattrOp(r) => !is_zero(&r.values),
        request => matches!(
            request,
            Request::MkNod(_)
                | Request::MkDir(_)
                | Request::Unlink(_)
                | Request::RmDir(_)
                | Request::SymLink(_)
                | Request::Rename(_)
                | Request::Link(_)
                | Request::Create(_)
                | Request::SetXattr(_)
                | Request::FSetXattr(_)
                | Request::RemoveXattr(_)
                | Request::FRemoveXattr(_)
                | Request::SetAttr(_)
                | Request::FSetAttr(_)
                | Request::FsyncDir(_)
        ),
    }
}

/// Whether a WORM brick must reject the request because it alters existing files.
fn violates_worm(request: &Request<'_>) -> bool {
    match request {
        Request::Open(r) => r.flags.intersects(O_WRONLY | O_RDWR | O_APPEND | O_TRUNC),
        Request::XattrOp(r) => !is_zero(&r.values),
        request => matches!(
            request,
            Request::Unlink(_)
                | Request::RmDir(_)
                | Request::Rename(_)
                | Request::Link(_)
                | Request::Truncate(_)
                | Request::FTruncate(_)
                | Request::RemoveXattr(_)
                | Request::FsyncDir(_)
        ),
    }
}

fn is_zero(values: &Dict<'_>) -> bool {
    let bytes = values.pairs.iter().filter_map(|(_, value)| Value::as_bytes(value));
    bytes.flatten().all(|&byte| byte == 0)
}

#[cfg(test)]
mod tests {
    use gluster_format::fop::Open;

    use super::*;
    use crate::Policy;
    use crate::test_brick::TestBrick;

    #[test]
    fn a_read_only_brick_refuses_a_reader_that_truncates() {
        let Some(brick) =
            TestBrick::new("a_read_only_brick_refuses_a_reader_that_truncates", Policy::default())
        else {
            return;
        };
        let file = brick.create("file");
        assert_eq!(brick.write(file, b"kept"), Ok(4));
        let brick = brick.reopen(Policy { is_read_only: true, ..Policy::default() });
        let open = Request::Open(Open { gfid: file.gfid, flags: O_TRUNC, ..Open::default() });
        assert_eq!(brick.call(&open), Err(Errno::ROFS));
        assert_eq!(brick.content("file"), b"kept");
    }
}
