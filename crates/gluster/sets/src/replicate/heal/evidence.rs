//! Turns what the bricks of a replica set have of an inode into the terms of [`crate::name_decision`]. Nothing in this
//! module calls a brick.

#[cfg(test)]
mod tests;

use gluster_format::Gfid;

use super::BrickCopy;
use super::tombstones::is_recorded_in_xattr;
use super::vote::{Claim, Vote, holders};
use crate::Errno;
use crate::brick_set::BrickSet;
use crate::inode::{DIRECTORY, FILE};
use crate::name_decision::{Candidate, Dispute, Life, Place, Standing};
use crate::replicate::TransactionType;

/// An inode that some brick has under a disputed name.
#[derive(Clone, Debug)]
pub(super) struct InodeEvidence {
    pub gfid: Gfid,
    pub kind: u32,
    pub copies: Vec<Result<BrickCopy, Errno>>,
    /// The bricks that have it in their anonymous inode directory.
    pub parked: BrickSet,
    /// The votes on its other names.
    pub names: Vec<Vote>,
    /// Some brick has a name for it that could not be found.
    pub is_untraced: bool,
}

impl Vote {
    fn without_directory(&self) -> BrickSet {
        self.voters.all.iter().filter(|brick| matches!(self.lookups[*brick], Err(Errno::STALE))).collect()
    }

    fn changed(&self, gfid: Gfid) -> (i64, u32) {
        let copies = self.entries().map(|(_, copy)| &copy.attributes).filter(|it| it.gfid == gfid);
        copies.map(|it| (it.ctime, it.ctime_nsec)).max().unwrap_or_default()
    }

    fn is_in_removed_directory(&self) -> bool {
        let without = self.without_directory();
        self.voters.has_quorum(without) && 2 * without.len() > self.voters.all.len()
    }

    /// Whether a holder of `inode` has renamed it over `rival`, which has not been used without that brick since.
    /// Or else the rival is from before a power cut, on a brick that has missed writes to the inode.
    fn may_replace(&self, inode: &BrickCopy, rival: &BrickCopy) -> bool {
        let rivals = self.holders(rival);
        // A rename sets the ctime.
        let has_renamed = |holder| {
            self.sources.contains(holder)
                && rival.pending(holder) == [0; 3]
                && self.changed(inode.attributes.gfid) > self.changed(rival.attributes.gfid)
        };
        let is_outdated = !self.voters.intersects_every_quorum(rivals)
            && rivals.iter().all(|brick| inode.blames(brick, TransactionType::Data));
        self.voters.intersects_every_quorum(self.voters.all)
            && (is_outdated || self.holders(inode).iter().any(has_renamed))
    }
}

impl InodeEvidence {
    /// The bricks on which the inode has a link. An interrupted unlink leaves only a gfid handle.
    pub fn linked(&self) -> BrickSet {
        let is_linked = |copy: &BrickCopy| self.kind == DIRECTORY || copy.attributes.nlink > 0;
        (0..self.copies.len()).filter(|brick| self.copies[*brick].as_ref().is_ok_and(is_linked)).collect()
    }

    /// The inode's right to a name, regardless of its other names.
    pub fn own_standing(&self, vote: &Vote) -> Standing {
        let Some((_, own)) = vote.entries().find(|(_, copy)| copy.attributes.gfid == self.gfid) else {
            return Standing::Untraced;
        };
        // A source has seen every acknowledged removal, so its entry is newer than the tombstone.
        let is_removed = vote.holders(own).intersection(vote.sources).is_empty()
            && (is_recorded_in_xattr(&self.copies, &vote.entry)
                || !vote.tombstones.is_empty()
                    && vote.voters.has_quorum(vote.tombstones.union(vote.voters.absent)));
        match vote.claims().unwrap_or_default().first() {
            _ if vote.is_in_removed_directory() => Standing::Void,
            Some((_, winner)) if winner.attributes.gfid == self.gfid => Standing::Held,
            _ if !vote.without_directory().is_empty() => Standing::Untraced,
            _ if is_removed => Standing::Void,
            None => Standing::Free,
            Some((_, rival)) if vote.may_replace(own, rival) => Standing::Contested,
            Some(_) => Standing::Void,
        }
    }

