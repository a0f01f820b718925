//! LOOKUP on all bricks of a replica set, and the handling of replies that disagree.

use gluster_format::Gfid;
use gluster_format::bitrot::DAMAGED;
use gluster_format::dict::Value;
use gluster_format::fop::{Attributes, FStat, PrePost, Reply, Request, RmDir};
use gluster_format::iatt::Iatt;
use gluster_format::rpc::Caller;

use super::Replicate;
use super::{Absence, DIRTY, Replies, TransactionType};
use crate::brick_set::BrickSet;
use crate::errno::ensure;
use crate::inode::{DIRECTORY, FILE, Fds, Readable, ReadableEpoch, RequestedXattrs, kind};
use crate::lock::Lock;
use crate::operation::{Loc, LookupResult};
use crate::{Errno, RawReply, Result};

type LookupReplies<'a> = Vec<(usize, Reply<'a, PrePost>)>;

/// A disagreement between the bricks that one round of LOOKUP cannot settle.
enum LookupMismatch {
    /// The bricks disagree on whether the name exists, or on its gfid.
    Name,
    /// Bricks that no AFR changelog blames returned different attributes. This can be harmless: a whole heal
    /// may have run between the sink's reply and the source's.
    Attributes,
}

/// Decodes the reply to an FSTAT as one to a LOOKUP.
fn decode_fstat(answer: &RawReply) -> Result<Reply<'_, PrePost>> {
    let (Reply { result, errno, xdata, body }, _) = answer.decode::<Reply<'_, Attributes>>()?;
    Ok(Reply { result, errno, xdata, body: PrePost { pre: body.attributes, ..PrePost::default() } })
}

fn bricks_of(replies: &LookupReplies<'_>) -> BrickSet {
    replies.iter().map(|(place, _)| *place).collect()
}

/// The copies of `among` that are not damaged. If all are, the file can still be listed and removed, and its bricks
/// refuse to read it.
fn intact_if_any(replies: &LookupReplies<'_>, among: BrickSet) -> BrickSet {
    let intact = replies.iter().filter(|(at, reply)| among.contains(*at) && !reply.xdata.contains(DAMAGED));
    Some(intact.map(|(at, _)| *at).collect::<BrickSet>()).filter(|it| !it.is_empty()).unwrap_or(among)
}

fn differ<K: PartialEq>(replies: &LookupReplies<'_>, among: BrickSet, key: impl Fn(&Iatt) -> K) -> bool {
    let mut keys =
        replies.iter().filter(|(at, _)| among.contains(*at)).map(|(_, reply)| key(&reply.body.pre));
    keys.next().is_some_and(|first| keys.any(|other| other != first))
}

impl Replicate {
    /// Looks up a name or gfid on all connected bricks. A name on which they disagree is healed first.
    pub async fn lookup(&self, caller: &Caller<'_>, place: Loc<'_>) -> Result<LookupResult> {
        let found = self.lookup_and_reconcile(caller, place).await?;
        if matches!(place, Loc::Inode(_)) || !found.readable.is_split_brain() {
            return Ok(found);
        }
        if Box::pin(self.handle_split_brain(&found)).await {
            return self.lookup_and_reconcile(caller, place).await;
        }
        // The good copy is on a disconnected brick (`afr_attempt_readsubvol_set`).
        if self.quorum_count() > 0 && !found.is_from_all { Err(Errno::NOTCONN) } else { Ok(found) }
    }

    /// Like a lookup by gfid, but through descriptors, which still reach a file that has been unlinked.
    pub async fn lookup_open(&self, gfid: Gfid, fds: &Fds) -> Result<LookupResult> {
        let epoch = self.readable_epoch();
        let request =
            |at: usize| Request::FStat(FStat { gfid, fd: fds[at], xdata: self.lookup_xdata.clone() });
        let answers = self.call(self.up(), &Caller::default(), &[], request).await;
        if !self.has_quorum(answers.succeeded()) {
            return Err(answers.error());
        }
        self.check_thin_arbiter(answers.replied()).await?;
        let mut replies: LookupReplies<'_> = Vec::new();
        for (at, answer) in answers.successes() {
            replies.push((at, decode_fstat(answer)?));
        }
        if replies.is_empty() { Err(answers.error()) } else { self.combine_lookups(&replies, epoch) }
    }

