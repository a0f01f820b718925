//! The outcome of an operation on each of several copies of an inode.

use crate::brick_set::BrickSet;
use crate::{Errno, Result};

/// Each copy's result or error, tagged with the copy's index. A copy that could not be reached has ENOTCONN.
#[derive(Debug)]
pub struct PerCopy<T> {
    pub all: Vec<(usize, Result<T>)>,
}

impl<T> Default for PerCopy<T> {
    fn default() -> Self {
        Self { all: Vec::new() }
    }
}

impl<T> PerCopy<T> {
    pub fn select(&self, is_selected: impl Fn(Option<Errno>) -> bool) -> BrickSet {
        self.all.iter().filter(|(_, it)| is_selected(it.as_ref().err().copied())).map(|(at, _)| *at).collect()
    }

    pub fn succeeded(&self) -> BrickSet {
        self.select(|error| error.is_none())
    }

    pub fn failed_with(&self, errno: Errno) -> BrickSet {
        self.select(|error| error == Some(errno))
    }

    /// The copies that lack the name or inode (ENOENT or ESTALE).
    pub fn absent(&self) -> BrickSet {
        self.failed_with(Errno::NOENT).union(self.failed_with(Errno::STALE))
    }

    pub fn successes(&self) -> impl Iterator<Item = (usize, &T)> {
        self.all.iter().filter_map(|(copy, outcome)| Some((*copy, outcome.as_ref().ok()?)))
    }

    pub fn into_successes(self) -> impl Iterator<Item = (usize, T)> {
        self.all.into_iter().filter_map(|(copy, outcome)| Some((copy, outcome.ok()?)))
    }

    pub fn errors(&self) -> impl Iterator<Item = Errno> {
        self.all.iter().filter_map(|(_, outcome)| outcome.as_ref().err().copied())
    }

    /// The most informative of the errors, or ENOTCONN if there is none.
    pub fn error(&self) -> Errno {
        self.errors().reduce(Errno::higher).unwrap_or(Errno::NOTCONN)
    }

    /// Fails with the copies' error unless exactly `copies` have succeeded.
    pub fn require(&self, copies: BrickSet) -> Result<()> {
        if self.succeeded() == copies { Ok(()) } else { Err(self.error()) }
    }

    /// Returns a successful result, preferably that of a `good` copy, or the combined error.
    pub fn into_best(self, good: BrickSet) -> Result<T> {
        let error = self.error();
        let best = self.into_successes().min_by_key(|(copy, _)| !good.contains(*copy));
        best.map(|(_, result)| result).ok_or(error)
    }

    /// Converts each successful result. A copy whose conversion fails has that error.
    pub fn and_then<U>(self, convert: impl Fn(T) -> Result<U>) -> PerCopy<U> {
        let all = self.all.into_iter().map(|(copy, outcome)| (copy, outcome.and_then(&convert)));
        PerCopy { all: all.collect() }
    }
}
