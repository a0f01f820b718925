//! Decides which inode keeps a name on which the bricks disagree, for replica sets and disperse sets alike.
//!
//! Each kind of set has a vote on a single name. That is not enough after an interrupted rename, when an inode can
//! lose the vote on every name that it has. So each inode that loses a vote is a [`Candidate`], for which one of
//! the [`ROWS`] gives a verdict. Nothing in this module calls a brick.
//!
//! *Promises:*
//! - An inode that is [alive](Life::Alive) is never discarded. It gets a name if one is available, and is parked
//!   otherwise.
//! - A [void](Standing::Void) name never returns. Neither does an inode that is gone, such as a truncated shard.
//! - The heals of two names of one inode prefer the same one, so neither yields to the other in vain.

use gluster_format::Gfid;

use crate::Errno;
use crate::locator::Dentry;

/// The most other names of one inode that a healer examines.
pub const NAMES_MAX: usize = 8;

/// What right an inode has to a name under which some brick has it, from the weakest to the strongest.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub enum Standing {
    /// The name has since been removed, or given to another inode.
    Void,
    /// Another inode wins the vote, but an up-to-date brick has renamed this one over it.
    Contested,
    /// No inode wins the vote.
    Free,
    /// The name, or the vote on it, cannot be read.
    Untraced,
    /// The inode wins the vote.
    Held,
}

/// What the copies of an inode say about its removal.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub enum Life {
    /// It is left on too few bricks to have survived.
    Gone,
    /// Several bricks have it, but it has lost its good data, or a brick that should have it does not.
    Doubtful,
    Alive,
}

/// One of an inode's names.
#[derive(Clone, Debug)]
pub struct Place {
    pub entry: Dentry,
    pub standing: Standing,
    /// A brick that is up to date for the directory has the inode under this name.
    pub is_vouched: bool,
    /// The vote cannot change, whichever bricks fail next.
    pub is_settled: bool,
    /// The inode's latest ctime on the bricks with this name. A rename sets it.
    pub changed: (i64, u32),
}

impl Place {
    pub fn untraced() -> Self {
        let entry = Dentry::default();
        let standing = Standing::Untraced;
        Self { entry, standing, is_vouched: false, is_settled: true, changed: (0, 0) }
    }

    /// A total order, which does not depend on the name that is being healed.
    fn rank(&self) -> (Standing, bool, (i64, u32), &Dentry) {
        (self.standing, self.is_vouched, self.changed, &self.entry)
    }
}

/// An inode that some brick has under the disputed name, and that has lost the vote on it.
#[derive(Clone, Debug)]
pub struct Candidate {
    pub gfid: Gfid,
    pub is_directory: bool,
    pub life: Life,
    /// An unreachable brick may know better.
    pub is_partial: bool,
    pub here: Place,
    pub elsewhere: Vec<Place>,
}

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
enum Verdict {
    /// The inode gets the disputed name.
    Keep,
    /// It loses the name in favour of its best other one.
    Yield,
    /// It keeps the name or yields, whichever name has the higher [rank](Place::rank).
    Better,
    /// It loses the name, but its copy is kept under a hidden one.
    Park,
    /// It loses the name, and with its last name its copy.
    Discard,
    /// Nothing changes until the unreachable brick returns.
    Wait,
}

/// One case of the decision. It applies if each column contains the candidate's value.
struct Row {
    name: &'static str,
    life: &'static [Life],
    is_partial: &'static [bool],
    here: &'static [Standing],
    /// The standing of the best other name, or `Void` if there is none.
    elsewhere: &'static [Standing],
    verdict: Verdict,
}

