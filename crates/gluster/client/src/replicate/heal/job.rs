//! The steps that all kinds of heal share: locking, inspecting the copies and clearing the changelogs.

use gluster_format::Gfid;
use gluster_format::dict::{Dict, Value};
use gluster_format::fop::{LockKind, Request, XattrOp};

use super::direction::{Blames, Direction};
use super::{Seen, changelog_value};
use crate::Errno;
use crate::members::Members;
use crate::replicate::{Counter, DIRTY, Lock, Place, Replicate};

/// One attempt to heal an inode, on the bricks that were connected when it started.
pub(super) struct Job {
    pub gfid: Gfid,
    /// The bricks that were connected at the start.
    pub members: Members,
    /// The bricks that were disconnected at the start. Their pending counts are never cleared.
    pub absent: Members,
    /// The connections at the start. A brick that reconnects has dropped the job's locks, and may have lost
    /// the data written to it.
    connections: Vec<Option<u32>>,
}

impl Job {
    pub const fn is_partial(&self) -> bool {
        !self.absent.is_empty()
    }

    /// The error for a heal without a source: EIO (split-brain) if all bricks took part, otherwise ENOTCONN.
    pub const fn no_source(&self) -> Errno {
        if self.is_partial() { Errno::NOTCONN } else { Errno::IO }
    }
}

/// The bricks that at least one copy's changelog blames.
pub(super) fn blamed(seen: &[Seen], counter: Counter) -> Members {
    (0..seen.len()).filter(|place| seen.iter().any(|by| by.blames(*place, counter))).collect()
}

impl Replicate {
    /// Whether enough bricks are connected to heal: at least two, and a quorum, so that one of them has every
    /// acknowledged change.
    pub fn can_heal(&self) -> bool {
        self.suffice_to_heal(self.up())
    }

    fn suffice_to_heal(&self, members: Members) -> bool {
        members.len() >= 2 && self.has_quorum(members)
    }

    /// Starts a heal of `gfid` on the connected bricks. Fails with ENOTCONN if there are too few.
    pub(super) fn job(&self, gfid: Gfid) -> Result<Job, Errno> {
        let connections = self.connected().to;
        let members = self.all().iter().filter(|place| connections[*place].is_some()).collect();
        let job = Job { gfid, members, absent: self.all().minus(members), connections };
        if self.suffice_to_heal(members) { Ok(job) } else { Err(Errno::NOTCONN) }
    }

    /// Fails with ENOTCONN if any brick has connected or disconnected since the job started.
    pub(super) fn check(&self, job: &Job) -> Result<(), Errno> {
        if self.connected().to == job.connections { Ok(()) } else { Err(Errno::NOTCONN) }
    }

