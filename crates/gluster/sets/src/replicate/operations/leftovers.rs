//! Finishes the removals and renames that a dead client has made on only some replicas. A disperse set outvotes such
//! bricks instead.

use gluster_format::Gfid;
use gluster_format::brick::{ASKS_PRESENCE, OPEN_COUNT};
use gluster_format::dict::{Dict, Value};
use gluster_format::rpc::Caller;

use crate::Result;
use crate::brick_set::BrickSet;
use crate::errno::optional;
use crate::healer_client::rename_request;
use crate::keys::internal_xdata;
use crate::lock::Lock;
use crate::operation::{Description, Loc, NewEntry, Removal};
use crate::replicate::Replicate;

impl Replicate {
    /// The bricks that have the file, if every brick has replied and none has it open or under a name.
    async fn orphans(&self, gfid: Gfid) -> BrickSet {
        let xdata = Dict::from_iter([OPEN_COUNT, ASKS_PRESENCE].map(|key| (key.as_bytes(), Value::Uint(4))));
        let copies = self.describe_copies(self.all(), &Caller::default(), Loc::Inode(gfid), &xdata).await;
        let is_orphan =
            |copy: &Description| copy.attributes.nlink == 0 && copy.xattrs.number(OPEN_COUNT) == Some(0);
        let is_certain = copies.succeeded().union(copies.absent()) == self.all()
            && copies.successes().all(|(_, copy)| is_orphan(copy));
        if is_certain { copies.succeeded() } else { BrickSet::NONE }
    }

    /// Removes the orphaned handles of a file. No request does that, so the file gets the unused `name` in `parent` and
    /// loses it again, as it does if an interrupted attempt has left that name. Returns whether anything was removed.
    pub async fn remove_orphaned_handles(&self, gfid: Gfid, parent: Gfid, name: &[u8]) -> Result<bool> {
        let root = &Caller::default();
        let orphans = self.orphans(gfid).await;
        if orphans.is_empty() && self.holders_of_name(self.all(), root, (parent, name)).await.is_empty() {
            return Ok(false);
        }
        // Without the lock, self-heal could spread the name.
        let held = self.lock(self.entry_transaction(parent, name).locks).await?;
        let entry = NewEntry::new((parent, name), gfid, internal_xdata());
        self.call(orphans, root, &[], |_| entry.link_request()).await;
        let removal = Removal::new((parent, name), internal_xdata());
        let removed = self.call(self.all(), root, &[], |_| removal.unlink_request()).await;
        self.unlock(held);
        Ok(!removed.succeeded().is_empty())
    }

    /// Those of `bricks` that have a name, each with the inode that it leads to.
    async fn holders_of_name(
        &self,
        bricks: BrickSet,
        caller: &Caller<'_>,
        (parent, name): (Gfid, &[u8]),
    ) -> Vec<(usize, Gfid)> {
        let copies = self.describe_copies(bricks, caller, Loc::Name(parent, name), &Dict::default()).await;
        copies.successes().map(|(replica, copy)| (replica, copy.attributes.gfid)).collect()
    }

    /// Repeats an interrupted rename on the replicas that it has not reached. If it were left to self-heal, that would
    /// keep both names or find a split-brain at the new one.
    pub async fn rename_on_laggards(
        &self,
        caller: &Caller<'_>,
        [old, new]: [(Gfid, &[u8]); 2],
    ) -> Result<()> {
        if self.replica_count() == 1 {
            return Ok(());
        }
        let mut names = [old, new];
        names.sort_unstable();
        let locks = names.map(|(directory, name)| Lock::Entry { domain: &self.name, directory, name });
        let Some(held) = optional(self.lock(locks.into()).await)? else { return Ok(()) };
        let old_copies = self.holders_of_name(held.members, caller, old).await;
        let new_copies = self.holders_of_name(held.members, caller, new).await;
        let is_renamed =
            |gfid: Gfid| new_copies.iter().any(|copy| copy.1 == gfid && !old_copies.contains(copy));
        let lagging = old_copies.iter().filter(|copy| is_renamed(copy.1) && !new_copies.contains(copy));
        let laggards: BrickSet = lagging.map(|(at, _)| *at).collect();
        let replies = self.call(laggards, caller, &[], |_| rename_request(old, new)).await;
        self.unlock(held);
        replies.require(laggards)
    }
}