    /// Whether this is a directory that has its only name elsewhere, on bricks that every quorum includes. No
    /// acknowledged rename can have moved it away from there.
    pub fn is_anchored_elsewhere(&self, vote: &Vote, disputed: &Vote) -> bool {
        let is_anchor = |other: &Vote| {
            other.entry != vote.entry
                && other.voters.intersects_every_quorum(holders(&other.lookups, self.gfid))
                && self.own_standing(other) >= Standing::Free
        };
        self.kind == DIRECTORY && self.names.iter().chain([disputed]).any(is_anchor)
    }

    fn place(&self, vote: &Vote, disputed: &Vote) -> Place {
        let holders = holders(&vote.lookups, self.gfid);

        Place {
            entry: vote.entry.clone(),
            standing: match self.is_anchored_elsewhere(vote, disputed) {
                true => Standing::Void,
                false => self.own_standing(vote),
            },
            is_vouched: !holders.intersection(vote.sources).is_empty(),
            is_settled: vote.voters.absent.is_empty() && vote.sources.difference(holders).is_empty(),
            changed: vote.changed(self.gfid),
        }
    }

    fn is_blamed(&self, brick: usize, counter: TransactionType) -> bool {
        self.copies.iter().flatten().any(|copy| copy.blames(brick, counter))
    }

    /// Whether a brick lacks the inode although it is a source for all of its names, and so has seen its removal.
    /// A parked copy has lost a name, of which that is unknown.
    fn has_witness_of_removal(&self, disputed: &Vote) -> bool {
        let votes = self.names.iter().chain([disputed]).filter(|vote| !vote.is_in_removed_directory());
        let witnesses = votes.fold(disputed.voters.all, |all, vote| all.intersection(vote.sources));
        // Blame for data alone comes from a writer, whose file a power cut may have taken from the brick.
        let has_lost_it = |brick| {
            self.is_blamed(brick, TransactionType::Data) && !self.is_blamed(brick, TransactionType::Metadata)
        };
        self.parked.is_empty() && !witnesses.difference(self.linked()).iter().all(has_lost_it)
    }

    fn life(&self, disputed: &Vote) -> Life {
        let linked = self.linked();
        let data_bricks = disputed.voters.data_bricks;
        let has_data = self.kind != FILE
            || data_bricks.difference(linked).is_empty()
            || data_bricks.intersection(linked).iter().any(|it| !self.is_blamed(it, TransactionType::Data));
        if linked.difference(holders(&disputed.lookups, self.gfid)).is_empty() {
            Life::Gone
        } else if has_data && !self.has_witness_of_removal(disputed) {
            Life::Alive
        } else {
            Life::Doubtful
        }
    }

    pub fn candidate(&self, disputed: &Vote) -> Candidate {
        let elsewhere = self.names.iter().map(|vote| self.place(vote, disputed));
        Candidate {
            gfid: self.gfid,
            is_directory: self.kind == DIRECTORY,
            life: self.life(disputed),
            is_partial: !disputed.voters.absent.is_empty(),
            here: self.place(disputed, disputed),
            elsewhere: elsewhere.chain(self.is_untraced.then(Place::untraced)).collect(),
        }
    }
}

/// All that decides a name.
#[derive(Clone, Debug)]
pub(super) struct Evidence {
    pub vote: Vote,
    pub inodes: Vec<InodeEvidence>,
}

impl Evidence {
    /// The claims to the name, without those of directories that belong elsewhere.
    pub fn claims(&self) -> Result<Vec<Claim<'_>>, Errno> {
        let is_misplaced = |gfid: Gfid| {
            self.inodes.iter().any(|it| it.gfid == gfid && it.is_anchored_elsewhere(&self.vote, &self.vote))
        };
        let mut claims = self.vote.claims()?;
        claims.retain(|(_, copy)| !is_misplaced(copy.attributes.gfid));
        Ok(claims)
    }

    pub fn dispute(&self, incumbent: Option<Gfid>) -> Dispute {
        let losers = self.inodes.iter().filter(|inode| Some(inode.gfid) != incumbent);
        let candidates = losers.map(|inode| inode.candidate(&self.vote)).collect();
        // A brick gets back the directory that an undone rename had replaced, so no stand-in is needed.
        Dispute { incumbent, is_in_use: false, candidates }
    }
}
