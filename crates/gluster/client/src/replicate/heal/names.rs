//! Name heal. A name that no source has is removed, and one that any source has is created on the other bricks.

use futures_util::future::join;
use gluster_format::{Gfid, ROOT};

use super::moved::Entry;
use super::{Job, RESCUED, Resolution, Seen, Unresolved};
use crate::Errno;
use crate::inode::{DIRECTORY, FILE};
use crate::members::Members;
use crate::replicate::{Counter, Lock, Place, Replicate};

/// What a brick has under a name, unless it has died before it gave that a gfid.
fn identified(reply: &Result<Seen, Errno>) -> Option<&Seen> {
    reply.as_ref().ok().filter(|seen| seen.attributes.gfid != Gfid::default())
}

/// The bricks on which a name leads to this inode.
pub(super) fn holders(there: &[Result<Seen, Errno>], inode: &Seen) -> Members {
    (0..there.len())
        .filter(|place| {
            there[*place].as_ref().is_ok_and(|seen| seen.attributes.gfid == inode.attributes.gfid)
        })
        .collect()
}

impl Replicate {
    /// Makes the bricks agree on a name.
    ///
    /// # Errors
    /// IO in a gfid or type split brain; NOTCONN; AGAIN if another name has to be healed first.
    pub(in crate::replicate) async fn heal_name(&self, directory: Gfid, name: &[u8]) -> Result<(), Errno> {
        self.heal_name_by(&self.job(directory)?, name, None).await.map_err(Unresolved::errno)
    }

    /// Heals names that the caller has locked on these `members`, as far as it can.
    pub(in crate::replicate) async fn heal_held_names(&self, members: Members, names: &[(Gfid, &[u8])]) {
        for (directory, name) in names {
            if let Some(job) = self.job(*directory).ok().filter(|job| job.members == members) {
                // If that fails, the directory's changelog decides.
                let _ = self.heal_name_locked(&job, name, None).await;
            }
        }
    }

    pub(super) fn name_lock<'a>(&'a self, job: &Job, name: &'a [u8]) -> Lock<'a> {
        Lock::Name { domain: &self.name, directory: job.gfid, name }
    }

    /// The same, with a `resolution` for the case of a split brain.
    pub(super) async fn heal_name_by(
        &self,
        job: &Job,
        name: &[u8],
        resolution: Option<Resolution<'_>>,
    ) -> Result<(), Unresolved> {
        let heal = async { Ok(self.heal_name_locked(job, name, resolution).await) };
        self.under(job, self.name_lock(job, name), heal).await?
    }

    pub(super) async fn heal_name_locked(
        &self,
        job: &Job,
        name: &[u8],
        resolution: Option<Resolution<'_>>,
    ) -> Result<(), Unresolved> {
        let directory = job.gfid;
        if directory == ROOT && name.starts_with(RESCUED.as_bytes()) {
            return Ok(());
        }
        let (parent, there) = join(self.inspect(job), self.look(Place::Name(directory, name))).await;
        let parent = parent?;
        let error =
            |place: usize| there[place].as_ref().err().copied().filter(|errno| *errno != Errno::NOENT);
        if let Some(errno) = job.members.iter().find_map(error) {
            return Err(errno.into());
        }
        let found = |place: usize| identified(&there[place]);
        let mut copies = self.claims(job, &parent, &there, resolution.is_some())?;
        if self.return_strays(job, name, &there, &mut copies).await?
            || self.save_last_names(job, &parent, name, &there, &mut copies).await?
        {
            return Box::pin(self.heal_name_locked(job, name, resolution)).await;
        }
        let source = match self.name_source(job, &parent, &copies, resolution) {
            Ok(source) => source,
            Err(why) => {
                self.report_split_brain(directory, name).await;
                return Err(why);
            }
        };
        let wanted = source.and_then(found);
        let have = wanted.map_or(Members::NONE, |wanted| holders(&there, wanted));
        for sink in job.members.minus(have).iter() {
            // It may have been put on the brick by hand: a client's lookup gives it a gfid. A healer's copy blames itself.
            let old = there[sink].as_ref().ok();
            let is_foreign =
                found(sink).is_none() && old.is_some_and(|old| !old.blames(sink, Counter::Metadata));
            if !(is_foreign && wanted.is_none() && self.entry_sources(job, &parent)?.has(sink)) {
                self.replace(job, sink, name, old, source.zip(wanted)).await?;
            }
        }
        Ok(())
    }

