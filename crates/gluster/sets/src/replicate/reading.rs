//! Read transactions: requests that a single good brick answers.

use gluster_format::fop::Request;
use gluster_format::rpc::Caller;

use super::Replicate;
use crate::brick_set::BrickSet;
use crate::operation::Aspect;
use crate::{Errno, Inode, RawReply, Result};

impl Replicate {
    /// Sends a request to one brick with a good copy, and fails over to another if it disconnects or cannot read it. Also returns
    /// the replica index of that brick.
    pub(super) async fn read_from<'r>(
        &self,
        inode: &Inode,
        caller: &Caller<'_>,
        aspect: Aspect,
        request: impl Fn(usize) -> Request<'r>,
    ) -> Result<(usize, RawReply)> {
        loop {
            let epoch = self.transport.epoch();
            match self.try_to_read(inode, caller, aspect, &request).await {
                // The set of connected bricks has changed, so a retry may succeed.
                Err(Errno::IO | Errno::NOTCONN) if self.transport.epoch() != epoch => {}
                outcome => return outcome,
            }
        }
    }

    async fn try_to_read<'r>(
        &self,
        inode: &Inode,
        caller: &Caller<'_>,
        aspect: Aspect,
        request: impl Fn(usize) -> Request<'r>,
    ) -> Result<(usize, RawReply)> {
        let readable = self.readable(inode).await?;
        let mut members = self.read_candidates(inode, readable, aspect);
        if members.is_empty() {
            // No brick has a good copy: split-brain.
            return Err(Errno::IO);
        }
        let mut error = Errno::NOTCONN;
        while let Some(replica) = self.read_child(&inode.gfid, members, readable) {
            let one = BrickSet::one(replica);
            match self.measured_read(replica, self.call(one, caller, &[], &request)).await.into_best(one) {
                Err(Errno::NOTCONN) => members = members.difference(one),
                Err(Errno::IO) => (members, error) = (members.difference(one), Errno::IO),
                // A brick loses a removed file that it does not have open, as after an OPEN that the removal has overtaken.
                Err(errno @ (Errno::NOENT | Errno::STALE)) if inode.is_open() => {
                    members = members.difference(one);
                    error = error.higher(errno);
                }
                answer => return Ok((replica, answer?)),
            }
        }
        Err(error)
    }
}
