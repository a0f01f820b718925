//! Entry and metadata transactions. While all bricks are locked, the pre-op is skipped and only failures are
//! recorded (`optimistic-change-log`).

use std::collections::BTreeSet;

use gluster_format::Gfid;
use gluster_format::dict::{Dict, Value};
use gluster_format::fop::{ANONYMOUS_FD, Created, Fsync, Release, Reply, Request, RmDir, Unlink, XattrOp};
use gluster_format::rpc::Caller;
use uuid::Uuid;

use super::changelog::ChangelogVerdict;
use super::heal::tombstones::{self, ENTRY_IN_KEY};
use super::{Replicate, Replies, TransactionType};
use crate::brick_set::BrickSet;
use crate::connection_snapshot::ConnectionSnapshot;
use crate::errno::ensure;
use crate::inode::{FILE, SYMBOLIC_LINK};
use crate::lock::{HeldLocks, Lock};
use crate::operation::Loc;
use crate::{Errno, Result};

/// The domain in which a directory is locked before a brick is first blamed for it. Otherwise clients that
/// lock different names and reach different bricks could leave all bricks blamed. Upstream has no such lock.
const BLAME_DOMAIN: &str = "lockstep.afr.blame";

/// Internal error (`ERESTART`, which no brick returns): a create was undone, or has failed, because some bricks rejected the
/// parent's layout, which was being rewritten or had reached only some of them.
const LAYOUTS_DIFFER: Errno = Errno(85);

/// Describes an entry or metadata transaction: what to lock, and which changelogs to update.
#[derive(Clone, Debug)]
pub(super) struct Transaction<'a> {
    pub kind: TransactionType,
    /// In the order in which they are taken.
    pub locks: Vec<Lock<'a>>,
    /// The inodes whose changelogs record the change. For a directory, also the affected name; the one that is
    /// removed comes first.
    pub targets: Vec<(Gfid, &'a [u8])>,
    /// The gfid and file type of the inode that the transaction creates. A brick that misses the create is
    /// blamed for the whole inode.
    pub creates: Option<(Gfid, u32)>,
}

impl Transaction<'_> {
    /// The directory whose entries are all locked, because it is removed or replaced.
    pub(super) fn removed_directory(&self) -> Option<Gfid> {
        self.locks.iter().find_map(|lock| match lock {
            Lock::Entry { directory, name: [], .. } => Some(*directory),
            _ => None,
        })
    }

    /// The counts that a thin arbiter gets against a brick that has missed this: for a new file, the file's own.
    const fn missed_kinds(&self) -> &[TransactionType] {
        match self.creates {
            Some((_, FILE)) => &[TransactionType::Data, TransactionType::Metadata],
            _ => std::slice::from_ref(&self.kind),
        }
    }
}

/// A transaction that a quorum has applied.
pub(super) struct Committed {
    pub replies: Replies,
    /// The bricks on which the transaction created an inode.
    pub created: BrickSet,
    /// The connections on which the transaction ran.
    pub connected: ConnectionSnapshot,
}

/// A transaction that has failed after its request was sent.
struct Failure {
    errno: Errno,
    /// The change has succeeded only on stale bricks, and all good copies have refused it. Self-heal will undo it.
    is_overruled: bool,
}

pub(super) fn bricks_with(inodes: &[(usize, Gfid)], gfid: Gfid) -> BrickSet {
    inodes.iter().filter(|(_, other)| *other == gfid).map(|(at, _)| *at).collect()
}