/// Exactly one row applies to each candidate.
#[rustfmt::skip]
const ROWS: [Row; 16] = {
    use Life::{Alive, Doubtful, Gone};
    use Standing::{Contested, Free, Held, Untraced, Void};
    use Verdict::{Better, Discard, Keep, Park, Wait, Yield};

    const ANY_LIFE: &[Life] = &[Gone, Doubtful, Alive];
    const SPREAD: &[Life] = &[Doubtful, Alive];
    const EITHER: &[bool] = &[false, true];
    const LOST: &[Standing] = &[Void, Contested, Free];
    const OPEN: &[Standing] = &[Contested, Free];

    const fn row(
        name: &'static str,
        life: &'static [Life],
        is_partial: &'static [bool],
        here: &'static [Standing],
        elsewhere: &'static [Standing],
        verdict: Verdict,
    ) -> Row {
        Row { name, life, is_partial, here, elsewhere, verdict }
    }

    [
        //                             life         partial   here                elsewhere           verdict
        row("moved",                   ANY_LIFE,    EITHER,   LOST,               &[Held],            Yield),
        row("untraced",                ANY_LIFE,    EITHER,   LOST,               &[Untraced],        Park),
        row("removed",                 &[Gone],     &[false], LOST,               LOST,               Discard),
        row("perhaps removed",         &[Gone],     &[true],  LOST,               LOST,               Park),
        row("superseded",              SPREAD,      &[true],  &[Void],            LOST,               Park),
        row("undecided",               SPREAD,      &[true],  OPEN,               LOST,               Wait),
        row("removed in steps",        &[Doubtful], &[false], &[Void],            &[Void],            Discard),
        row("doubtful here",           &[Doubtful], &[false], OPEN,               LOST,               Park),
        row("doubtful elsewhere",      &[Doubtful], &[false], &[Void],            OPEN,               Park),
        row("last name",               &[Alive],    &[false], &[Free],            &[Void, Contested], Keep),
        row("last name elsewhere",     &[Alive],    &[false], &[Void, Contested], &[Free],            Yield),
        row("torn rename",             &[Alive],    &[false], &[Free],            &[Free],            Better),
        row("irreversible",            &[Alive],    &[false], &[Contested],       &[Void],            Keep),
        row("irreversible elsewhere",  &[Alive],    &[false], &[Void],            &[Contested],       Yield),
        row("irreversible twice",      &[Alive],    &[false], &[Contested],       &[Contested],       Better),
        row("nameless",                &[Alive],    &[false], &[Void],            &[Void],            Park),
    ]
};

impl Candidate {
    fn best_elsewhere(&self) -> Option<&Place> {
        self.elsewhere
            .iter()
            .max_by_key(|place| place.rank())
            .filter(|place| place.standing != Standing::Void)
    }

    fn rows(&self) -> impl Iterator<Item = &'static Row> {
        let elsewhere = self.best_elsewhere().map_or(Standing::Void, |place| place.standing);
        ROWS.iter().filter(move |row| {
            row.life.contains(&self.life)
                && row.is_partial.contains(&self.is_partial)
                && row.here.contains(&self.here.standing)
                && row.elsewhere.contains(&elsewhere)
        })
    }

    fn verdict(&self, may_defer: bool) -> Verdict {
        // No row covers a name that is held or untraced, because neither has lost a vote.
        let Some(row) = self.rows().next() else { return Verdict::Park };
        let gfid = uuid::Uuid::from_bytes(self.gfid);
        let name = self.here.entry.1.escape_ascii();
        tracing::debug!(%gfid, %name, case = row.name, "an inode has lost the vote on a name");
        let is_outranked = self.best_elsewhere().is_some_and(|other| other.rank() > self.here.rank());
        match row.verdict {
            Verdict::Better if is_outranked && may_defer => Verdict::Yield,
            Verdict::Better => Verdict::Keep,
            verdict => verdict,
        }
    }

    /// The name that the inode must have on all bricks before it loses the disputed one.
    fn prerequisite(&self) -> Option<&Dentry> {
        // A brick that is up to date for a name and has lost it could later be taken as proof of a removal.
        let is_needed =
            |place: &&Place| place.standing != Standing::Held || !place.is_settled || self.here.is_vouched;
        self.best_elsewhere().filter(is_needed).map(|place| &place.entry)
    }
}

/// The evidence on one name.
#[derive(Clone, Debug, Default)]
pub struct Dispute {
    /// The inode that has won the vote.
    pub incumbent: Option<Gfid>,
    /// Each up-to-date brick has some inode under the name, so no operation has left it unused.
    pub is_in_use: bool,
    pub candidates: Vec<Candidate>,
}

/// What a healer does about a name. The inodes that lose it and are not `discarded` are parked.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct Plan {
    /// The names to heal first. The disputed one is then decided again.
    pub first: Vec<Dentry>,
    pub winner: Option<Gfid>,
    pub discarded: Vec<Gfid>,
}

impl Dispute {
    /// Unless the healer `may_defer` the name, the plan has no other names to heal first.
    ///
    /// # Errors
    /// ENOTCONN if only an unreachable brick can tell.
    pub fn decide(&self, may_defer: bool) -> Result<Plan, Errno> {
        let ruled: Vec<_> = self.candidates.iter().map(|it| (it, it.verdict(may_defer))).collect();
        let with = |wanted: Verdict| ruled.iter().filter(move |(_, it)| *it == wanted).map(|(it, _)| *it);
        let neediest = with(Verdict::Keep).max_by_key(|it| (it.best_elsewhere().is_none(), it.here.rank()));
        let winner = neediest.map(|it| it.gfid).or(self.incumbent).or_else(|| self.stand_in(&ruled));
        let may_be_unreachable =
            winner.is_none() && self.is_in_use && self.candidates.iter().any(|it| it.is_partial);
        if may_be_unreachable || with(Verdict::Wait).next().is_some() {
            return Err(Errno::NOTCONN);
        }
        let has_lost = |it: &&Candidate| Some(it.gfid) != winner;
        let yielding = with(Verdict::Yield).chain(with(Verdict::Keep)).filter(has_lost);
        let prerequisites = yielding.filter_map(Candidate::prerequisite).cloned();
        Ok(Plan {
            first: if may_defer { prerequisites.collect() } else { Vec::new() },
            winner,
            discarded: with(Verdict::Discard).filter(has_lost).map(|it| it.gfid).collect(),
        })
    }

