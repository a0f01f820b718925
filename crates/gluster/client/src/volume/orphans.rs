//! Finds what interrupted removals have left on single bricks: a name, or only a file's gfid handle.

use futures_util::future::join_all;
use gluster_format::Gfid;
use gluster_format::brick::{ASKS_PRESENCE, UNLINKED_LOOKUP};
use gluster_format::dict::{Dict, Value};
use gluster_format::rpc::Caller;
use gluster_sets::brick_set::BrickSet;
use gluster_sets::errno::{ensure, optional};
use gluster_sets::healer_client::HealerClient;
use gluster_sets::inode::is_link;
use gluster_sets::layout::LINK;
use gluster_sets::operation::Loc;
use gluster_sets::subvolume::Subvolume;

use super::Volume;
use crate::{Errno, Result};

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

    /// Removes the gfid handles that some replicas still have of a removed file, for which it borrows the unused `name` in
    /// `parent`. Returns whether anything was removed.
    pub(crate) async fn remove_orphaned_handles(
        &self,
        gfid: Gfid,
        parent: Gfid,
        name: &[u8],
    ) -> Result<bool> {
        let mut has_removed = false;
        for set in self.replica_sets() {
            has_removed |= set.remove_orphaned_handles(gfid, parent, name).await?;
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
    let xdata =
        Dict::from_iter([UNLINKED_LOOKUP, LINK, ASKS_PRESENCE].map(|key| (key.as_bytes(), Value::Uint(1))));
    let all = subvolume.members();
    let replies = subvolume.describe_copies(all, &Caller::default(), Loc::Inode(gfid), &xdata).await;
    let replied = replies.succeeded().union(replies.absent());
    let mut present = BrickSet::NONE;
    let mut linked = BrickSet::NONE;
    for (member, copy) in replies.successes() {
        if !is_link(&copy.attributes) || !copy.xattrs.contains(LINK) {
            present = present.with(member);
            linked = if copy.attributes.nlink > 0 { linked.with(member) } else { linked };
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
