//! The replies of a replica set's bricks to one request.

use gluster_format::Gfid;
use gluster_format::fop::Attributes;

use crate::brick_set::BrickSet;
use crate::per_copy::PerCopy;
use crate::{Errno, RawReply};

pub(super) type Replies = PerCopy<RawReply>;

impl<T> PerCopy<T> {
    /// The bricks that replied, with success or any error but ENOTCONN.
    pub(super) fn replied(&self) -> BrickSet {
        self.select(|error| error != Some(Errno::NOTCONN))
    }

    pub(super) fn unreachable(&self) -> BrickSet {
        self.failed_with(Errno::NOTCONN)
    }
}

impl Replies {
    /// The gfid in each successful reply, for operations whose reply starts with the inode's attributes.
    pub(super) fn inodes(&self) -> Vec<(usize, Gfid)> {
        let gfid = |reply: &RawReply| Some(reply.body::<Attributes>().ok()?.attributes.gfid);
        self.successes().map(|(replica, reply)| (replica, gfid(reply).unwrap_or_default())).collect()
    }

    pub(super) fn mark_failed(&mut self, members: BrickSet) {
        self.all.iter_mut().filter(|(at, _)| members.contains(*at)).for_each(|it| it.1 = Err(Errno::IO));
    }

    /// Moves the replies of `members` to the front.
    pub(super) fn prefer(&mut self, members: BrickSet) {
        self.all.sort_by_key(|(replica, _)| !members.contains(*replica));
    }

    /// The error with which all of `members` have failed, provided that every brick has replied.
    pub(super) fn refusal_of(&self, members: BrickSet) -> Option<Errno> {
        if members.is_empty() || !self.unreachable().is_empty() {
            return None;
        }
        self.errors().find(|errno| members.difference(self.failed_with(*errno)).is_empty())
    }

    /// The error, if every brick failed with the same one, which proves that none applied the change. Never
    /// ENOTCONN: a disconnected brick may have applied it.
    pub(super) fn common_error(&self) -> Option<Errno> {
        let first = self.errors().next().filter(|errno| *errno != Errno::NOTCONN)?;
        (self.succeeded().is_empty() && self.errors().all(|errno| errno == first)).then_some(first)
    }
}
