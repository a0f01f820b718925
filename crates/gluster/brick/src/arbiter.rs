//! `features/arbiter`. An arbiter brick stores names and metadata but no file data, so a small disk can break
//! ties between two data replicas.

use gluster_format::dict::{Dict, Value};
use gluster_format::fop::{ANONYMOUS_FD, PrePost, Request};
use rustix::io::Errno;

use crate::answer::{Done, Outcome, encode};
use crate::gate::refused;
use crate::serve::Answer;
use crate::{Brick, Call};

impl Brick {
    /// Answers a data operation without touching file data: writes succeed, reads fail with ENOSYS. Returns
    /// `None` for all other requests, which an arbiter serves like any brick.
    pub(crate) fn arbitrate(&self, call: &Call<'_>, request: &Request<'_>) -> Option<Answer> {
        let (fd, gfid, wishes, size) = match request {
            Request::Read(_) | Request::Seek(_) => return Some(refused(request, Errno::NOSYS)),
            Request::Write(r) => (r.fd, r.gfid, &r.xdata, r.size as usize),
            Request::Truncate(r) => (ANONYMOUS_FD, r.gfid, &r.xdata, 0),
            Request::FTruncate(r) => (r.fd, r.gfid, &r.xdata, 0),
            Request::Fallocate(r) => (r.fd, r.gfid, &r.xdata, 0),
            Request::Discard(r) => (r.fd, r.gfid, &r.xdata, 0),
            Request::ZeroFill(r) => (r.fd, r.gfid, &r.xdata, 0),
            _ => return None,
        };
        let told = || -> Outcome<PrePost> {
            let same = self.attributes(&self.inode_of(call, fd, &gfid)?, gfid)?;
            let mut xdata = Dict::default();
            if wishes.contains("glusterfs.write-is-append") {
                xdata.push(&b"glusterfs.write-is-append"[..], Value::Uint(1));
            }
            if wishes.contains("glusterfs.open-fd-count") {
                let count = self.opened.count(&gfid) as u64;
                xdata.push(&b"glusterfs.open-fd-count"[..], Value::Uint(count));
            }
            Ok(Done::with(PrePost { pre: same.clone(), post: same }, xdata).counting(size))
        };
        Some(encode(self.counted(told(), wishes, &gfid, None)).into())
    }
}