    /// The inode for a name that is in use although none needs it, after an interrupted rename over it. An empty
    /// target directory can be made again from one copy. A target file cannot, and the renamed one takes its place.
    fn stand_in(&self, ruled: &[(&Candidate, Verdict)]) -> Option<Gfid> {
        let eligible = ruled.iter().filter(|(it, _)| {
            self.is_in_use
                && it.here.is_vouched
                && (it.life != Life::Gone || it.is_directory && !it.is_partial)
        });
        let best =
            eligible.max_by_key(|(it, verdict)| (it.is_directory && *verdict != Verdict::Yield, it.life));
        best.map(|(it, _)| it.gfid)
    }
}

#[cfg(test)]
mod tests {
    use super::Standing::{Contested, Free, Held, Untraced, Void};
    use super::*;

    fn place(name: u8, standing: Standing, is_vouched: bool, changed: i64) -> Place {
        Place {
            entry: ([name; 16], vec![name]),
            standing,
            is_vouched,
            is_settled: false,
            changed: (changed, 0),
        }
    }

    /// Every input of the table, with each way in which the two names can rank.
    fn candidates() -> impl Iterator<Item = Candidate> {
        let lives = [Life::Gone, Life::Doubtful, Life::Alive];
        let columns = lives.into_iter().flat_map(|life| [false, true].map(|is_partial| (life, is_partial)));
        columns.flat_map(|(life, is_partial)| {
            let places = |name: u8, standings: &'static [Standing]| {
                standings.iter().flat_map(move |it| (0..4).map(move |n| place(name, *it, n % 2 == 1, n / 2)))
            };
            places(1, &[Void, Contested, Free]).flat_map(move |here| {
                places(2, &[Void, Contested, Free, Untraced, Held]).map(move |other| {
                    let here = here.clone();
                    let elsewhere = vec![other];
                    Candidate { gfid: [9; 16], is_directory: false, life, is_partial, here, elsewhere }
                })
            })
        })
    }

    #[test]
    fn exactly_one_row_applies_and_each_row_is_used() {
        assert!(candidates().all(|candidate| candidate.rows().count() == 1));
        assert!(ROWS.iter().all(|row| candidates().any(|it| it.rows().any(|used| used.name == row.name))));
    }

    #[test]
    fn nothing_that_may_be_alive_is_discarded_and_nothing_removed_returns() {
        for (candidate, may_defer) in candidates().flat_map(|it| [(it.clone(), false), (it, true)]) {
            match candidate.verdict(may_defer) {
                Verdict::Discard => assert!(candidate.life != Life::Alive && !candidate.is_partial),
                Verdict::Keep => assert!(candidate.life == Life::Alive && candidate.here.standing != Void),
                _ => {}
            }
        }
    }

    #[test]
    fn a_live_inode_keeps_exactly_one_of_two_available_names() {
        let is_open = |it: &Candidate| {
            let standings = [it.here.standing, it.elsewhere[0].standing];
            it.life == Life::Alive && !it.is_partial && standings != [Void; 2] && standings[1] <= Free
        };
        for candidate in candidates().filter(is_open) {
            let here = candidate.elsewhere[0].clone();
            let elsewhere = vec![candidate.here.clone()];
            let verdicts =
                [candidate.verdict(true), Candidate { here, elsewhere, ..candidate }.verdict(true)];
            assert!(verdicts.contains(&Verdict::Keep) && verdicts.contains(&Verdict::Yield), "{verdicts:?}");
        }
    }

    #[test]
    fn a_name_in_use_goes_to_the_target_of_a_rename_if_that_can_be_restored() {
        for (is_directory, winner) in [(true, [7; 16]), (false, [8; 16])] {
            let here = place(1, Free, true, 0);
            let elsewhere = vec![place(2, Held, true, 0)];
            let renamed = Candidate {
                gfid: [8; 16],
                is_directory,
                life: Life::Alive,
                is_partial: false,
                here,
                elsewhere,
            };
            let target =
                Candidate { gfid: [7; 16], life: Life::Gone, elsewhere: Vec::new(), ..renamed.clone() };
            let dispute = Dispute { incumbent: None, is_in_use: true, candidates: vec![renamed, target] };
            assert_eq!(dispute.decide(false).map(|plan| plan.winner), Ok(Some(winner)));
        }
    }
}
