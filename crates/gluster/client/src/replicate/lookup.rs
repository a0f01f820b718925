//! LOOKUP on all bricks of a replica set, and the handling of replies that disagree.

use std::sync::atomic::Ordering;

use gluster_format::Gfid;
use gluster_format::dict::Value;
use gluster_format::fop::{Lookup, PrePost, Reply, Request};
use gluster_format::iatt::Iatt;
use gluster_format::rpc::Caller;

use super::{Answers, Counter, DIRTY, Found, Lock, Place, Readable, Replicate};
use crate::inode::{DIRECTORY, FILE, kind};
use crate::layout::{LAYOUT, LINK, METADATA, Part, RENAME, VOLUME_COMMIT};
use crate::members::Members;
use crate::{Errno, Moment};

/// An operation normally acts on the result of a lookup within this many seconds.
const LOOKUP_AGE_S: u64 = 10;

/// The successful LOOKUP replies, with their replica indices.
type Replies<'a> = Vec<(usize, Reply<'a, PrePost>)>;

/// A disagreement between the bricks that one round of LOOKUP cannot settle.
enum Doubt {
    /// The bricks disagree on whether the name exists, or on its gfid.
    Name,
    /// Unblamed bricks have different attributes. A heal may have started after the sink's reply and finished
    /// before the source's.
    Attributes,
}

fn places(replies: &Replies<'_>) -> Members {
    replies.iter().map(|(place, _)| *place).collect()
}

fn differ<K: PartialEq>(replies: &Replies<'_>, among: Members, key: impl Fn(&Iatt) -> K) -> bool {
    let mut keys = replies.iter().filter(|(at, _)| among.has(*at)).map(|(_, reply)| key(&reply.body.pre));
    keys.next().is_some_and(|first| keys.any(|other| other != first))
}

impl Replicate {
    /// Looks up a name or gfid on all connected bricks. A name on which they disagree is healed first.
    pub async fn lookup(&self, caller: &Caller<'_>, place: Place<'_>) -> Result<Found, Errno> {
        let found = self.look_up(caller, place).await?;
        if matches!(place, Place::Inode(_)) || !found.readable.is_split() {
            return Ok(found);
        }
        if Box::pin(self.meet_split_brain(&found)).await {
            return self.look_up(caller, place).await;
        }
        // The good copy is on a disconnected brick (`afr_attempt_readsubvol_set`).
        if self.majority() > 0 && !found.is_from_all { Err(Errno::NOTCONN) } else { Ok(found) }
    }

    async fn look_up(&self, caller: &Caller<'_>, place: Place<'_>) -> Result<Found, Errno> {
        let mut look = self.look_once(caller, place).await;
        if matches!(look.1, Some(Doubt::Attributes)) {
            look = self.look_once(caller, place).await;
        }
        match (look, place) {
            ((_, Some(Doubt::Name)), Place::Name(parent, name)) => {
                Box::pin(self.settle_name(caller, parent, name)).await
            }
            ((found, _), _) => found,
        }
    }

    pub(super) async fn ask_for(&self, whom: Members, caller: &Caller<'_>, place: Place<'_>) -> Answers {
        let request = |_| {
            let xdata = self.wishes.clone();
            Request::Lookup(match place {
                Place::Name(parent, name) => Lookup { parent, name: name.into(), xdata, ..Lookup::default() },
                Place::Inode(gfid) => Lookup { gfid, xdata, ..Lookup::default() },
            })
        };
        self.ask(whom, caller, &[], request).await
    }

    /// Whether a recent lookup got no reply from this brick, so that its entries were not checked.
    pub(super) fn was_unheard(&self, brick: usize) -> bool {
        self.bricks[brick].unheard_at_s.load(Ordering::Relaxed) + LOOKUP_AGE_S > self.clock().as_secs()
    }

