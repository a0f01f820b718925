//! Entry and metadata transactions. While all bricks are locked, the pre-op is skipped and only failures are
//! recorded (`optimistic-change-log`).

use std::collections::BTreeSet;

use gluster_format::Gfid;
use gluster_format::dict::{Dict, Value};
use gluster_format::fop::{
    ANONYMOUS_FD, Created, Fsync, LockKind, Release, Reply, Request, RmDir, Unlink, XattrOp,
};
use gluster_format::rpc::Caller;
use uuid::Uuid;

use super::changelog::Verdict;
use super::{Answers, Counter, Held, Lock, Place, Replicate};
use crate::Errno;
use crate::connected::Connected;
use crate::inode::SYMBOLIC_LINK;
use crate::members::Members;

/// The xdata key that makes a brick add a name to its granular entry index (`GF_XATTROP_ENTRY_IN_KEY`).
const NAME_MISSED: &str = "glusterfs.xattrop-entry-create";

/// The domain in which a directory is locked before a brick is first blamed for it. Otherwise clients that
/// lock different names and reach different bricks could leave all bricks blamed. Upstream has no such lock.
const BLAMING: &str = "lockstep.afr.blame";

/// Internal error (`ERESTART`, which no brick returns): a create was undone because some bricks rejected the
/// parent's layout, which was being rewritten or had reached only some of them.
const LAYOUTS_DIFFER: Errno = Errno(85);

/// Describes an entry or metadata transaction: what to lock, and which changelogs to update.
#[derive(Clone, Debug)]
pub(crate) struct Change<'a> {
    pub counter: Counter,
    /// The locks to take, in this order.
    pub locks: Vec<Lock<'a>>,
    /// The inodes whose changelogs record the change. For a directory, also the affected name.
    pub places: Vec<(Gfid, &'a [u8])>,
    /// The gfid and file type of the inode that the transaction creates. A brick that misses the create is
    /// blamed for the whole inode.
    pub creates: Option<(Gfid, u32)>,
}

