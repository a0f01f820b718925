//! Collects the evidence on a name that the bricks of a disperse set disagree on, for [`crate::name_decision`].
//!
//! An inode wins the vote on a name if enough bricks to decode have it. An interrupted rename can leave too few
//! under every name of an inode, which upstream then removes.

use std::sync::Arc;

use gluster_format::Gfid;
use gluster_format::iatt::Iatt;
use gluster_format::rpc::Caller;

use super::DisperseSet;
use super::answers::groups;
use super::claims::ATTRIBUTES;
use super::eager_lock::Access;
use super::fragment::DATA;
use super::health::Health;
use super::lookup::{attributes_in, lookup_request};
use super::sink_entries::is_parked;
use super::transaction::Transaction;
use crate::Errno;
use crate::brick_set::BrickSet;
use crate::inode::{DIRECTORY, kind};
use crate::locator::Dentry;
use crate::name_decision::{Candidate, Dispute, Life, NAMES_MAX, Place, Standing};

/// Each brick's entry under one name. ENOENT means that it has none, and ENODATA that it has one without a gfid.
pub type Entries = [(usize, Result<Iatt, Errno>)];

/// What the bricks have under one name.
struct Vote<'a> {
    entry: Dentry,
    /// The bricks that are up to date for the directory.
    good: BrickSet,
    entries: &'a Entries,
}

impl Vote<'_> {
    fn named(&self) -> impl Iterator<Item = (usize, &Iatt)> {
        self.entries.iter().filter_map(|(brick, entry)| Some((*brick, entry.as_ref().ok()?)))
    }

    fn holders(&self, gfid: Gfid) -> BrickSet {
        self.named().filter(|(_, it)| it.gfid == gfid).map(|(brick, _)| brick).collect()
    }

    fn winner(&self, data_bricks: usize) -> Option<&Iatt> {
        self.named().map(|(_, it)| it).find(|it| self.holders(it.gfid).len() >= data_bricks)
    }

    fn is_on_all_good(&self) -> bool {
        self.good.difference(self.named().map(|(brick, _)| brick).collect()).is_empty()
    }
}

impl DisperseSet {
    /// The evidence on a name in a locked directory.
    pub(super) async fn name_dispute(
        self: &Arc<Self>,
        directory: &Transaction,
        name: &[u8],
        entries: &Entries,
    ) -> Result<Dispute, Errno> {
        if is_parked(name) {
            return Ok(Dispute::default());
        }
        let vote = Vote { entry: (directory.gfid(), name.to_vec()), good: directory.good(), entries };
        let mut incumbent = vote.winner(self.data_bricks()).map(|it| it.gfid);
        if let Some(gfid) = incumbent
            && self.is_remnant(directory, gfid, vote.good.difference(vote.holders(gfid))).await?
        {
            incumbent = None;
        }
        let mut candidates = Vec::new();
        for (gfid, holders) in groups(vote.named().map(|(brick, it)| (brick, it.gfid))) {
            // A stale brick's entry never takes the name from the winner.
            if incumbent.is_none_or(|it| it != gfid && !holders.intersection(vote.good).is_empty()) {
                candidates.push(Box::pin(self.name_candidate(directory, &vote, incumbent, gfid)).await?);
            }
        }
        Ok(Dispute { incumbent, is_in_use: vote.is_on_all_good(), candidates })
    }

    async fn name_candidate(
        self: &Arc<Self>,
        directory: &Transaction,
        vote: &Vote<'_>,
        incumbent: Option<Gfid>,
        gfid: Gfid,
    ) -> Result<Candidate, Errno> {
        let inode = self.health(gfid).await;
        let enough = self.data_bricks();
        let mut here = self.place(vote, incumbent, gfid, &inode).await;
        let is_spread = inode.named().len() >= enough;
        let is_unknown = here.is_vouched
            && (!inode.unreachable().intersection(vote.good).is_empty()
                || !is_spread && inode.may_be_on_unreachable(enough));
        let lacking = vote.good.difference(vote.holders(gfid));
        let is_half_replaced = vote.is_on_all_good()
            && !inode.absent().intersection(lacking).is_empty()
            && inode.is_file()
            && inode.sources(DATA).len() < enough;
        let (life, is_partial) = if is_unknown {
            (Life::Alive, true)
        } else if !is_spread {
            (Life::Gone, inode.named().union(inode.unreachable()).len() >= enough)
        } else if here.is_vouched && self.is_remnant(directory, gfid, lacking).await? {
            (Life::Gone, false)
        } else {
            (if is_half_replaced { Life::Doubtful } else { Life::Alive }, false)
        };
        let (mut elsewhere, has_parked) = match life {
            Life::Gone => (Vec::new(), false),
            _ => self.other_places(vote, gfid, &inode).await,
        };
        // A stale brick's name may have been removed since. It is the last resort of an inode that no removal has
        // touched, as when the bricks have lost different parts of a series of renames.
        let is_vouched = here.is_vouched || elsewhere.iter().any(|place| place.is_vouched);
        let allows_stale = !is_vouched && !has_parked && inode.named() == self.all();
        for place in elsewhere.iter_mut().chain([&mut here]) {
            let is_doubted = place.standing == Standing::Untraced && is_vouched
                || place.standing == Standing::Free && !place.is_vouched && !allows_stale;
            if is_doubted {
                place.standing = Standing::Void;
            }
        }
        Ok(Candidate { gfid, is_directory: inode.kind() == DIRECTORY, life, is_partial, here, elsewhere })
    }

