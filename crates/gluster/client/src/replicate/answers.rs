//! The answers of several bricks to one request.

use gluster_format::Gfid;
use gluster_format::fop::{Attributes, Reply};

use crate::Errno;
use crate::connected::Connected;
use crate::members::Members;
use crate::port::Answer;

/// What bricks have answered, by their places.
#[derive(Debug, Default)]
pub(crate) struct Answers {
    pub(super) all: Vec<(usize, Result<Answer, Errno>)>,
    /// The bricks that have made the new inode of a change.
    pub created: Members,
    /// The connections on which a change was made.
    pub connected: Option<Connected>,
}

impl Answers {
    pub fn succeeded(&self) -> Members {
        self.all.iter().filter(|(_, answer)| answer.is_ok()).map(|(place, _)| *place).collect()
    }

    pub fn errors(&self) -> impl Iterator<Item = Errno> {
        self.all.iter().filter_map(|(_, answer)| answer.as_ref().err().copied())
    }

    /// The bricks that have answered at all.
    pub(super) fn heard(&self) -> Members {
        self.all
            .iter()
            .filter(|(_, answer)| !matches!(answer, Err(Errno::NOTCONN)))
            .map(|(place, _)| *place)
            .collect()
    }

    /// The bricks that were asked and have not.
    pub(super) fn unheard(&self) -> Members {
        self.all.iter().map(|(place, _)| *place).collect::<Members>().minus(self.heard())
    }

    /// The bricks that do not have what was asked for.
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

    /// Which inode each brick has acted on, for replies that begin with its attributes.
    pub(super) fn inodes(&self) -> Vec<(usize, Gfid)> {
        let gfid =
            |answer: &Answer| Some(answer.read::<Reply<'_, Attributes>>().ok()?.0.body.attributes.gfid);
        self.each().map(|(place, answer)| (place, gfid(answer).unwrap_or_default())).collect()
    }

    /// Counts the successes of these bricks as failures.
    pub(super) fn refuse(&mut self, members: Members) {
        self.all
            .iter_mut()
            .filter(|(place, _)| members.has(*place))
            .for_each(|(_, answer)| *answer = Err(Errno::IO));
    }

    /// Puts the answers of these bricks first.
    pub(super) fn prefer(&mut self, members: Members) {
        self.all.sort_by_key(|(place, _)| !members.has(*place));
    }

    /// Why it failed, where it did.
    pub fn error(&self) -> Errno {
        self.errors().reduce(Errno::or).unwrap_or(Errno::NOTCONN)
    }

    /// The error that all have given: then nobody has done anything. Whoever is not connected may have.
    pub(super) fn common_error(&self) -> Option<Errno> {
        let first = self.errors().next().filter(|errno| *errno != Errno::NOTCONN)?;
        (self.succeeded().is_empty() && self.errors().all(|errno| errno == first)).then_some(first)
    }

    /// One that succeeded, from whom something can be read if there is one.
    pub fn into_best(self, readable: Members) -> Result<Answer, Errno> {
        let error = self.error();
        let succeeded = self.all.into_iter().filter_map(|(place, answer)| Some((place, answer.ok()?)));
        let best = succeeded.min_by_key(|(place, _)| !readable.has(*place));
        best.map(|(_, answer)| answer).ok_or(error)
    }

    /// All that succeeded.
    pub fn each(&self) -> impl Iterator<Item = (usize, &Answer)> {
        self.all.iter().filter_map(|(place, answer)| Some((*place, answer.as_ref().ok()?)))
    }
}
