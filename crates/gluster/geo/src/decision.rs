//! Decides what a session may remove or overwrite on the secondary. Nothing in this module calls a brick.
//!
//! *Promises:*
//! - A session that has halted changes nothing.
//! - An inode loses its last name only if the primary no longer has it, and there is evidence that it was deleted there.
//! - Contents that may exist nowhere else are copied aside before they are overwritten.

#[cfg(test)]
mod tests;

use crate::State;

/// Where the inode is, apart from the secondary's name that is in question.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Elsewhere {
    /// Both volumes have it under another name, or it is the unfinished duplicate of a file that the secondary still has.
    Linked,
    /// The primary has it under another name.
    Moved,
    /// The primary is or was a secondary, and has it only in its own `.lockstep-geo-moving`, perhaps unfinished.
    Waiting,
    /// The primary has it only in another place that is not replicated.
    Hidden,
    /// The primary does not have it, or only in its trash.
    Nowhere,
}

/// Why the name is in question.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Occasion {
    /// The primary lacks the name.
    Absent,
    /// The name is a file's, and its successor is whole or a directory.
    FileReplaced,
    /// The name is a directory's, and its successor has yet to be filled.
    TreeReplaced,
    /// The name is in `.lockstep-geo-moving`.
    Parked,
}

/// The evidence that an application has removed the name on the primary.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Proof {
    None,
    /// The directory has changed in a time for which records are missing.
    Circumstantial,
    /// A record names it, or it is a shard beyond the end of its file.
    Recorded,
    /// A record names it, and the present comparison has copied the inode from the primary.
    Witnessed,
}

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum NameVerdict {
    /// The name stays.
    Leave,
    /// The inode waits in `.lockstep-geo-moving`.
    Park,
    /// The inode moves to `.lockstep-geo-kept`.
    Keep,
    Remove,
}

/// A name that leads to another inode on the secondary than on the primary.
#[derive(Clone, Copy, Debug)]
pub struct NameCase {
    pub state: State,
    pub elsewhere: Elsewhere,
    pub occasion: Occasion,
    pub proof: Proof,
    pub ignores_deletes: bool,
}

/// One case of the decision. It applies if each column contains the case's value.
struct NameRow {
    name: &'static str,
    state: &'static [State],
    elsewhere: &'static [Elsewhere],
    occasion: &'static [Occasion],
    proof: &'static [Proof],
    ignores_deletes: &'static [bool],
    verdict: NameVerdict,
}

const HALTED: &[State] = &[State::Displaced, State::FailedOver];
const RUNNING: &[State] = &[State::Mixed, State::PrimaryLost, State::Unproven, State::Mirrored];
const WARY: &[State] = &[State::Mixed, State::PrimaryLost];
const TRUSTING: &[State] = &[State::Unproven, State::Mirrored];
const ANYWHERE: &[Elsewhere] =
    &[Elsewhere::Linked, Elsewhere::Moved, Elsewhere::Waiting, Elsewhere::Hidden, Elsewhere::Nowhere];
const ALWAYS: &[Occasion] =
    &[Occasion::Absent, Occasion::FileReplaced, Occasion::TreeReplaced, Occasion::Parked];
const ANY_PROOF: &[Proof] = &[Proof::None, Proof::Circumstantial, Proof::Recorded, Proof::Witnessed];
const EITHER: &[bool] = &[false, true];

/// The first row that applies decides. Each decides some case.
#[rustfmt::skip]
const NAME_ROWS: [NameRow; 18] = {
    use Elsewhere::{Hidden, Linked, Moved, Nowhere, Waiting};
    use NameVerdict::{Keep, Leave, Park, Remove};
    use Occasion::{Absent, Parked, TreeReplaced};
    use Proof::{Circumstantial, Recorded, Witnessed};
    use State::{Mirrored, Mixed, PrimaryLost, Unproven};

    const fn row(
        name: &'static str,
        state: &'static [State],
        elsewhere: &'static [Elsewhere],
        occasion: &'static [Occasion],
        proof: &'static [Proof],
        ignores_deletes: &'static [bool],
        verdict: NameVerdict,
    ) -> NameRow {
        NameRow { name, state, elsewhere, occasion, proof, ignores_deletes, verdict }
    }

    [
        //                           state           elsewhere   occasion                 proof                    ignores  verdict
        row("halted",                HALTED,         ANYWHERE,   ALWAYS,                  ANY_PROOF,               EITHER,  Leave),
        row("spare name",            RUNNING,        &[Linked],  ALWAYS,                  ANY_PROOF,               EITHER,  Remove),
        row("awaits its name",       RUNNING,        &[Moved],   &[Parked],               ANY_PROOF,               EITHER,  Leave),
        row("moved",                 RUNNING,        &[Moved],   ALWAYS,                  ANY_PROOF,               EITHER,  Park),
        row("on its way upstream",   TRUSTING,       &[Waiting], &[Parked],               ANY_PROOF,               EITHER,  Leave),
        row("unfinished upstream",   RUNNING,        &[Waiting], ALWAYS,                  ANY_PROOF,               EITHER,  Keep),
        row("hidden",                RUNNING,        &[Hidden],  ALWAYS,                  ANY_PROOF,               EITHER,  Keep),
        row("deletion ignored",      RUNNING,        &[Nowhere], &[Absent],               ANY_PROOF,               &[true], Leave),
        row("spared without a name", RUNNING,        &[Nowhere], &[TreeReplaced, Parked], ANY_PROOF,               &[true], Keep),
        row("tree replaced",         TRUSTING,       &[Nowhere], &[TreeReplaced],         &[Recorded, Witnessed],  EITHER,  Park),
        row("tree replaced in gap",  &[Mirrored],    &[Nowhere], &[TreeReplaced],         &[Circumstantial],       EITHER,  Park),
        row("deleted",               TRUSTING,       &[Nowhere], ALWAYS,                  &[Recorded, Witnessed],  EITHER,  Remove),
        row("deleted in a gap",      &[Mirrored],    &[Nowhere], ALWAYS,                  &[Circumstantial],       EITHER,  Remove),
        row("came and went",         WARY,           &[Nowhere], ALWAYS,                  &[Witnessed],            EITHER,  Remove),
        row("the secondary's own",   &[Mixed],       &[Nowhere], ALWAYS,                  ANY_PROOF,               EITHER,  Keep),
        row("lost by the primary",   &[PrimaryLost], &[Nowhere], ALWAYS,                  ANY_PROOF,               EITHER,  Keep),
        row("unrecorded",            &[Unproven],    &[Nowhere], ALWAYS,                  ANY_PROOF,               EITHER,  Keep),
        row("vanished",              &[Mirrored],    &[Nowhere], ALWAYS,                  ANY_PROOF,               EITHER,  Keep),
    ]
};