    async fn lookup_and_reconcile(&self, caller: &Caller<'_>, place: Loc<'_>) -> Result<LookupResult> {
        let mut look = self.lookup_once(caller, place).await;
        if matches!(look.1, Some(LookupMismatch::Attributes)) {
            look = self.lookup_once(caller, place).await;
        }
        if let ((Err(_), Some(LookupMismatch::Name)), Loc::Inode(gfid)) = (&look, place)
            && Box::pin(self.fill_path(gfid, Absence::Unexplained)).await
        {
            look = self.lookup_once(caller, place).await;
        }
        if let ((Err(Errno::NOTCONN), Some(LookupMismatch::Name)), Loc::Inode(gfid)) = (&look, place) {
            Box::pin(self.await_removal(gfid)).await;
            look = self.lookup_once(caller, place).await;
        }
        match (look, place) {
            ((_, Some(LookupMismatch::Name)), Loc::Name(parent, name)) => {
                let reconcile = || Box::pin(self.reconcile_name(caller, parent, name));
                match reconcile().await {
                    Err(Errno::NOTCONN) if Box::pin(self.fill_name(parent, name)).await => reconcile().await,
                    found => found,
                }
            }
            // No changelog records this difference, so the self-heal daemon will not find it.
            ((Ok(found), Some(LookupMismatch::Attributes)), _) => {
                self.heal_in_background(found.attributes.gfid);
                Ok(found)
            }
            ((found, _), _) => found,
        }
    }

    /// Removes a directory from the bricks that have it empty and without a gfid. Such a copy may carry the
    /// MDS mark, but has missed every change since its MKDIR, so it must be made again and not adopted.
    pub async fn remove_half_made_directory(&self, caller: &Caller<'_>, parent: Gfid, name: &[u8]) {
        let lookups = self.call_lookup(self.up(), caller, Loc::Name(parent, name)).await;
        let removal = |_| Request::RmDir(RmDir { parent, name: name.into(), ..RmDir::default() });
        // A directory with contents was put on the brick by hand. It stays, and gets a gfid.
        self.call(lookups.failed_with(Errno::NODATA), caller, &[], removal).await;
    }

