//! The replies of a replica set's bricks to one request.

use gluster_format::Gfid;
use gluster_format::fop::{Attributes, Reply};

use crate::Errno;
use crate::connected::Connected;
use crate::members::Members;
use crate::port::Answer;

/// Each brick's reply or error for one request, tagged with its replica index.
#[derive(Debug, Default)]
pub(crate) struct Answers {
    pub(super) all: Vec<(usize, Result<Answer, Errno>)>,
    /// The bricks on which the transaction created its new inode.
    pub created: Members,
    /// The connections on which the transaction ran.
    pub connected: Option<Connected>,
}

impl Answers {
    pub fn succeeded(&self) -> Members {
        self.all.iter().filter(|(_, answer)| answer.is_ok()).map(|(place, _)| *place).collect()
    }

    pub fn errors(&self) -> impl Iterator<Item = Errno> {
        self.all.iter().filter_map(|(_, answer)| answer.as_ref().err().copied())
    }

    /// The bricks that replied, with success or any error but ENOTCONN.
    pub(super) fn heard(&self) -> Members {
        self.all
            .iter()
            .filter(|(_, answer)| !matches!(answer, Err(Errno::NOTCONN)))
            .map(|(place, _)| *place)
            .collect()
    }

    /// The bricks that were called but did not reply (ENOTCONN).
    pub(super) fn unheard(&self) -> Members {
        self.all.iter().map(|(place, _)| *place).collect::<Members>().minus(self.heard())
    }

    /// The bricks that lack the name or inode (ENOENT or ESTALE).
    pub(super) fn absent(&self) -> Members {
        self.failed_with(Errno::NOENT).or(self.failed_with(Errno::STALE))
    }

    pub(super) fn failed_with(&self, errno: Errno) -> Members {
        self.all
            .iter()
            .filter(|(_, answer)| answer.as_ref().err() == Some(&errno))
            .map(|(place, _)| *place)
            .collect()
    }

    /// The gfid that each successful brick acted on. Only for replies that start with the inode's attributes.
    pub(super) fn inodes(&self) -> Vec<(usize, Gfid)> {
        let gfid =
            |answer: &Answer| Some(answer.read::<Reply<'_, Attributes>>().ok()?.0.body.attributes.gfid);
        self.each().map(|(place, answer)| (place, gfid(answer).unwrap_or_default())).collect()
    }

    /// Replaces the results of `members` with EIO.
    pub(super) fn refuse(&mut self, members: Members) {
        self.all
            .iter_mut()
            .filter(|(place, _)| members.has(*place))
            .for_each(|(_, answer)| *answer = Err(Errno::IO));
    }

    /// Moves the replies of `members` to the front.
    pub(super) fn prefer(&mut self, members: Members) {
        self.all.sort_by_key(|(place, _)| !members.has(*place));
    }

    /// The most informative of the bricks' errors, or ENOTCONN if there is none.
    pub fn error(&self) -> Errno {
        self.errors().reduce(Errno::or).unwrap_or(Errno::NOTCONN)
    }

    /// The error, if every brick failed with the same one, which proves that none applied the change. Never
    /// ENOTCONN: a disconnected brick may have applied it.
    pub(super) fn common_error(&self) -> Option<Errno> {
        let first = self.errors().next().filter(|errno| *errno != Errno::NOTCONN)?;
        (self.succeeded().is_empty() && self.errors().all(|errno| errno == first)).then_some(first)
    }

    /// Returns a successful reply, preferably from a `readable` brick, or the combined error.
    pub fn into_best(self, readable: Members) -> Result<Answer, Errno> {
        let error = self.error();
        let succeeded = self.all.into_iter().filter_map(|(place, answer)| Some((place, answer.ok()?)));
        let best = succeeded.min_by_key(|(place, _)| !readable.has(*place));
        best.map(|(_, answer)| answer).ok_or(error)
    }

    /// The successful replies, with their replica indices.
    pub fn each(&self) -> impl Iterator<Item = (usize, &Answer)> {
        self.all.iter().filter_map(|(place, answer)| Some((*place, answer.as_ref().ok()?)))
    }
}