    /// An exclusive range lock in the writers' domain. Bricks treat the metadata range as separate, even from
    /// the whole-file range `(0, 0)`.
    pub(super) fn bytes(&self, gfid: Gfid, start: u64, length: u64) -> Lock<'_> {
        Lock::Inode { domain: &self.name, gfid, range: (start, length), kind: LockKind::Write }
    }

    /// The lock that keeps other healers from healing a file's data.
    pub(super) fn healers_lock(&self, gfid: Gfid) -> Lock<'_> {
        Lock::Inode { domain: &self.healing, gfid, range: (0, 0), kind: LockKind::Write }
    }

    /// Runs `work` with `lock` held on all of the job's bricks.
    pub(super) async fn under<T>(
        &self,
        job: &Job,
        lock: Lock<'_>,
        work: impl Future<Output = Result<T, Errno>>,
    ) -> Result<T, Errno> {
        self.check(job)?;
        let held = self.lock_on(job.members, lock).await?;
        let outcome = work.await;
        self.unlock(held);
        outcome
    }

    /// Looks up each brick's copy of the job's inode, by replica index. A disconnected brick gets an empty
    /// copy, which blames no brick.
    pub(super) async fn inspect(&self, job: &Job) -> Result<Vec<Seen>, Errno> {
        let replies = self.look(Place::Inode(job.gfid)).await;
        self.check(job)?;
        let reply = |(place, reply)| if job.absent.has(place) { Ok(Seen::default()) } else { reply };
        replies.into_iter().enumerate().map(reply).collect()
    }

    /// Determines sources and sinks from the changelogs of all bricks.
    pub(super) fn direction(&self, seen: &[Seen], counter: Counter) -> Direction {
        let row = |by: &Seen| (0..seen.len()).map(|place| by.pending(place)[counter as usize]).collect();
        let dirty = seen.iter().map(|seen| seen.dirty[counter as usize]).collect();
        Blames { by: seen.iter().map(row).collect(), dirty }
            .direction(|accusers| self.majority() > 0 && !self.has_quorum(accusers))
    }

    /// Determines sources and sinks among the job's bricks. While a brick is down, only unblamed bricks are
    /// sources, and interrupted transactions are left until it returns.
    pub(super) fn direction_of(&self, job: &Job, seen: &[Seen], counter: Counter) -> Direction {
        if !job.is_partial() {
            return self.direction(seen, counter);
        }
        let sinks = job.members.and(blamed(seen, counter));
        Direction {
            sources: job.members.minus(sinks),
            forgiven: Members::NONE,
            sinks,
            witness: vec![0; seen.len()],
        }
    }

    /// Adds `by` to the pending counts that the brick `on` holds against the bricks `whom`.
    pub(super) async fn add_blame(
        &self,
        on: usize,
        gfid: Gfid,
        counters: &[Counter],
        by: i32,
        whom: Members,
    ) -> Result<(), Errno> {
        let values = self.changelog(counters, 0, by, whom);
        self.one(on, Request::XattrOp(XattrOp { gfid, values, ..XattrOp::default() })).await.map(drop)
    }

    /// Makes every other brick blame the `sinks`, unless it does already, and updates the copies to match.
    pub(super) async fn blame_sinks(
        &self,
        job: &Job,
        seen: &mut [Seen],
        counter: Counter,
        sinks: Members,
    ) -> Result<(), Errno> {
        for source in job.members.minus(sinks).iter() {
            let unblamed: Members =
                sinks.iter().filter(|sink| !seen[source].blames(*sink, counter)).collect();
            if !unblamed.is_empty() {
                self.check(job)?;
                self.add_blame(source, job.gfid, &[counter], 1, unblamed).await?;
                unblamed.iter().for_each(|sink| seen[source].pending[sink][counter as usize] = 1);
            }
        }
        Ok(())
    }

    /// Subtracts from the changelogs the counts that were read at the start (upstream's "undo pending").
    /// Bricks in `failed` stay blamed. So do disconnected bricks, which the healed bricks now blame as well.
    pub(super) async fn settle(
        &self,
        job: &Job,
        seen: &[Seen],
        counters: &[Counter],
        failed: Members,
        xdata: &Dict<'static>,
    ) -> Result<(), Errno> {
        self.check(job)?;
        let pending = |member: usize, place: usize| -> Value<'static> {
            let mut by = [0; 3];
            for &counter in counters {
                let old = seen[member].pending(place)[counter as usize];
                by[counter as usize] = match (job.absent.has(place), failed.has(place)) {
                    (true, _) => i32::from(old == 0 && blamed(seen, counter).has(place)),
                    (false, true) => 1,
                    (false, false) => old.wrapping_neg(),
                };
            }
            if job.absent.has(place) && self.keeps_names && by[Counter::Entry as usize] != 0 {
                // This brick has no granular index for the disconnected one, so force a full entry heal.
                by[Counter::Data as usize] = 1;
            }
            changelog_value(by)
        };
        let request = |member: usize| {
            let mut dirty = [0; 3];
            for &counter in counters.iter().filter(|_| !job.is_partial() && !failed.has(member)) {
                dirty[counter as usize] = seen[member].dirty[counter as usize].wrapping_neg();
            }
            let mut values = Dict::from_iter([(DIRTY.as_bytes().to_vec(), changelog_value(dirty))]);
            for (place, brick) in self.bricks.iter().enumerate() {
                values.push(brick.key.clone().into_bytes(), pending(member, place));
            }
            Request::XattrOp(XattrOp { gfid: job.gfid, values, xdata: xdata.clone(), ..XattrOp::default() })
        };
        let answers = self.ask(job.members, &self.healer(), &[], request).await;
        if answers.succeeded() == job.members { Ok(()) } else { Err(answers.error()) }
    }
}