impl Replicate {
    /// Locks, runs the transaction on the bricks and unlocks. Returns the bricks' replies if a quorum
    /// succeeded.
    pub(super) async fn transact<'r>(
        &self,
        caller: &Caller<'_>,
        transaction: Transaction<'_>,
        request: impl Fn(usize) -> Request<'r>,
    ) -> Result<Committed> {
        if self.bricks.len() == 1 {
            return self.transact_single(self.snapshot_connections(), caller, request).await;
        }
        let mut is_first = true;
        loop {
            let held = self.lock(transaction.locks.clone()).await?;
            let done = self.transact_locked(&held, caller, &transaction, &request).await;
            self.unlock(held);
            match done {
                // Heal after unlocking, because a layout writer locks metadata before entries. If the heal
                // fails, so does the retry.
                Err(LAYOUTS_DIFFER) if is_first => {
                    let _ = Box::pin(self.reconcile_metadata(transaction.targets[0].0)).await;
                }
                Err(LAYOUTS_DIFFER) => return Err(Errno::IO),
                done => return done,
            }
            is_first = false;
        }
    }

    /// Runs a transaction that creates nothing. Fails with ENOTCONN unless `is_allowed` holds once it has its locks.
    pub(super) async fn transact_if<'r>(
        &self,
        caller: &Caller<'_>,
        transaction: Transaction<'_>,
        is_allowed: impl Fn() -> bool,
        request: impl Fn(usize) -> Request<'r>,
    ) -> Result<Committed> {
        let locks = if self.bricks.len() == 1 { Vec::new() } else { transaction.locks.clone() };
        let held = self.lock(locks).await?;
        let done = match is_allowed() {
            true => self.transact_locked(&held, caller, &transaction, request).await,
            false => Err(Errno::NOTCONN),
        };
        self.unlock(held);
        done
    }

    async fn transact_single<'r>(
        &self,
        connected: ConnectionSnapshot,
        caller: &Caller<'_>,
        request: impl Fn(usize) -> Request<'r>,
    ) -> Result<Committed> {
        let replies = self.call_on(&connected, self.all(), caller, &[], request).await;
        if replies.succeeded().is_empty() {
            Err(replies.error())
        } else {
            Ok(Committed { replies, created: BrickSet::NONE, connected })
        }
    }

    /// Runs a transaction whose locks the caller already holds.
    pub(super) async fn transact_locked<'r>(
        &self,
        held: &HeldLocks<'_>,
        caller: &Caller<'_>,
        transaction: &Transaction<'_>,
        request: impl Fn(usize) -> Request<'r>,
    ) -> Result<Committed> {
        if self.bricks.len() == 1 {
            return self.transact_single(held.connected.clone(), caller, request).await;
        }
        if transaction.kind == TransactionType::Entry && transaction.creates.is_none() {
            self.check_preconditions(held, transaction, &request(0)).await?;
        }
        let locked = LockedTransaction { set: self, held, transaction };
        let marked = if held.holders() == self.all() { None } else { Some(Box::pin(locked.pre_op()).await?) };
        if transaction.creates.is_some() && marked.is_some_and(|verdict| !self.has_quorum(verdict.sources)) {
            // A stale brick that still has the name would refuse, and the others would keep a creation that no
            // changelog records.
            Box::pin(self.heal_locked_names(held.members, &transaction.targets)).await;
        }
        let bricks = marked.map_or(held.members, |verdict| verdict.replied);
        // A change that cannot reach a quorum would only make the bricks differ.
        if !self.has_quorum(bricks.intersection(held.connected.still_connected())) {
            return Err(Errno::NOTCONN);
        }
        let mut replies = self.call_on(&held.connected, bricks, caller, &[], &request).await;
        let created = match locked.finish(marked, &mut replies, &request(0)).await {
            Ok(created) => created,
            Err(failure) => return Err(Box::pin(locked.fail(failure, bricks, &request(0), &replies)).await),
        };
        if replies.succeeded() != self.all()
            && let Request::Rename(rename) = request(0)
        {
            Box::pin(locked.drop_old_name(replies.succeeded(), rename.old_parent, &rename.old_name)).await?;
        }
        debug_assert!(self.has_quorum(replies.succeeded()), "no quorum has an acknowledged change");
        Ok(Committed { replies, created, connected: held.connected.clone() })
    }
}

/// The steps of a transaction that holds its locks.
#[derive(Clone, Copy)]
struct LockedTransaction<'a> {
    set: &'a Replicate,
    held: &'a HeldLocks<'a>,
    transaction: &'a Transaction<'a>,
}

