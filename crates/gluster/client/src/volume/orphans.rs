//! Finds what interrupted removals have left on single bricks: a name, or only a file's gfid handle.

use futures_util::future::join_all;
use gluster_format::Gfid;
use gluster_format::brick::{ASKS_PRESENCE, OPEN_COUNT, UNLINKED_LOOKUP};
use gluster_format::dict::{Dict, Value};
use gluster_format::fop::{Link, Lookup, PrePost, Reply, Request, Unlink};
use gluster_format::rpc::Caller;

use super::Volume;
use crate::brick_set::BrickSet;
use crate::errno::{ensure, optional};
use crate::healer_client::HealerClient;
use crate::inode::is_link;
use crate::keys::internal_xdata;
use crate::layout::LINK;
use crate::subvolume::Subvolume;
use crate::{Errno, RawReply, Result};

/// The bricks that have the file, if every brick has replied and none has it open or under a name.
async fn orphans_on(subvolume: &Subvolume, gfid: Gfid) -> BrickSet {
    let xdata: Dict<'_> =
        Dict::from_iter([OPEN_COUNT, ASKS_PRESENCE].map(|key| (key.as_bytes(), Value::Uint(4))));
    let request = |_| Request::Lookup(Lookup { gfid, xdata: xdata.clone(), ..Lookup::default() });
    let all = BrickSet::first(subvolume.member_count());
    let replies = subvolume.call(all, &Caller::default(), &[], request).await;
    let is_orphan = |answer: &RawReply| {
        let decoded = answer.decode::<Reply<'_, PrePost>>();
        decoded.is_ok_and(|(it, _)| it.body.pre.nlink == 0 && it.xdata.number(OPEN_COUNT) == Some(0))
    };
    let is_certain = replies.succeeded().union(replies.absent()) == all
        && replies.successes().all(|(_, it)| is_orphan(it));
    if is_certain { replies.succeeded() } else { BrickSet::NONE }
}

impl Volume {
    /// Passes to `take` the names that any connected brick has in a directory, some of them several times. Fails
    /// with ENOTCONN if names may be missing.
    pub(crate) async fn list_every_copy(&self, directory: Gfid, mut take: impl FnMut(&[u8])) -> Result<()> {
        let epoch = self.transport.epoch();
        let bricks = (0..self.subvolumes.len()).flat_map(|at| self.subvolumes[at].brick_numbers());
        for brick in bricks.filter(|brick| self.transport.connection(*brick).is_some()) {
            let client = HealerClient::new(&self.transport, brick);
            let Some(mut reader) = optional(client.open_directory(directory).await)? else { continue };
            while let Some(names) = reader.next_names().await? {
                names.iter().for_each(|name| take(name));
            }
        }
        let is_whole = self.transport.epoch() == epoch && self.health().unavailable_subvolumes().is_empty();
        ensure(is_whole, Errno::NOTCONN)
    }

    /// Removes the orphaned handles of a file. No request does that, so the file gets the unused `name` in
    /// `parent` and loses it again, as it does if an interrupted attempt has left that name. Returns whether anything
    /// was removed. A disperse set outvotes such a brick instead.
    pub(crate) async fn remove_orphaned_handles(
        &self,
        gfid: Gfid,
        parent: Gfid,
        name: &[u8],
    ) -> Result<bool> {
        let root = &Caller::default();
        let mut has_removed = false;
        let link = |_| {
            Request::Link(Link { gfid, new_parent: parent, new_name: name.into(), xdata: internal_xdata() })
        };
        let lookup = |_| Request::Lookup(Lookup { parent, name: name.into(), ..Lookup::default() });
        let unlink =
            |_| Request::Unlink(Unlink { parent, name: name.into(), flags: 0, xdata: internal_xdata() });
        for (at, set) in self.subvolumes.iter().enumerate().filter(|(_, it)| !it.hides_bricks()) {
            let all = BrickSet::first(set.member_count());
            let orphans = orphans_on(set, gfid).await;
            if orphans.is_empty() && set.call(all, root, &[], lookup).await.succeeded().is_empty() {
                continue;
            }
            // Without the lock, self-heal could spread the name.
            let held = set.lock(self.entry_transaction(at, parent, name).locks).await?;
            set.call(orphans, root, &[], link).await;
            has_removed |= !set.call(all, root, &[], unlink).await.succeeded().is_empty();
            set.unlock(held);
        }
        Ok(has_removed)
    }

    /// Asks every brick for a file. Fails with ENOTCONN if a subvolume has no quorum.
    pub(crate) async fn presence(&self, gfid: Gfid) -> Result<Presence> {
        if self.inodes.find(&gfid).is_some_and(|inode| inode.is_unlinked() && inode.is_open()) {
            return Ok(Presence::Lingering);
        }
        let mut all: Vec<Presence> = Vec::new();
        let searches = self.subvolumes.iter().map(|subvolume| presence_on(subvolume, gfid));
        for (subvolume, found) in self.subvolumes.iter().zip(join_all(searches).await) {
            all.push(match found? {
                Presence::Linked if subvolume.healer().hides_missing_name(gfid).await => Presence::Lingering,
                found => found,
            });
        }
        let by_priority = [Presence::Linked, Presence::Lingering, Presence::Partial, Presence::Unseen];
        Ok(by_priority.into_iter().find(|presence| all.contains(presence)).unwrap_or(Presence::Absent))
    }
}

/// What the bricks have of a file.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum Presence {
    /// Every brick of a subvolume has the file under a name.
    Linked,
    /// A majority of the replicas has the file under a name, and the others lack it. That can last, if self-heal
    /// keeps the file in the anonymous inode directory.
    Partial,
    /// The file is unlinked but open, or too few of its bricks are known to have it.
    Lingering,
    /// No connected brick has the file, but a disconnected one may.
    Unseen,
    Absent,
}

async fn presence_on(subvolume: &Subvolume, gfid: Gfid) -> Result<Presence> {
    let xdata: Dict<'_> =
        Dict::from_iter([UNLINKED_LOOKUP, LINK, ASKS_PRESENCE].map(|key| (key.as_bytes(), Value::Uint(1))));
    let request = |_| Request::Lookup(Lookup { gfid, xdata: xdata.clone(), ..Lookup::default() });
    let all = BrickSet::first(subvolume.member_count());
    let replies = subvolume.call(all, &Caller::default(), &[], request).await;
    let replied = replies.succeeded().union(replies.absent());
    let mut present = BrickSet::NONE;
    let mut linked = BrickSet::NONE;
    for (member, answer) in replies.successes() {
        let (reply, _) = answer.decode::<Reply<'_, PrePost>>()?;
        if !is_link(&reply.body.pre) || !reply.xdata.contains(LINK) {
            present = present.with(member);
            linked = if reply.body.pre.nlink > 0 { linked.with(member) } else { linked };
        }
    }
    match () {
        () if replied.is_empty() || !subvolume.has_quorum(replied) => Err(Errno::NOTCONN),
        () if linked == all => Ok(Presence::Linked),
        () if replied == all && present == linked && 2 * linked.len() > all.len() => Ok(Presence::Partial),
        () if !present.is_empty() => Ok(Presence::Lingering),
        () => Ok(if replied == all { Presence::Absent } else { Presence::Unseen }),
    }
}