    /// Decodes the successful replies. Fails with ENOTCONN unless a quorum has replied.
    fn decode_lookups<'a>(&self, replies: &'a Replies) -> Result<LookupReplies<'a>> {
        if !self.has_quorum(replies.replied()) {
            return Err(Errno::NOTCONN);
        }
        replies.successes().map(|(place, answer)| Ok((place, answer.decode()?.0))).collect()
    }

    async fn lookup_once(
        &self,
        caller: &Caller<'_>,
        place: Loc<'_>,
    ) -> (Result<LookupResult>, Option<LookupMismatch>) {
        let epoch = self.readable_epoch();
        let answers = self.call_lookup(self.up(), caller, place).await;
        for brick in self.all().difference(answers.replied()).iter() {
            self.missed_lookups.record(brick, self.clock());
        }
        let arbitrated = self.check_thin_arbiter(answers.replied()).await;
        let replies = match arbitrated.and_then(|()| self.decode_lookups(&answers)) {
            Ok(replies) => replies,
            Err(errno) => return (Err(errno), None),
        };
        // A brick was killed after creating the name but before setting its gfid.
        let is_half_made = self.replica_count() > 1 && answers.errors().any(|errno| errno == Errno::NODATA);
        if replies.is_empty() {
            // A replaced brick is empty, so its ENOENT counts only if it is a source for the parent
            // directory.
            if let Loc::Name(parent, _) = place
                && answers.replied() != self.all()
            {
                match Box::pin(self.entry_readable(caller, parent)).await {
                    Ok(sources) if sources.intersection(answers.replied()).is_empty() => {
                        return (Err(Errno::IO), None);
                    }
                    Ok(_) => {}
                    Err(errno) => return (Err(errno), None),
                }
            }
            return (Err(answers.error()), is_half_made.then_some(LookupMismatch::Name));
        }
        let found = self.combine_lookups(&replies, epoch);
        let all = self.all();
        let absent = answers.absent();
        let mismatch = if is_half_made || !absent.is_empty() || differ(&replies, all, |found| found.gfid) {
            Some(LookupMismatch::Name)
        } else {
            let unblamed = |counter| all.difference(self.accused(&replies, counter));
            let size = |found: &Iatt| (kind(found.mode) == FILE).then_some(found.size);
            (differ(&replies, unblamed(TransactionType::Data).intersection(self.data_bricks()), size)
                || differ(&replies, unblamed(TransactionType::Metadata), |it| (it.mode, it.uid, it.gid)))
            .then_some(LookupMismatch::Attributes)
        };
        let is_nameless = !absent.is_empty() && replies.iter().all(|(_, reply)| reply.body.pre.nlink == 0);
        match found {
            // The inode is being removed, or only a stale brick or a descriptor still has it.
            Err(_) if self.has_quorum(absent) || answers.succeeded().union(absent) == all || is_nameless => {
                (Err(answers.error()), mismatch)
            }
            found => (found, mismatch),
        }
    }

    /// The bricks that have all entries of `directory`.
    async fn entry_readable(&self, caller: &Caller<'_>, directory: Gfid) -> Result<BrickSet> {
        Ok(self.lookup_once(caller, Loc::Inode(directory)).await.0?.readable.data)
    }

    /// Resolves a name on which the bricks disagree, under an entry lock. A client may be changing the name,
    /// or may have died doing so without setting a dirty mark.
    async fn reconcile_name(&self, caller: &Caller<'_>, parent: Gfid, name: &[u8]) -> Result<LookupResult> {
        // If the heal fails otherwise, the directory's changelog decides below.
        let heal = || Box::pin(self.heal_name_and_former_names(parent, name));
        let is_split = self.up() == self.all()
            && match heal().await {
                Err(Errno::NOENT | Errno::STALE) => {
                    Box::pin(self.fill_path(parent, Absence::Unexplained)).await
                        && heal().await == Err(Errno::IO)
                }
                healed => healed == Err(Errno::IO),
            };
        let locks = vec![Lock::Entry { domain: &self.name, directory: parent, name }];
        let held = self.lock(locks).await?;
        let epoch = self.readable_epoch();
        let sources = self.entry_readable(caller, parent).await;
        let answers = self.call_lookup(held.holders(), caller, Loc::Name(parent, name)).await;
        self.unlock(held);
        if is_split && !answers.failed_with(Errno::NODATA).is_empty() {
            return Err(Errno::IO);
        }
        if matches!(sources, Err(Errno::NOENT | Errno::STALE))
            && !answers.succeeded().is_empty()
            && !Box::pin(self.is_in_parked_tree(answers.succeeded(), parent)).await
        {
            // If a power cut has taken the directory from the other bricks, its heal brings the name back.
            return Err(Errno::NOTCONN);
        }
        let sources = sources?;
        let mut replies = self.decode_lookups(&answers)?;
        let sources_with_name = bricks_of(&replies).intersection(sources);
        let sources_without_name = answers.absent().intersection(sources);
        if replies.is_empty() {
            return Err(answers.error());
        }
        if sources_with_name.is_empty()
            && !sources_without_name.is_empty()
            && !self.intersects_every_quorum(bricks_of(&replies))
        {
            // A source that lacks the name but is blamed for the inode's data may have lost the name in a
            // power failure.
            let may_have_lost_name =
                sources_without_name.difference(self.accused(&replies, TransactionType::Data)).is_empty();
            let may_be_outvoted = self.intersects_every_quorum(self.all().difference(answers.absent()));
            let is_undecided =
                may_have_lost_name && may_be_outvoted || Box::pin(self.is_undecided(parent, name)).await;
            return Err(if is_undecided { Errno::NOTCONN } else { Errno::NOENT });
        }
        let deciding = if sources_with_name.is_empty() { bricks_of(&replies) } else { sources_with_name };
        if differ(&replies, deciding, |found| found.gfid) {
            // A gfid split-brain: the name refers to different inodes on equally good bricks.
            return Err(Errno::IO);
        }
        let gfid =
            replies.iter().find(|(at, _)| deciding.contains(*at)).map(|(_, reply)| reply.body.pre.gfid);
        replies.retain(|(_, reply)| Some(reply.body.pre.gfid) == gfid);
        self.combine_lookups(&replies, epoch)
    }

    fn accused(&self, replies: &LookupReplies<'_>, counter: TransactionType) -> BrickSet {
        replies.iter().fold(BrickSet::NONE, |all, (_, it)| all.union(self.blamed_in(&it.xdata, counter)))
    }

    /// Whether a quorum blames `brick`. If every brick is blamed, self-heal picks its sources among those
    /// that no quorum blames.
    fn is_blamed_by_quorum(
        &self,
        replies: &LookupReplies<'_>,
        counter: TransactionType,
        brick: usize,
    ) -> bool {
        let accusers =
            replies.iter().filter(|(_, reply)| self.blamed_in(&reply.xdata, counter).contains(brick));
        self.has_quorum(accusers.map(|(by, _)| *by).collect())
    }

    /// Drops copies that are shorter than the longest clean one (`afr_accuse_smallfiles`). Appends are not
    /// flushed before the post-op, so a power failure can leave a short copy that no changelog blames. A
    /// dirty copy's size is ignored, because a write or truncation may be in progress.
    fn longest_copies(replies: &LookupReplies<'_>, among: BrickSet) -> BrickSet {
        let is_dirty = |reply: &Reply<'_, PrePost>| {
            TransactionType::Data.is_set(reply.xdata.get(DIRTY).and_then(Value::as_bytes).unwrap_or_default())
        };
        let copies = replies.iter().filter(|(at, _)| among.contains(*at));
        let size =
            copies.clone().filter(|(_, reply)| !is_dirty(reply)).map(|(_, reply)| reply.body.pre.size).max();
        copies.filter(|(_, reply)| Some(reply.body.pre.size) >= size).map(|(at, _)| *at).collect()
    }

    /// Combines the replies about one inode. Fails with ENOTCONN unless a quorum has the inode: fewer bricks
    /// may not know that they are stale.
    fn combine_lookups(&self, replies: &LookupReplies<'_>, epoch: ReadableEpoch) -> Result<LookupResult> {
        let present = bricks_of(replies);
        ensure(self.has_quorum(present), Errno::NOTCONN)?;
        let Iatt { gfid, mode, .. } = replies[0].1.body.pre;
        let unblamed = |counter| present.difference(self.accused(replies, counter));
        let data = match kind(mode) {
            DIRECTORY if unblamed(TransactionType::Entry).is_empty() && present == self.all() => {
                let sane = replies.iter().filter(|(at, reply)| {
                    !self.blamed_in(&reply.xdata, TransactionType::Entry).contains(*at)
                });
                sane.map(|(at, _)| *at)
                    .filter(|at| !self.is_blamed_by_quorum(replies, TransactionType::Entry, *at))
                    .collect()
            }
            DIRECTORY => unblamed(TransactionType::Entry),
            _ => {
                let current = unblamed(TransactionType::Data).intersection(self.data_bricks());
                Self::longest_copies(replies, intact_if_any(replies, current))
            }
        };
        let mut readable = Readable::new(data, unblamed(TransactionType::Metadata), epoch);
        self.apply_heal_policy(gfid, mode, present, &mut readable);
        let choice = readable.is_split_brain().then(|| self.split_brain_choice(&gfid)).flatten();
        // A file without good data is unreadable, but its good metadata still has the size of a sharded file.
        let good_metadata =
            if choice.is_some() { BrickSet::NONE } else { unblamed(TransactionType::Metadata) };
        let best = |counter, first: BrickSet, second: BrickSet| {
            let is_ruled_out = |at| {
                first.is_empty()
                    && (self.is_blamed_by_quorum(replies, counter, at)
                        || counter == TransactionType::Data && !self.data_bricks().contains(at))
            };
            let rank =
                |at: usize| (choice != Some(at), !first.contains(at), is_ruled_out(at), !second.contains(at));
            &replies.iter().min_by_key(|(at, _)| rank(*at)).expect("a quorum of bricks has replied").1
        };
        // One brick may have the good data and another the good metadata.
        let contents = best(TransactionType::Data, readable.data, readable.metadata);
        let access =
            |(_, it): &(usize, Reply<'_, PrePost>)| (it.body.pre.mode, it.body.pre.uid, it.body.pre.gid);
        let agreeing = good_metadata.majority_by(|at| replies.iter().find(|it| it.0 == at).map(access));
        let reply = best(TransactionType::Metadata, agreeing, readable.data);
        let Iatt { mode, uid, gid, .. } = reply.body.pre;
        // A read updates the atime only on the brick that serves it.
        let atimes =
            (replies.iter().filter(|(at, _)| readable.data.intersection(readable.metadata).contains(*at)))
                .map(|(_, reply)| (reply.body.pre.atime, reply.body.pre.atime_nsec));
        let (atime, atime_nsec) =
            atimes.max().unwrap_or((contents.body.pre.atime, contents.body.pre.atime_nsec));
        let mut requested = RequestedXattrs::default();
        if !self.requested_xattrs.is_empty() && kind(mode) == FILE {
            let is_source = |at: usize, other| good_metadata.contains(at) || std::ptr::eq(other, reply);
            let sources: BrickSet =
                replies.iter().filter(|(at, other)| is_source(*at, other)).map(|(at, _)| *at).collect();
            // A replica that fewer bricks blame is a source again while those are down.
            let is_stale = |at: &usize| self.is_blamed_by_quorum(replies, TransactionType::Metadata, *at);
            let stale = self.accused(replies, TransactionType::Metadata).filter(is_stale);
            let xdata = replies.iter().map(|(at, reply)| (*at, &reply.xdata));
            let is_complete = sources.union(stale) == self.all();
            let blamed = present.difference(sources);
            requested = RequestedXattrs::new(self.requested_xattrs, xdata, is_complete).without(blamed);
        }
        let sizes =
            replies.iter().filter(|(at, _)| readable.data.contains(*at)).map(|(_, it)| it.body.pre.size);
        Ok(LookupResult {
            longest: sizes.fold(contents.body.pre.size, u64::max),
            requested,
            attributes: Iatt { mode, uid, gid, atime, atime_nsec, ..contents.body.pre },
            is_from_all: present == self.all(),
            has_stale_metadata: good_metadata.is_empty() && choice.is_none() && present != self.all(),
            ..LookupResult::new(&reply.body.pre, &reply.xdata, readable)
        })
    }
}