impl NameCase {
    fn row(self) -> &'static NameRow {
        let applies = |row: &&NameRow| {
            row.state.contains(&self.state)
                && row.elsewhere.contains(&self.elsewhere)
                && row.occasion.contains(&self.occasion)
                && row.proof.contains(&self.proof)
                && row.ignores_deletes.contains(&self.ignores_deletes)
        };
        NAME_ROWS.iter().find(applies).expect("the rows cover all cases")
    }

    pub fn verdict(self) -> NameVerdict {
        let row = self.row();
        tracing::trace!(row = row.name, case = ?self, "geo-replication decides on a name");
        row.verdict
    }
}

/// What the secondary's contents of a file are, compared with the primary's.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Version {
    /// The present comparison has copied them from the primary.
    Witnessed,
    /// They have not changed since both volumes were the same.
    Agreed,
    /// They may have changed since then.
    Recent,
    /// They are whole, and the primary's file is an unfinished copy that an earlier session has left there.
    Whole,
    /// They are later than the primary's, which has lost changes.
    Ahead,
    /// They were written on a secondary that does not record foreign writes, perhaps by a client.
    Unaccounted,
}

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum ContentsVerdict {
    Leave,
    /// A copy goes to `.lockstep-geo-kept` first.
    Keep,
    Overwrite,
}

struct ContentsRow {
    name: &'static str,
    state: &'static [State],
    version: &'static [Version],
    verdict: ContentsVerdict,
}

const ANY_VERSION: &[Version] = &[
    Version::Witnessed,
    Version::Agreed,
    Version::Recent,
    Version::Whole,
    Version::Ahead,
    Version::Unaccounted,
];

/// Exactly one row applies to each case.
#[rustfmt::skip]
const CONTENTS_ROWS: [ContentsRow; 9] = {
    use ContentsVerdict::{Keep, Leave, Overwrite};
    use State::{Mixed, PrimaryLost};
    use Version::{Agreed, Ahead, Recent, Unaccounted, Whole, Witnessed};

    const fn row(
        name: &'static str,
        state: &'static [State],
        version: &'static [Version],
        verdict: ContentsVerdict,
    ) -> ContentsRow {
        ContentsRow { name, state, version, verdict }
    }

    [
        //                              state                               version               verdict
        row("halted",                   HALTED,                             ANY_VERSION,          Leave),
        row("superseded",               RUNNING,                            &[Witnessed, Agreed], Overwrite),
        row("an earlier round's",       TRUSTING,                           &[Recent],            Overwrite),
        row("unsent change",            &[Mixed],                           &[Recent],            Keep),
        row("perhaps a lost change",    &[PrimaryLost],                     &[Recent],            Keep),
        row("original unfinished",      WARY,                               &[Whole],             Keep),
        row("permissions withdrawn",    TRUSTING,                           &[Whole],             Overwrite),
        row("lost by the primary",      RUNNING,                            &[Ahead],             Keep),
        row("perhaps a client's",       RUNNING,                            &[Unaccounted],       Keep),
    ]
};

fn contents_rows(state: State, version: Version) -> impl Iterator<Item = &'static ContentsRow> {
    CONTENTS_ROWS.iter().filter(move |row| row.state.contains(&state) && row.version.contains(&version))
}

pub fn contents_verdict(state: State, version: Version) -> ContentsVerdict {
    let row = contents_rows(state, version).next().expect("the rows cover all cases");
    tracing::trace!(row = row.name, ?state, ?version, "geo-replication decides on contents");
    row.verdict
}
