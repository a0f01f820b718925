//! The vote of a replica set on one name. A name that no source has is removed, and one that any source has is
//! created on the other bricks. Nothing in this module calls a brick.

use gluster_format::Gfid;

use super::BrickCopy;
use crate::Errno;
use crate::brick_set::BrickSet;
use crate::inode::FILE;
use crate::locator::Dentry;
use crate::quorum::Quorum;
use crate::replicate::TransactionType;
use crate::shard_names::SHARD_DIRECTORY;

/// The copy in a lookup result, unless the brick crashed before it gave the name a gfid.
pub(super) fn with_gfid(reply: &Result<BrickCopy, Errno>) -> Option<&BrickCopy> {
    reply.as_ref().ok().filter(|seen| seen.attributes.gfid != Gfid::default())
}

/// The bricks on which the looked-up name refers to the inode `gfid`.
pub(super) fn holders(lookups: &[Result<BrickCopy, Errno>], gfid: Gfid) -> BrickSet {
    (0..lookups.len()).filter(|at| lookups[*at].as_ref().is_ok_and(|it| it.attributes.gfid == gfid)).collect()
}

/// The bricks of a replica set, and what a group of them can have done.
#[derive(Clone, Copy, Debug)]
pub(super) struct Voters {
    pub all: BrickSet,
    pub data_bricks: BrickSet,
    pub absent: BrickSet,
    pub quorum: Quorum,
}

impl Voters {
    pub fn has_quorum(self, bricks: BrickSet) -> bool {
        self.quorum.is_met(bricks.len(), self.all.len(), bricks.contains(0))
    }

    pub fn intersects_every_quorum(self, bricks: BrickSet) -> bool {
        self.quorum.is_blocked_by(bricks.len(), self.all.len(), bricks.contains(0))
    }

    pub fn is_majority(self, bricks: BrickSet) -> bool {
        self.intersects_every_quorum(bricks) && 2 * bricks.len() > self.all.len()
    }
}

/// A brick, and the inode that it has under a name.
pub(super) type Claim<'a> = (usize, &'a BrickCopy);

/// What each brick has under one name.
#[derive(Clone, Debug)]
pub(super) struct Vote {
    pub voters: Voters,
    pub entry: Dentry,
    /// The copies of the directory.
    pub parent: Vec<BrickCopy>,
    /// The heal sources of the directory. Empty if they cannot be determined.
    pub sources: BrickSet,
    pub lookups: Vec<Result<BrickCopy, Errno>>,
    /// The bricks with a tombstone for the name. They are read only if an inode depends on the name.
    pub tombstones: BrickSet,
}

impl Vote {
    pub fn holders(&self, copy: &BrickCopy) -> BrickSet {
        holders(&self.lookups, copy.attributes.gfid)
    }