impl LockedTransaction<'_> {
    /// Sends a request as the owner of the locks.
    async fn call<'r>(self, bricks: BrickSet, request: impl Fn(usize) -> Request<'r>) -> Replies {
        self.set.call_on(&self.held.connected, bricks, &self.held.owner, &[], request).await
    }

    /// Undoes what it can of a failed request to `bricks`, and returns the error for DHT.
    async fn fail(
        self,
        failure: Failure,
        bricks: BrickSet,
        request: &Request<'_>,
        replies: &Replies,
    ) -> Errno {
        let creates = self.transaction.creates.is_some();
        // A new brick has no layout yet, and its EIO would hide the others' reason.
        if creates
            && replies.succeeded().union(replies.unreachable()).is_empty()
            && failure.errno == Errno::IO
            && replies.common_error().is_none()
        {
            return LAYOUTS_DIFFER;
        }
        match self.undo(request, replies).await {
            Ok(true) if creates => return LAYOUTS_DIFFER,
            Ok(_) => {}
            Err(errno) => return errno,
        }
        // With the bricks whose replies were lost, the name may have been created in spite of one brick's
        // refusal. After EIO, DHT would create it on another subvolume too.
        let may_exist = (failure.errno == Errno::EXIST || failure.errno == Errno::IO && creates)
            && !failure.is_overruled
            && self.set.has_quorum(replies.succeeded().union(replies.unreachable().intersection(bricks)));
        if may_exist { Errno::NOTCONN } else { failure.errno }
    }

    /// Unlinks a renamed file's old name on the bricks that still have it. This happens on a stale brick that
    /// had the file under both names, where rename(2) does nothing. Together with the bricks that missed the
    /// rename, such a brick would form a majority for the old name.
    async fn drop_old_name(self, done: BrickSet, parent: Gfid, name: &[u8]) -> Result<()> {
        let lookups = self.set.call_lookup(done, &self.held.owner, Loc::Name(parent, name)).await;
        if lookups.succeeded() == done {
            return Ok(());
        }
        let stale = if lookups.absent().is_empty() { BrickSet::NONE } else { lookups.succeeded() };
        let removal = |_| Request::Unlink(Unlink { parent, name: name.into(), ..Unlink::default() });
        let removed = self.call(stale, removal).await.succeeded();
        ensure(self.set.has_quorum(removed.union(lookups.absent())), Errno::NOTCONN)
    }

    /// Rolls back a failed create or link on the bricks where it succeeded. Bricks can disagree when it races
    /// with a layout change, or with the removal of the link's source, because no lock orders those. Returns
    /// whether the name is now absent from all bricks.
    ///
    /// Fails with ENOTCONN if a brick was lost with the name. Self-heal may spread it, so the caller must not
    /// create the name on another subvolume.
    async fn undo(self, request: &Request<'_>, replies: &Replies) -> Result<bool> {
        if matches!(request, Request::Create(_)) {
            self.close_created(replies);
        }
        let made = match (request, self.transaction.creates) {
            (Request::Link(_), _) if !replies.absent().is_empty() => replies.succeeded(),
            (_, Some((new, _))) if !replies.failed_with(Errno::IO).is_empty() => {
                bricks_with(&replies.inodes(), new)
            }
            _ => return Ok(false),
        };
        let (parent, name) = self.transaction.targets[0];
        let removal = |_| match request {
            Request::MkDir(_) => Request::RmDir(RmDir { parent, name: name.into(), ..RmDir::default() }),
            _ => Request::Unlink(Unlink { parent, name: name.into(), ..Unlink::default() }),
        };
        // If a quorum may have the name, another client may already be using it.
        if made.is_empty() || self.set.has_quorum(made.union(replies.unreachable())) {
            return Ok(false);
        }
        let removed = self.call(made, removal).await;
        let flush = |_| Request::FsyncDir(Fsync { gfid: parent, fd: ANONYMOUS_FD, ..Fsync::default() });
        self.call(made, flush).await;
        ensure(made.intersection(self.held.connected.still_connected()) == made, Errno::NOTCONN)?;
        Ok(removed.succeeded() == made && replies.unreachable().is_empty())
    }

    fn close_created(self, replies: &Replies) {
        let connected = &self.held.connected;
        for (member, answer) in replies.successes().filter(|(at, _)| connected.is_still_connected(*at)) {
            if let Ok((Reply { body: Created { attributes, fd, .. }, .. }, _)) = answer.decode() {
                let release = Release { gfid: attributes.gfid, fd: fd as i64, ..Release::default() };
                self.set.send(BrickSet::one(member), &self.held.owner, |_| Request::Release(release.clone()));
            }
        }
    }

    /// Sets the dirty mark. Fails with EIO if every locked brick is blamed, because a change on them would
    /// conflict with the good copy elsewhere.
    async fn pre_op(self) -> Result<ChangelogVerdict> {
        self.set.check_thin_arbiter(self.held.members).await?;
        let verdict = self.update_changelogs(self.held.members, 1, BrickSet::NONE).await;
        if !self.set.has_quorum(verdict.replied) || verdict.sources.is_empty() {
            self.update_changelogs(verdict.replied, -1, BrickSet::NONE).await;
            return Err(match self.set.has_quorum(verdict.replied) {
                true => Errno::IO,
                false if verdict.lacks_space => Errno::NOSPC,
                false => Errno::NOTCONN,
            });
        }
        Ok(verdict)
    }

    /// Records the outcome in the changelogs. Returns the bricks on which an inode was created.
    async fn finish(
        self,
        marked: Option<ChangelogVerdict>,
        replies: &mut Replies,
        request: &Request<'_>,
    ) -> Result<BrickSet, Failure> {
        if let Some(errno) = replies.common_error() {
            if let Some(verdict) = marked {
                Box::pin(self.update_changelogs(verdict.replied, -1, BrickSet::NONE)).await;
            }
            return Err(Failure { errno, is_overruled: false });
        }
        // On a stale brick the name may refer to a different inode, so check which inode each brick acted on.
        let names_inode = self.transaction.creates.is_some() || matches!(request, Request::Rename(_));
        let inodes = if names_inode { replies.inodes() } else { Vec::new() };
        let with = |gfid: Gfid| bricks_with(&inodes, gfid);
        let all = self.set.all();
        if replies.succeeded() != all || inodes.iter().any(|(_, gfid)| with(*gfid) != all) {
            // On an error the dirty mark stays, and self-heal resolves the inode.
            let verdict = match marked {
                Some(verdict) => verdict,
                None => Box::pin(self.update_changelogs(self.held.members, 1, BrickSet::NONE)).await,
            };
            let of_sources = inodes.iter().rev().filter(|(at, _)| verdict.sources.contains(*at));
            if let Some(right) = of_sources.map(|(_, gfid)| with(*gfid)).max_by_key(|group| group.len()) {
                replies.mark_failed(replies.succeeded().difference(right));
            }
            replies.prefer(verdict.sources);
            if Box::pin(self.post_op(verdict, request, replies)).await.is_err() {
                // A new brick's ESTALE or EIO must not hide why the good copies have refused.
                let refusal = replies.refusal_of(verdict.sources);
                let is_overruled = verdict.replied == all && refusal.is_some();
                return Err(Failure { errno: refusal.unwrap_or_else(|| replies.error()), is_overruled });
            }
        }
        let created = self.transaction.creates.map_or(BrickSet::NONE, |(gfid, _)| with(gfid));
        Ok(created.intersection(replies.succeeded()))
    }

    /// Blames the bricks that missed the change, and clears the dirty mark. `verdict` is the result of the
    /// pre-op.
    async fn post_op(
        self,
        mut verdict: ChangelogVerdict,
        request: &Request<'_>,
        replies: &Replies,
    ) -> Result<()> {
        let done = replies.succeeded().intersection(verdict.replied);
        let missed = self.set.all().difference(replies.succeeded());
        let mut guard = None;
        if self.transaction.kind == TransactionType::Entry
            && self.set.has_quorum(done)
            && !missed.difference(verdict.blamed_by_all).is_empty()
        {
            let directories: BTreeSet<Gfid> =
                self.transaction.targets.iter().map(|(gfid, _)| *gfid).collect();
            let lock = |gfid| Lock::whole(BLAME_DOMAIN, gfid);
            guard = Some(self.set.lock(directories.into_iter().map(lock).collect()).await?);
            verdict = self.update_changelogs(verdict.replied, 0, BrickSet::NONE).await;
        }
        let mut recorded = BrickSet::NONE;
        if self.set.has_quorum(done.intersection(verdict.replied))
            && !done.intersection(verdict.sources).is_empty()
        {
            let record = Box::pin(self.record_missed(done, request, replies));
            let kinds = self.transaction.missed_kinds();
            recorded = self.set.blame_on_thin_arbiter(missed, kinds, record).await.unwrap_or_default();
            self.set.invalidate_readable(missed);
        }
        guard.into_iter().for_each(|guard| self.set.unlock(guard));
        ensure(self.set.has_quorum(recorded), Errno::NOTCONN)
    }

    /// Makes the bricks `done` blame those that have not succeeded. Returns the bricks that have recorded that.
    async fn record_missed(self, mut done: BrickSet, request: &Request<'_>, replies: &Replies) -> BrickSet {
        let set = self.set;
        let transaction = self.transaction;
        let missed = set.all().difference(replies.succeeded());
        let keys: Vec<&str> = missed.iter().map(|brick| set.bricks[brick].pending_key.as_str()).collect();
        for (gfid, name) in &transaction.targets {
            let gfid = Uuid::from_bytes(*gfid);
            let name = String::from_utf8_lossy(name);
            let missed = keys.join(", ");
            let why = replies.error();
            tracing::warn!(%gfid, %name, missed, ?why, "an operation did not reach all bricks; the inode is marked for self-heal");
        }
        // A symbolic link is healed completely with its name. Blaming it would make the healer look for
        // file data.
        if let Some((gfid, kind)) = transaction.creates.filter(|(_, kind)| *kind != SYMBOLIC_LINK) {
            // A brick that did not reply, or that has the name, may have the inode, and other clients may
            // have written to it there.
            let lacking =
                missed.difference(replies.unreachable()).difference(replies.failed_with(Errno::EXIST));
            let on = done.intersection(self.held.connected.still_connected());
            set.blame_for_new_inode(&self.held.owner, on, lacking, gfid, kind).await;
        }
        let (directory, name) = transaction.targets[0];
        let is_unused = match request {
            Request::Unlink(_) | Request::RmDir(_) | Request::Rename(_) => true,
            // A data count on a directory demands a heal of all its names.
            Request::Stat(_) if name.is_empty() => {
                let values = set.changelog_delta(&[TransactionType::Data], 0, 1, missed);
                let blame = XattrOp { gfid: directory, values, ..XattrOp::default() };
                done = self.call(done, |_| Request::XattrOp(blame.clone())).await.succeeded();
                false
            }
            Request::Stat(_) => {
                set.call_lookup(done, &self.held.owner, Loc::Name(directory, name)).await.absent() == done
            }
            _ => false,
        };
        let record = |target: usize, xdata: &mut Dict<'_>, name: &[u8]| {
            tombstones::record_name(xdata, name, is_unused && target == 0)
        };
        self.update_changelogs_with(done, -1, missed, record).await.replied
    }

    /// Updates the changelogs on the bricks `on`: adds `dirty` to the dirty mark, and 1 to the pending count
    /// of each brick in `missed`. The verdict is the intersection over all of the transaction's inodes.
    async fn update_changelogs(self, on: BrickSet, dirty: i32, missed: BrickSet) -> ChangelogVerdict {
        self.update_changelogs_with(on, dirty, missed, |_, _, _| ()).await
    }

    /// `amend` is called with the index, the xdata and the name of each target that has a name.
    async fn update_changelogs_with(
        self,
        on: BrickSet,
        dirty: i32,
        missed: BrickSet,
        amend: impl Fn(usize, &mut Dict<'_>, &[u8]),
    ) -> ChangelogVerdict {
        let values = self.set.changelog_delta(&[self.transaction.kind], dirty, 1, missed);
        let mut all =
            ChangelogVerdict { replied: on, sources: on, lacks_space: false, blamed_by_all: self.set.all() };
        for (target, (gfid, name)) in self.transaction.targets.iter().enumerate() {
            let mut xdata = Dict::default();
            if self.set.has_granular_entry_heal && !name.is_empty() {
                xdata.push(ENTRY_IN_KEY.as_bytes(), Value::text(name));
            }
            if !name.is_empty() {
                amend(target, &mut xdata, name);
            }
            let request = Request::XattrOp(XattrOp { gfid: *gfid, values: values.clone(), xdata, flags: 0 });
            let one = self.set.verdict(&self.call(on, |_| request.clone()).await, self.transaction.kind);
            all.replied = all.replied.intersection(one.replied);
            all.lacks_space |= one.lacks_space;
            all.sources = all.sources.intersection(one.sources);
            all.blamed_by_all = all.blamed_by_all.intersection(one.blamed_by_all);
        }
        all
    }
}
