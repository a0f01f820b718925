//! The replies of a replica set's bricks to one request.

use gluster_format::Gfid;
use gluster_format::fop::Attributes;

use crate::brick_set::BrickSet;
use crate::connection_snapshot::ConnectionSnapshot;
use crate::{Errno, RawReply, Result};

/// Each brick's reply or error for one request, tagged with its replica index.
#[derive(Debug, Default)]
pub(crate) struct Replies {
    pub(super) all: Vec<(usize, Result<RawReply>)>,
    /// The bricks on which the transaction created an inode.
    pub created: BrickSet,
    /// The change has succeeded only on stale bricks, and all good copies have refused it. Self-heal will undo it.
    pub(super) is_overruled: bool,
    /// The connections on which the transaction ran.
    pub connected: Option<ConnectionSnapshot>,
}

impl Replies {
    /// The reply of a subvolume that answers as one member.
    pub fn of_one(reply: Result<RawReply>) -> Self {
        Self { all: vec![(0, reply)], ..Self::default() }
    }

    fn select(&self, is_selected: impl Fn(Option<Errno>) -> bool) -> BrickSet {
        self.all.iter().filter(|(_, it)| is_selected(it.as_ref().err().copied())).map(|(at, _)| *at).collect()
    }

    pub fn succeeded(&self) -> BrickSet {
        self.select(|error| error.is_none())
    }

    pub fn errors(&self) -> impl Iterator<Item = Errno> {
        self.all.iter().filter_map(|(_, reply)| reply.as_ref().err().copied())
    }

    /// The bricks that replied, with success or any error but ENOTCONN.
    pub(super) fn replied(&self) -> BrickSet {
        self.select(|error| error != Some(Errno::NOTCONN))
    }

    pub(super) fn unreachable(&self) -> BrickSet {
        self.failed_with(Errno::NOTCONN)
    }

    /// The bricks that lack the name or inode (ENOENT or ESTALE).
    pub fn absent(&self) -> BrickSet {
        self.failed_with(Errno::NOENT).union(self.failed_with(Errno::STALE))
    }

    pub fn failed_with(&self, errno: Errno) -> BrickSet {
        self.select(|error| error == Some(errno))
    }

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

    /// Fails with the bricks' error unless exactly `members` have succeeded.
    pub fn require(&self, members: BrickSet) -> Result<()> {
        if self.succeeded() == members { Ok(()) } else { Err(self.error()) }
    }

    /// The most informative of the bricks' errors, or ENOTCONN if there is none.
    pub fn error(&self) -> Errno {
        self.errors().reduce(Errno::higher).unwrap_or(Errno::NOTCONN)
    }

    /// The error with which all of `members` have failed, provided that every brick has replied.
    pub(super) fn refusal_of(&self, members: BrickSet) -> Option<Errno> {
        let is_shared = |errno: &Errno| members.difference(self.failed_with(*errno)).is_empty();
        self.errors().find(is_shared).filter(|_| !members.is_empty() && self.unreachable().is_empty())
    }

    /// The error, if every brick failed with the same one, which proves that none applied the change. Never
    /// ENOTCONN: a disconnected brick may have applied it.
    pub(super) fn common_error(&self) -> Option<Errno> {
        let first = self.errors().next().filter(|errno| *errno != Errno::NOTCONN)?;
        (self.succeeded().is_empty() && self.errors().all(|errno| errno == first)).then_some(first)
    }

    /// Returns a successful reply, preferably from a `readable` brick, or the combined error.
    pub fn into_best(self, readable: BrickSet) -> Result<RawReply> {
        let error = self.error();
        let succeeded = self.all.into_iter().filter_map(|(replica, reply)| Some((replica, reply.ok()?)));
        let best = succeeded.min_by_key(|(replica, _)| !readable.contains(*replica));
        best.map(|(_, reply)| reply).ok_or(error)
    }

    pub fn successes(&self) -> impl Iterator<Item = (usize, &RawReply)> {
        self.all.iter().filter_map(|(replica, reply)| Some((*replica, reply.as_ref().ok()?)))
    }
}
