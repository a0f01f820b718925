//! A heartbeat: all that the others have to know of a node. Each says everything, so that any may be lost.

use crate::{History, Member, ViewId};

/// What a node says of itself, and a [`Row`] for everybody it has something to say of.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct Beat {
    /// Who says it.
    pub from: Member,
    /// When, by its clock, in nanoseconds.
    pub sent_ns: u64,
    /// The view that it is in.
    pub view: ViewId,
    /// The view that it is ready for, and has left the one before for.
    pub accepted: Option<ViewId>,
    /// Where it knows that somebody was permitted to write.
    pub permitted: History,
    /// It ends: it writes nothing any more.
    pub leaves: bool,
    /// It has been in the cluster, or there was none when it started.
    pub is_admitted: bool,
    /// It has promised nothing to anybody outside its view.
    pub is_free: bool,
    /// Whoever has more to lose by a move is preferred when the cluster falls into parts of equal size.
    pub weight: u32,
    /// Ordered by member.
    pub rows: Vec<Row>,
}

/// What a node says of another, or of itself.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub struct Row {
    /// Of whom.
    pub member: Member,
    /// It is heard.
    pub is_heard: bool,
    /// The sender wants to be in a view with it.
    pub is_wanted: bool,
    /// It is in the sender's view.
    pub is_in_view: bool,
    /// It is off, or has left in order: it writes nothing any more.
    pub is_gone: bool,
    /// The sender's vote is this member's: `sent_ns` of the last beat that it was given for.
    pub granted_ns: Option<u64>,
}

impl Beat {
    /// Those members of whom a row says so.
    pub fn members<'a>(&'a self, says: impl Fn(&Row) -> bool + 'a) -> impl Iterator<Item = Member> + 'a {
        self.rows.iter().filter(move |row| says(row)).map(|row| row.member)
    }

    /// What it says of a member.
    pub fn row(&self, member: Member) -> Option<&Row> {
        self.rows.binary_search_by_key(&member, |row| row.member).ok().map(|at| &self.rows[at])
    }
}