    async fn place(&self, vote: &Vote<'_>, winner: Option<Gfid>, gfid: Gfid, inode: &Health) -> Place {
        let own = || vote.named().filter(|(_, it)| it.gfid == gfid);
        let changed = own().map(|(_, it)| (it.ctime, it.ctime_nsec)).max().unwrap_or_default();
        let vouching = vote.holders(gfid).intersection(vote.good);
        let standing = match vote.named().map(|(_, it)| it).find(|it| Some(it.gfid) == winner) {
            None => Standing::Free,
            Some(winner) if winner.gfid == gfid => Standing::Held,
            // A target that has been written since the rename must stay.
            Some(target)
                if kind(target.mode) != DIRECTORY
                    && (target.mtime, target.mtime_nsec) <= changed
                    && inode.named() == self.all()
                    && !vouching.difference(self.health(target.gfid).await.named()).is_empty() =>
            {
                Standing::Contested
            }
            Some(_) => Standing::Void,
        };
        // Only a stale brick can lack a name that enough bricks have, and it is not asked.
        Place {
            entry: vote.entry.clone(),
            standing,
            is_vouched: !vouching.is_empty(),
            is_settled: true,
            changed,
        }
    }

    /// The inode's names other than the `disputed` one, up to the first that it holds, and whether a brick has parked it.
    async fn other_places(&self, disputed: &Vote<'_>, gfid: Gfid, inode: &Health) -> (Vec<Place>, bool) {
        let mut places = Vec::<Place>::new();
        let mut has_parked = false;
        for brick in inode.named().iter() {
            loop {
                let is_known =
                    |it: &Dentry| *it == disputed.entry || places.iter().any(|place| place.entry == *it);
                let found = self.brick(brick).locate(gfid, |it| is_known(it) || is_parked(&it.1)).await;
                let (Some(entry), ..NAMES_MAX) = (found, places.len()) else {
                    places.push(Place::untraced());
                    break;
                };
                has_parked |= is_parked(&entry.1);
                if is_known(&entry) || is_parked(&entry.1) {
                    break;
                }
                places.push(self.other_place(disputed, entry, gfid, inode).await);
                if places.iter().any(|place| place.standing == Standing::Held) {
                    return (places, has_parked);
                }
            }
        }
        (places, has_parked)
    }

    async fn other_place(&self, disputed: &Vote<'_>, entry: Dentry, gfid: Gfid, inode: &Health) -> Place {
        let (good, is_removed) = if entry.0 == disputed.entry.0 {
            (disputed.good, false)
        } else {
            let directory = self.health(entry.0).await;
            (directory.good(), directory.absent().len() >= self.data_bricks())
        };
        let answers = self.ask_all(&Caller::default(), entry.0, &lookup_request(entry.0, &entry.1)).await;
        let entries: Vec<_> = answers.iter().map(|(brick, it)| (brick, it.and_then(attributes_in))).collect();
        let vote = Vote { entry, good, entries: &entries };
        let winner = vote.winner(self.data_bricks()).map(|it| it.gfid);
        let place = self.place(&vote, winner, gfid, inode).await;
        match is_removed || vote.holders(gfid).is_empty() {
            true => Place { standing: Standing::Void, is_vouched: false, ..place },
            false => place,
        }
    }

    /// Whether an interrupted change of the directory has removed a file from the good bricks `lacking` its name,
    /// and with them the fragments that it takes to read it.
    async fn is_remnant(
        self: &Arc<Self>,
        directory: &Transaction,
        gfid: Gfid,
        lacking: BrickSet,
    ) -> Result<bool, Errno> {
        let is_cut_short = |file: &Health| {
            // An unlinked fragment lasts only as long as it is open.
            let unlinked = file.present().difference(file.named());
            file.is_file()
                && file.sources(DATA).difference(unlinked).len() < self.data_bricks()
                && !file.absent().union(unlinked).intersection(lacking).is_empty()
        };
        if lacking.is_empty() || !directory.found().is_dirty(DATA) || !is_cut_short(&self.health(gfid).await)
        {
            return Ok(false);
        }
        // Without the lock, a writer's versions may only seem to differ.
        let file = self.join(gfid, ATTRIBUTES, Access::Read).await?;
        match is_cut_short(file.found()) {
            true if !file.found().unreachable().is_empty() => Err(Errno::NOTCONN),
            is_remnant => Ok(is_remnant),
        }
    }
}