impl Replicate {
    /// Locks, runs the transaction on the bricks and unlocks. Returns the bricks' replies if a quorum
    /// succeeded.
    pub async fn change<'r>(
        &self,
        caller: &Caller<'_>,
        change: Change<'_>,
        request: impl Fn(usize) -> Request<'r>,
    ) -> Result<Answers, Errno> {
        if self.bricks.len() == 1 {
            return self.change_single(self.connected(), caller, request).await;
        }
        let mut is_first = true;
        loop {
            let held = self.lock(change.locks.clone()).await?;
            let done = self.change_under(&held, caller, &change, &request).await;
            self.unlock(held);
            match done {
                // Heal after unlocking, because a layout writer locks metadata before entries. If the heal
                // fails, so does the retry.
                Err(LAYOUTS_DIFFER) if is_first => {
                    let _ = Box::pin(self.agree_on_metadata(change.places[0].0)).await;
                }
                Err(LAYOUTS_DIFFER) => return Err(Errno::IO),
                done => return done,
            }
            is_first = false;
        }
    }

    async fn change_single<'r>(
        &self,
        connected: Connected,
        caller: &Caller<'_>,
        request: impl Fn(usize) -> Request<'r>,
    ) -> Result<Answers, Errno> {
        let answers = self.ask_on(&connected, self.all(), caller, &[], request).await;
        if answers.succeeded().is_empty() {
            Err(answers.error())
        } else {
            Ok(Answers { connected: Some(connected), ..answers })
        }
    }

    /// Runs a transaction whose locks the caller already holds.
    pub async fn change_under<'r>(
        &self,
        held: &Held<'_>,
        caller: &Caller<'_>,
        change: &Change<'_>,
        request: impl Fn(usize) -> Request<'r>,
    ) -> Result<Answers, Errno> {
        if self.bricks.len() == 1 {
            return self.change_single(held.connected.clone(), caller, request).await;
        }
        // A brick that has just reconnected may hold a different inode under the name, and the only good copy
        // of that inode.
        if held.members.iter().any(|brick| self.was_unheard(brick))
            && matches!(request(0), Request::Rename(_) | Request::Unlink(_))
        {
            Box::pin(self.heal_held_names(held.members, &change.places)).await;
        }
        let marked =
            if held.members == self.all() { None } else { Some(Box::pin(self.pre_op(held, change)).await?) };
        let whom = marked.map_or(held.members, |verdict| verdict.told);
        let mut answers = self.ask_on(&held.connected, whom, caller, &[], &request).await;
        // On a stale brick the name may refer to a different inode, so check which inode each brick acted on.
        let names_inode = change.creates.is_some() || matches!(request(0), Request::Rename(_));
        let concluded = self.conclude(held, change, marked, &mut answers, names_inode).await;
        if concluded.is_err() {
            if Box::pin(self.undo(held, change, &request(0), &answers)).await && change.creates.is_some() {
                return Err(LAYOUTS_DIFFER);
            }
        } else if answers.succeeded() != self.all()
            && let Request::Rename(rename) = request(0)
        {
            Box::pin(self.drop_old_name(held, answers.succeeded(), rename.old_parent, &rename.old_name))
                .await?;
        }
        concluded.map(|()| Answers { connected: Some(held.connected.clone()), ..answers })
    }

    /// Unlinks the old name where a rename left it behind. rename(2) does nothing on a stale brick that has
    /// the file under both names; with the bricks that missed the rename, it would form a majority for the
    /// old name.
    async fn drop_old_name(
        &self,
        held: &Held<'_>,
        done: Members,
        parent: Gfid,
        name: &[u8],
    ) -> Result<(), Errno> {
        let there = self.ask_for(done, &held.owner, Place::Name(parent, name)).await;
        if there.succeeded() == done {
            return Ok(());
        }
        let stale = if there.absent().is_empty() { Members::NONE } else { there.succeeded() };
        let removal = |_| Request::Unlink(Unlink { parent, name: name.into(), ..Unlink::default() });
        let removed = self.ask_on(&held.connected, stale, &held.owner, &[], removal).await.succeeded();
        if self.has_quorum(removed.or(there.absent())) { Ok(()) } else { Err(Errno::NOTCONN) }
    }

    /// Rolls back a failed create or link on the bricks where it succeeded. Bricks can disagree when it races
    /// with a layout change, or with the removal of the link's source, because no lock orders those. Returns
    /// whether the name is now absent from all bricks.
    async fn undo(
        &self,
        held: &Held<'_>,
        change: &Change<'_>,
        request: &Request<'_>,
        answers: &Answers,
    ) -> bool {
        if matches!(request, Request::Create(_)) {
            self.close_created(held, answers);
        }
        let made = match (request, change.creates) {
            (Request::Link(_), _) if !answers.absent().is_empty() => answers.succeeded(),
            (_, Some((new, _))) if !answers.failed_with(Errno::IO).is_empty() => {
                answers.inodes().into_iter().filter(|(_, gfid)| *gfid == new).map(|(at, _)| at).collect()
            }
            _ => return false,
        };
        let (parent, name) = change.places[0];
        let removal = |_| match request {
            Request::MkDir(_) => Request::RmDir(RmDir { parent, name: name.into(), ..RmDir::default() }),
            _ => Request::Unlink(Unlink { parent, name: name.into(), ..Unlink::default() }),
        };
        // If a quorum may have the name, another client may already be using it.
        if made.is_empty() || self.has_quorum(made.or(answers.unheard())) {
            return false;
        }
        let removed = self.ask_on(&held.connected, made, &held.owner, &[], removal).await.succeeded();
        let flush = |_| Request::FsyncDir(Fsync { gfid: parent, fd: ANONYMOUS_FD, ..Fsync::default() });
        self.ask_on(&held.connected, made, &held.owner, &[], flush).await;
        removed == made && answers.unheard().is_empty()
    }

    fn close_created(&self, held: &Held<'_>, answers: &Answers) {
        for (member, answer) in answers.each().filter(|(member, _)| held.connected.lasts(*member)) {
            if let Ok((Reply { body: Created { attributes, fd, .. }, .. }, _)) = answer.read() {
                let request = |_| {
                    Request::Release(Release { gfid: attributes.gfid, fd: fd as i64, ..Release::default() })
                };
                self.tell(Members::one(member), &held.owner, request);
            }
        }
    }

    /// Sets the dirty mark. Fails with EIO if every locked brick is blamed, because a change on them would
    /// conflict with the good copy elsewhere.
    async fn pre_op(&self, held: &Held<'_>, change: &Change<'_>) -> Result<Verdict, Errno> {
        let verdict = self.count(held, held.members, change, 1, Members::NONE).await;
        if !self.has_quorum(verdict.told) || verdict.sources.is_empty() {
            self.count(held, verdict.told, change, -1, Members::NONE).await;
            return Err(if self.has_quorum(verdict.told) { Errno::IO } else { Errno::NOTCONN });
        }
        Ok(verdict)
    }

    async fn conclude(
        &self,
        held: &Held<'_>,
        change: &Change<'_>,
        marked: Option<Verdict>,
        answers: &mut Answers,
        names_inode: bool,
    ) -> Result<(), Errno> {
        if let Some(errno) = answers.common_error() {
            if let Some(verdict) = marked {
                Box::pin(self.count(held, verdict.told, change, -1, Members::NONE)).await;
            }
            return Err(errno);
        }
        let inodes = if names_inode { answers.inodes() } else { Vec::new() };
        let with = |gfid: Gfid| -> Members {
            inodes.iter().filter(|(_, other)| *other == gfid).map(|(at, _)| *at).collect()
        };
        if answers.succeeded() != self.all() || inodes.iter().any(|(_, gfid)| with(*gfid) != self.all()) {
            // On an error the dirty mark stays, and self-heal resolves the inode.
            let verdict = match marked {
                Some(verdict) => verdict,
                None => Box::pin(self.count(held, held.members, change, 1, Members::NONE)).await,
            };
            let groups =
                inodes.iter().rev().filter(|(at, _)| verdict.sources.has(*at)).map(|(_, gfid)| with(*gfid));
            if let Some(right) = groups.max_by_key(|group| group.len()) {
                answers.refuse(answers.succeeded().minus(right));
            }
            answers.prefer(verdict.sources);
            Box::pin(self.post_op(held, change, verdict, answers)).await.map_err(|_| answers.error())?;
        }
        answers.created =
            change.creates.map_or(Members::NONE, |(gfid, _)| with(gfid).and(answers.succeeded()));
        Ok(())
    }

    /// Blames the bricks that missed the change, and clears the dirty mark. `verdict` is the result of the
    /// pre-op.
    async fn post_op(
        &self,
        held: &Held<'_>,
        change: &Change<'_>,
        mut verdict: Verdict,
        answers: &Answers,
    ) -> Result<(), Errno> {
        let (done, missed) = (answers.succeeded().and(verdict.told), self.all().minus(answers.succeeded()));
        let mut guard = None;
        if change.counter == Counter::Entry
            && self.has_quorum(done)
            && !missed.minus(verdict.convicted).is_empty()
        {
            let directories: BTreeSet<Gfid> = change.places.iter().map(|(gfid, _)| *gfid).collect();
            let lock = |gfid| Lock::Inode { domain: BLAMING, gfid, range: (0, 0), kind: LockKind::Write };
            guard = Some(self.lock(directories.into_iter().map(lock).collect()).await?);
            verdict = self.count(held, verdict.told, change, 0, Members::NONE).await;
        }
        let mut recorded = Members::NONE;
        if self.has_quorum(done.and(verdict.told)) && !done.and(verdict.sources).is_empty() {
            for (gfid, name) in &change.places {
                let (gfid, name) = (Uuid::from_bytes(*gfid), String::from_utf8_lossy(name));
                let (missed, why) = (self.keys(missed), answers.error());
                tracing::warn!(%gfid, %name, missed, ?why, "an operation did not reach all bricks; the inode is marked for self-heal");
            }
            // A symbolic link is healed completely with its name. Blaming it would make the healer look for
            // file data.
            if let Some((gfid, kind)) = change.creates.filter(|(_, kind)| *kind != SYMBOLIC_LINK) {
                // A brick that did not reply, or that has the name, may have the inode, and other clients may
                // have written to it there.
                let lacking = missed.minus(answers.unheard()).minus(answers.failed_with(Errno::EXIST));
                self.blame_for_all(&held.owner, done.and(held.connected.lasting()), lacking, gfid, kind)
                    .await;
            }
            recorded = self.count(held, done, change, -1, missed).await.told;
            self.distrust(missed);
        }
        guard.into_iter().for_each(|guard| self.unlock(guard));
        if self.has_quorum(recorded) { Ok(()) } else { Err(Errno::NOTCONN) }
    }

    /// Updates the changelogs on the bricks `on`: adds `dirty` to the dirty mark, and 1 to the pending count
    /// of each brick in `missed`. The verdict is the intersection over all of the transaction's inodes.
    async fn count(
        &self,
        held: &Held<'_>,
        on: Members,
        change: &Change<'_>,
        dirty: i32,
        missed: Members,
    ) -> Verdict {
        let values = self.changelog(&[change.counter], dirty, 1, missed);
        let mut all = Verdict { told: on, sources: on, convicted: self.all() };
        for (gfid, name) in &change.places {
            let mut xdata = Dict::default();
            if self.keeps_names && !name.is_empty() {
                xdata.push(NAME_MISSED.as_bytes(), Value::text(name));
            }
            let request = |_| {
                let (values, xdata) = (values.clone(), xdata.clone());
                Request::XattrOp(XattrOp { gfid: *gfid, values, xdata, ..XattrOp::default() })
            };
            let one = self
                .verdict(&self.ask_on(&held.connected, on, &held.owner, &[], request).await, change.counter);
            all = Verdict {
                told: all.told.and(one.told),
                sources: all.sources.and(one.sources),
                convicted: all.convicted.and(one.convicted),
            };
        }
        all
    }

    /// The changelog keys of `members`, as a list for log messages.
    fn keys(&self, members: Members) -> String {
        members.iter().map(|place| self.bricks[place].key.as_str()).collect::<Vec<_>>().join(", ")
    }
}