    pub fn entries(&self) -> impl Iterator<Item = Claim<'_>> {
        self.lookups.iter().enumerate().filter_map(|(brick, reply)| Some((brick, with_gfid(reply)?)))
    }

    /// The inodes that have a claim to the name, the strongest first. Fails with ENOTCONN if an absent brick may
    /// complete a majority for an inode that no source has.
    pub fn claims(&self) -> Result<Vec<Claim<'_>>, Errno> {
        match self.entries().find(|(_, copy)| self.prevails(copy)) {
            Some(claim) => Ok(vec![claim]),
            None => self.claims_of_sources(),
        }
    }

    /// The inodes among which an administrator chooses. They include a sink's, which may have changes that no source has.
    pub fn choices(&self) -> Result<Vec<Claim<'_>>, Errno> {
        let mut choices = self.claims_of_sources()?;
        choices.extend(self.entries().filter(|(brick, _)| !self.sources.contains(*brick)));
        Ok(choices)
    }

    pub fn claims_of_sources(&self) -> Result<Vec<Claim<'_>>, Errno> {
        let may_have_majority = |(_, copy): Claim<'_>| {
            self.is_ahead(copy) && self.voters.is_majority(self.holders(copy).union(self.voters.absent))
        };
        if self.entries().any(may_have_majority) {
            return Err(Errno::NOTCONN);
        }
        let is_valid = |(brick, copy): &Claim<'_>| self.sources.contains(*brick) && !self.lacks_data(copy);
        let mut claims: Vec<_> = self.entries().filter(is_valid).collect();
        // Among unacknowledged names the first prevails. An application has used a file that has contents.
        claims.sort_by_key(|(brick, copy)| (!self.was_used_alone(*brick, copy), copy.attributes.size == 0));
        Ok(claims)
    }

    /// Whether no removal of the name can have been acknowledged. A source that lacks it has then lost it in a power
    /// failure or an interrupted transaction.
    fn prevails(&self, copy: &BrickCopy) -> bool {
        let holders = self.holders(copy);
        self.voters.is_majority(holders)
            || self.voters.intersects_every_quorum(holders) && (self.is_ahead(copy) || self.is_in_use(copy))
    }

    /// Whether an inode that no source has was changed while all of them were down. They may have lost its name in
    /// a crash.
    fn is_ahead(&self, copy: &BrickCopy) -> bool {
        let has_missed_change = |source| {
            copy.blames(source, TransactionType::Data) || copy.blames(source, TransactionType::Entry)
        };
        !self.sources.is_empty()
            && self.holders(copy).intersection(self.sources).is_empty()
            && self.sources.iter().all(has_missed_change)
    }

    /// Under `auto` quorum the first of two bricks serves clients alone, so they may be using an inode that
    /// the source has lost, before it blames the source. If a healer made the sink's directory, which then
    /// blames itself, its names are not left over from an earlier quorum setting either.
    fn is_in_use(&self, copy: &BrickCopy) -> bool {
        let holders = self.holders(copy);
        self.voters.has_quorum(holders)
            && (copy.kind() != FILE || holders.iter().all(|brick| !copy.blames(brick, TransactionType::Data)))
            && self.entries().all(|(brick, _)| !self.sources.contains(brick))
            && holders.iter().all(|brick| self.parent[brick].blames(brick, TransactionType::Entry))
    }

    /// A name that only the arbiter has would bring back a file without its data. So would the directory of the
    /// shards, which would make files unreadable that are otherwise intact.
    fn lacks_data(&self, copy: &BrickCopy) -> bool {
        let Voters { data_bricks, absent, .. } = self.voters;
        absent.is_empty()
            && !self.sources.intersection(data_bricks).is_empty()
            && (copy.kind() == FILE || copy.attributes.gfid == SHARD_DIRECTORY.gfid)
            && self.holders(copy).intersection(data_bricks).is_empty()
    }

    /// A brick that has quorum by itself may have acknowledged an fsync, before the other lost the name in a power
    /// cut. It has also served alone if only it has had the pre-op of an interrupted change.
    fn was_used_alone(&self, brick: usize, copy: &BrickCopy) -> bool {
        let all = || self.voters.all.iter();
        let unblamed = all().filter(|other| !copy.blames(*other, TransactionType::Data));
        let dirty = all().filter(|other| self.parent[*other].dirty[TransactionType::Entry as usize] != 0);
        self.voters.has_quorum(BrickSet::one(brick)) && (unblamed.eq([brick]) || dirty.eq([brick]))
    }

    /// Whether a source has an entry without a gfid, whose type differs from that on another source. With overlapping
    /// quorums such an entry was never acknowledged, and counts as the remains of an interrupted creation.
    pub fn has_foreign_type(&self) -> bool {
        let entries = || self.sources.iter().filter_map(|source| self.lookups[source].as_ref().ok());
        let mut foreign = entries().filter(|entry| entry.attributes.gfid == Gfid::default());
        !self.voters.intersects_every_quorum(self.voters.all)
            && foreign.any(|entry| entries().any(|other| other.kind() != entry.kind()))
    }
}
