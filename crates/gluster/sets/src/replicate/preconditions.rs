//! Keeps an entry operation from having different effects on good and stale bricks.

use gluster_format::Gfid;
use gluster_format::fop::Request;

use super::transaction::bricks_with;
use super::{Replicate, Transaction};
use crate::errno::ensure;
use crate::lock::HeldLocks;
use crate::operation::Loc;
use crate::{Errno, Result};

impl Replicate {
    /// Heals the locked names where that may be needed, and fails if `request` could succeed on only some bricks.
    pub(super) async fn check_preconditions(
        &self,
        held: &HeldLocks<'_>,
        transaction: &Transaction<'_>,
        request: &Request<'_>,
    ) -> Result<()> {
        // A brick that has just reconnected may hold a different inode under the name, and the only good copy
        // of that inode.
        let has_rejoined =
            held.members.iter().any(|brick| self.missed_lookups.is_recent(brick, self.clock()));
        if has_rejoined && matches!(request, Request::Rename(_) | Request::Unlink(_)) {
            Box::pin(self.heal_locked_names(held.members, &transaction.targets)).await;
        }
        if (has_rejoined || held.members != self.all())
            && let Request::Link(link) = request
            && Box::pin(self.check_name_is_free(held, link.new_parent, &link.new_name)).await.is_err()
        {
            Box::pin(self.heal_locked_names(held.members, &transaction.targets)).await;
            Box::pin(self.check_name_is_free(held, link.new_parent, &link.new_name)).await?;
        }
        if (has_rejoined || held.members != self.all())
            && let Request::Rename(rename) = request
        {
            Box::pin(self.check_name_is_agreed(held, rename.old_parent, &rename.old_name)).await?;
        }
        // A stale brick alone would carry out the rename, and could later vouch for the absence of the old name.
        if let Some(target) = transaction.removed_directory()
            && matches!(request, Request::Rename(_))
        {
            Box::pin(self.check_removable(target)).await?;
        }
        Ok(())
    }

    /// Fails with EEXIST if so many bricks have the name that a link cannot reach a quorum. On the other
    /// bricks the failed link would outlive the file's removal, and self-heal could take it for half of a
    /// rename. Undoing it afterwards is unsafe while a brick is down.
    async fn check_name_is_free(&self, held: &HeldLocks<'_>, parent: Gfid, name: &[u8]) -> Result<()> {
        let taken = self.call_lookup(held.members, &held.owner, Loc::Name(parent, name)).await.succeeded();
        ensure(self.has_quorum(held.members.difference(taken)), Errno::EXIST)
    }

    /// Fails with ENOTCONN if a name exists, but no quorum has one inode under it. A rename would fail, and give a
    /// stale brick's inode a name that no changelog condemns.
    async fn check_name_is_agreed(&self, held: &HeldLocks<'_>, parent: Gfid, name: &[u8]) -> Result<()> {
        let inodes = self.call_lookup(held.members, &held.owner, Loc::Name(parent, name)).await.inodes();
        let is_agreed = |(_, gfid): &(usize, Gfid)| self.has_quorum(bricks_with(&inodes, *gfid));
        ensure(inodes.is_empty() || inodes.iter().any(is_agreed), Errno::NOTCONN)
    }
}