    /// Decodes the successful replies. Fails with ENOTCONN unless a quorum has replied.
    fn replies<'a>(&self, answers: &'a Answers) -> Result<Replies<'a>, Errno> {
        if !self.has_quorum(answers.heard()) {
            return Err(Errno::NOTCONN);
        }
        answers.each().map(|(place, answer)| Ok((place, answer.read()?.0))).collect()
    }

    async fn look_once(
        &self,
        caller: &Caller<'_>,
        place: Place<'_>,
    ) -> (Result<Found, Errno>, Option<Doubt>) {
        let epoch = self.trust_epoch();
        let answers = self.ask_for(self.up(), caller, place).await;
        for brick in self.all().minus(answers.heard()).iter() {
            self.bricks[brick].unheard_at_s.store(self.clock().as_secs(), Ordering::Relaxed);
        }
        let replies = match self.replies(&answers) {
            Ok(replies) => replies,
            Err(errno) => return (Err(errno), None),
        };
        // A brick was killed after creating the name but before setting its gfid.
        let is_half_made = self.size() > 1 && answers.errors().any(|errno| errno == Errno::NODATA);
        if replies.is_empty() {
            // A replaced brick is empty, so its ENOENT counts only if it is a source for the parent
            // directory.
            if let Place::Name(parent, _) = place
                && answers.heard() != self.all()
            {
                match Box::pin(self.entry_readable(caller, parent)).await {
                    Ok(sources) if sources.and(answers.heard()).is_empty() => return (Err(Errno::IO), None),
                    Ok(_) => {}
                    Err(errno) => return (Err(errno), None),
                }
            }
            return (Err(answers.error()), is_half_made.then_some(Doubt::Name));
        }
        let found = self.found(&replies, epoch);
        let doubt = if is_half_made
            || !answers.absent().is_empty()
            || differ(&replies, self.all(), |found| found.gfid)
        {
            Some(Doubt::Name)
        } else {
            let unblamed = |counter| self.all().minus(self.accused(&replies, counter));
            let size = |found: &Iatt| (kind(found.mode) == FILE).then_some(found.size);
            (differ(&replies, unblamed(Counter::Data).and(self.with_contents()), size)
                || differ(&replies, unblamed(Counter::Metadata), |found| (found.mode, found.uid, found.gid)))
            .then_some(Doubt::Attributes)
        };
        match found {
            // The inode is being removed, or only a stale brick still has it.
            Err(_)
                if self.has_quorum(answers.absent())
                    || answers.succeeded().or(answers.absent()) == self.all() =>
            {
                (Err(answers.error()), doubt)
            }
            found => (found, doubt),
        }
    }

    /// The bricks that have all entries of `directory`.
    async fn entry_readable(&self, caller: &Caller<'_>, directory: Gfid) -> Result<Members, Errno> {
        Ok(self.look_once(caller, Place::Inode(directory)).await.0?.readable.data)
    }

    /// Resolves a name on which the bricks disagree, under an entry lock. A client may be changing the name,
    /// or may have died doing so without setting a dirty mark.
    async fn settle_name(&self, caller: &Caller<'_>, parent: Gfid, name: &[u8]) -> Result<Found, Errno> {
        if self.up() == self.all() {
            // If the heal fails, the directory's changelog decides below.
            let _ = Box::pin(self.heal_name(parent, name)).await;
        }
        let held = self.lock(vec![Lock::Name { domain: &self.name, directory: parent, name }]).await?;
        let epoch = self.trust_epoch();
        let sources = self.entry_readable(caller, parent).await;
        let answers =
            self.ask_for(held.members.and(held.connected.lasting()), caller, Place::Name(parent, name)).await;
        self.unlock(held);
        let (sources, mut replies) = (sources?, self.replies(&answers)?);
        let knowing = places(&replies).and(sources);
        let deniers = answers.absent().and(sources);
        if replies.is_empty() {
            return Err(answers.error());
        }
        if knowing.is_empty() && !deniers.is_empty() && !self.outvote(places(&replies)) {
            // A source that lacks the name but is blamed for the inode's data may have lost the name in a
            // power failure.
            let is_suspect = deniers.minus(self.accused(&replies, Counter::Data)).is_empty();
            let may_be_outvoted = self.outvote(self.all().minus(answers.absent()));
            return Err(if is_suspect && may_be_outvoted { Errno::NOTCONN } else { Errno::NOENT });
        }
        let deciding = if knowing.is_empty() { places(&replies) } else { knowing };
        if differ(&replies, deciding, |found| found.gfid) {
            // A gfid split-brain: the name refers to different inodes on equally good bricks.
            return Err(Errno::IO);
        }
        let gfid = replies.iter().find(|(at, _)| deciding.has(*at)).map(|(_, reply)| reply.body.pre.gfid);
        replies.retain(|(_, reply)| Some(reply.body.pre.gfid) == gfid);
        self.found(&replies, epoch)
    }

    fn accused(&self, replies: &Replies<'_>, counter: Counter) -> Members {
        replies
            .iter()
            .map(|(_, reply)| self.blamed_in(&reply.xdata, counter))
            .fold(Members::NONE, Members::or)
    }

    /// Whether a quorum blames `brick`. If every brick is blamed, self-heal picks its sources among those
    /// that no quorum blames.
    fn is_convicted(&self, replies: &Replies<'_>, counter: Counter, brick: usize) -> bool {
        let accusers = replies.iter().filter(|(_, reply)| self.blamed_in(&reply.xdata, counter).has(brick));
        self.has_quorum(accusers.map(|(by, _)| *by).collect())
    }

    /// Drops copies that are shorter than the longest clean one (`afr_accuse_smallfiles`). Appends are not
    /// flushed before the post-op, so a power failure can leave a short copy that no changelog blames. A
    /// dirty copy's size is ignored, because a write or truncation may be in progress.
    fn longest(replies: &Replies<'_>, among: Members) -> Members {
        let is_dirty = |reply: &Reply<'_, PrePost>| {
            reply.xdata.get(DIRTY).and_then(Value::as_bytes).is_some_and(|mark| Counter::Data.is_set(mark))
        };
        let copies = replies.iter().filter(|(at, _)| among.has(*at));
        let size =
            copies.clone().filter(|(_, reply)| !is_dirty(reply)).map(|(_, reply)| reply.body.pre.size).max();
        copies.filter(|(_, reply)| Some(reply.body.pre.size) >= size).map(|(at, _)| *at).collect()
    }

    /// Combines the replies about one inode. Fails with ENOTCONN unless a quorum has the inode: fewer bricks
    /// may not know that they are stale.
    fn found(&self, replies: &Replies<'_>, epoch: (u64, Moment)) -> Result<Found, Errno> {
        let there = places(replies);
        if !self.has_quorum(there) {
            return Err(Errno::NOTCONN);
        }
        let Iatt { gfid, mode, .. } = replies[0].1.body.pre;
        let unblamed = |counter| there.minus(self.accused(replies, counter));
        let data = match kind(mode) {
            DIRECTORY if unblamed(Counter::Entry).is_empty() && there == self.all() => {
                let sane = replies
                    .iter()
                    .filter(|(at, reply)| !self.blamed_in(&reply.xdata, Counter::Entry).has(*at));
                sane.map(|(at, _)| *at)
                    .filter(|at| !self.is_convicted(replies, Counter::Entry, *at))
                    .collect()
            }
            DIRECTORY => unblamed(Counter::Entry),
            _ => Self::longest(replies, unblamed(Counter::Data).and(self.with_contents())),
        };
        let mut readable = Readable { data, metadata: unblamed(Counter::Metadata), epoch };
        self.review(gfid, mode, there, &mut readable);
        let choice = readable.is_split().then(|| self.split_brain_choice(&gfid)).flatten();
        let best = |counter, first: Members, second: Members| {
            let is_convicted = |at| {
                first.is_empty()
                    && (self.is_convicted(replies, counter, at)
                        || counter == Counter::Data && !self.with_contents().has(at))
            };
            let rank = |at: usize| (choice != Some(at), !first.has(at), is_convicted(at), !second.has(at));
            &replies.iter().min_by_key(|(at, _)| rank(*at)).expect("a quorum has it").1
        };
        // One brick may have the good data and another the good metadata.
        let (contents, reply) = (
            best(Counter::Data, readable.data, readable.metadata),
            best(Counter::Metadata, readable.metadata, readable.data),
        );
        let Iatt { mode, uid, gid, .. } = reply.body.pre;
        let bytes = |key: &str| reply.xdata.get(key).and_then(Value::as_bytes);
        Ok(Found {
            attributes: Iatt { mode, uid, gid, ..contents.body.pre },
            readable,
            is_from_all: there == self.all(),
            part: bytes(LAYOUT).and_then(Part::decode),
            commit: reply.xdata.text(VOLUME_COMMIT).and_then(|text| str::from_utf8(text).ok()?.parse().ok()),
            rename: bytes(RENAME).map(<[u8]>::to_vec),
            has_metadata: bytes(METADATA).is_some(),
            link: reply.xdata.text(LINK).map(|name| String::from_utf8_lossy(name).into_owned()),
        })
    }
}