    /// The copies that may keep a name: those of the directory's sources, as a rule.
    fn claims<'a>(
        &self,
        job: &Job,
        parent: &[Seen],
        there: &'a [Result<Seen, Errno>],
        is_chosen: bool,
    ) -> Result<Vec<(usize, &'a Seen)>, Errno> {
        let sources = self.entry_sources(job, parent)?;
        let mut copies: Vec<_> =
            job.members.iter().filter_map(|place| Some((place, identified(&there[place])?))).collect();
        // What a majority still has was never removed with an acknowledgement. The source has lost it to a power cut or an interrupted change.
        let has_majority = |members: Members| self.outvote(members) && 2 * members.len() > self.size();
        // An fsync would have left it so, while the sources were away and lost the name.
        let is_ahead = |copy: &Seen| {
            holders(there, copy).and(sources).is_empty()
                && sources
                    .iter()
                    .all(|source| copy.blames(source, Counter::Data) || copy.blames(source, Counter::Entry))
        };
        let prevails =
            |copy| has_majority(holders(there, copy)) || is_ahead(copy) && self.outvote(holders(there, copy));
        if !is_chosen && let Some(copy) = copies.iter().find(|(_, copy)| prevails(copy)) {
            return Ok(vec![*copy]);
        }
        let may_have_majority =
            |(_, copy): &(usize, &Seen)| is_ahead(copy) && has_majority(holders(there, copy).or(job.absent));
        if copies.iter().any(may_have_majority) {
            return Err(Errno::NOTCONN);
        }
        // An arbiter alone would bring back a file without its contents.
        let is_hollow =
            |copy: &Seen| copy.kind() == FILE && holders(there, copy).and(self.with_contents()).is_empty();
        let is_unmarked = !job.is_partial() && !sources.and(self.with_contents()).is_empty();
        copies.retain(|(place, copy)| sources.has(*place) && !(is_unmarked && is_hollow(copy)));
        Ok(copies)
    }

    /// A directory cannot have two names. Moves back one that an interrupted rename has brought here on too few bricks, and tells whether
    /// there was one. If its place is taken, it loses its claim.
    async fn return_strays(
        &self,
        job: &Job,
        name: &[u8],
        there: &[Result<Seen, Errno>],
        copies: &mut Vec<(usize, &Seen)>,
    ) -> Result<bool, Errno> {
        for (member, copy) in copies.clone().into_iter().filter(|(_, copy)| copy.kind() == DIRECTORY) {
            let gfid = copy.attributes.gfid;
            let Some(home) =
                Box::pin(self.place_by_quorum(job.members.minus(holders(there, copy)), gfid)).await
            else {
                continue;
            };
            match Box::pin(self.move_name(job, member, gfid, (job.gfid, name), (home.0, &home.1), &home))
                .await
            {
                Err(Errno::AGAIN) => copies.retain(|(other, _)| *other != member),
                moved => return moved.map(|()| true),
            }
        }
        Ok(false)
    }

    /// After an interrupted rename two bricks can have an inode under different names, each of which would lose. Such a name stays. If
    /// another inode claims it, its own gets the other name; tells whether that has happened.
    async fn save_last_names<'a>(
        &self,
        job: &Job,
        parent: &[Seen],
        name: &[u8],
        there: &'a [Result<Seen, Errno>],
        copies: &mut Vec<(usize, &'a Seen)>,
    ) -> Result<bool, Errno> {
        let sources = self.entry_sources(job, parent)?;
        for (sink, copy) in job.members.iter().filter_map(|at| Some((at, identified(&there[at])?))) {
            let gfid = copy.attributes.gfid;
            if job.is_partial() || copies.first().is_some_and(|(_, claim)| claim.attributes.gfid == gfid) {
                continue;
            }
            let Some(other) =
                Box::pin(self.doomed_place(job.members.minus(holders(there, copy)), gfid, sources)).await
            else {
                continue;
            };
            if copies.is_empty() {
                copies.push((sink, copy));
            } else if matches!(self.look(Place::Name(other.0, &other.1)).await[sink], Err(Errno::NOENT)) {
                Box::pin(self.move_name(job, sink, gfid, (job.gfid, name), (other.0, &other.1), &other))
                    .await?;
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Where the one of the `others` that has an inode has it, if a heal would remove it there. Among more than two bricks both may have
    /// missed its removal, so one has to be a source, and no source may have removed it. `sources` are those of the first directory.
    async fn doomed_place(&self, others: Members, gfid: Gfid, sources: Members) -> Option<Entry> {
        let copies = self.look(Place::Inode(gfid)).await;
        let named: Members = others
            .iter()
            .filter(|at| copies[*at].as_ref().is_ok_and(|copy| copy.attributes.nlink > 0))
            .collect();
        let holder = named.iter().next().filter(|_| named.len() == 1)?;
        let (directory, name) =
            self.locate(holder, gfid).await.filter(|(parent, _)| !self.is_rescue(*parent))?;
        let job = self.job(directory).ok()?;
        let (parent, there) = join(self.inspect(&job), self.look(Place::Name(directory, &name))).await;
        let parent = parent.ok()?;
        let sources_there = self.entry_sources(&job, &parent).ok()?;
        // By a writer. A healer blames for everything, and then gives the brick a copy.
        let has_missed_it = |brick| {
            copies
                .iter()
                .flatten()
                .any(|copy| copy.blames(brick, Counter::Data) && !copy.blames(brick, Counter::Metadata))
        };
        let is_alive = (self.size() == 2 || !sources.minus(others).is_empty() || sources_there.has(holder))
            && others.minus(named).and(sources).and(sources_there).iter().all(has_missed_it);
        let claims = self.claims(&job, &parent, &there, false).ok()?;
        let is_doomed = claims.first().is_none_or(|(_, claim)| claim.attributes.gfid != gfid);
        let is_there = there[holder].as_ref().is_ok_and(|seen| seen.attributes.gfid == gfid);
        (is_alive && is_doomed && is_there).then_some((directory, name))
    }

    /// Which of the sources' `copies` keeps the name; none if no source has it.
    fn name_source(
        &self,
        job: &Job,
        parent: &[Seen],
        copies: &[(usize, &Seen)],
        resolution: Option<Resolution<'_>>,
    ) -> Result<Option<usize>, Unresolved> {
        let Some(&(first, copy)) = copies.first() else { return Ok(None) };
        if copies.iter().all(|(_, other)| other.attributes.gfid == copy.attributes.gfid) {
            return Ok(Some(first));
        }
        if job.is_partial() {
            return Err(Errno::NOTCONN.into());
        }
        // Under a majority quorum every source has every acknowledged name. If they disagree, none of these was acknowledged.
        let is_unacknowledged =
            2 * self.majority() > self.size() && !self.direction(parent, Counter::Entry).sources.is_empty();
        if is_unacknowledged && resolution.is_none() {
            return Ok(Some(first));
        }
        // Sizes and times must not decide between a file and a directory tree.
        let is_same_type = copies.iter().all(|(_, other)| other.kind() == copy.kind());
        if !is_same_type && !matches!(resolution, Some(Resolution::SourceBrick(_))) {
            return Err(Errno::IO.into());
        }
        self.choose_copy(copies, resolution).map(Some)
    }
}
