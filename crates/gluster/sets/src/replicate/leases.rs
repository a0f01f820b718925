//! Replica-set-wide use of the lease sessions: checking leases, and prefetching and listing directories.

use std::collections::BTreeSet;
use std::time::Duration;

use futures_util::future::join_all;
use gluster_format::Gfid;
use gluster_format::dict::Value;
use gluster_format::lease::Facts;
use gluster_format::rpc::Caller;

use super::Replicate;
use super::{ANONYMOUS_INODE_DIR_PREFIX, DIRTY};
use crate::brick_set::BrickSet;
use crate::inode::Inode;
use crate::operation::Loc;
use crate::session::{CachedDirEntry, CompoundPurpose, LeaseCoverage, LogicalTime, Session};

/// A brick reports no facts of an inode whose changelog blames another brick.
fn is_clean(facts: &Facts<'_>) -> bool {
    facts.xattrs.get(DIRTY).and_then(Value::as_bytes).is_none_or(|mark| mark.iter().all(|byte| *byte == 0))
}

impl Replicate {
    pub(super) fn with_session<T>(
        &self,
        member: usize,
        look: impl Fn(&mut Session, Duration) -> Option<T>,
    ) -> Option<T> {
        let mut seen = None;
        let number = self.bricks[member].number;
        self.transport.with_session(number, &mut |session, now| seen = look(session, now));
        seen
    }

    /// Whether all bricks are connected with leases, and their sessions pass `check`.
    fn all_sessions(&self, check: impl Fn(&mut Session, Duration) -> bool) -> bool {
        let passes = |member| self.with_session(member, |it, now| Some(check(it, now))) == Some(true);
        self.all().iter().all(passes)
    }

    fn for_each_session(&self, mut act: impl FnMut(&mut Session, Duration)) {
        self.bricks.iter().for_each(|brick| self.transport.with_session(brick.number, &mut act));
    }

    /// Whether all bricks are known to have the inode, with clean changelogs.
    pub fn is_healthy_under_lease(&self, gfid: &Gfid) -> bool {
        self.all_sessions(|it, _| it.cached_facts(gfid).is_some_and(|facts| is_clean(&facts)))
    }

    /// Makes the next lookup of a directory reach the bricks. No lease is recalled for a change made directly on a disk.
    pub fn forget_attributes(&self, directory: &Gfid) {
        self.for_each_session(|session, _| session.forget_attributes(directory));
    }

    /// Whether every connected brick has negotiated leases.
    pub fn has_leases(&self) -> bool {
        self.up().iter().all(|member| self.with_session(member, |_, _| Some(())).is_some())
    }

    /// Whether all bricks are connected, and can postpone the flush of an RMDIR until the name is reused.
    pub fn flushes_on_reuse(&self) -> bool {
        self.all_sessions(|_, _| true)
    }

    /// Whether every brick that grants leases has held one on `gfid` for this client without interruption
    /// since `since`.
    pub(super) fn is_leased_since(&self, gfid: &Gfid, since: LogicalTime) -> bool {
        let cover = |member| self.with_session(member, |session, _| Some(session.coverage(gfid, since)));
        self.all().iter().filter_map(cover).all(|cover| matches!(cover, LeaseCoverage::Until(_)))
    }

    /// Whether the leases of all bricks prove that the inode has not changed after `since`.
    pub fn is_unchanged_since(&self, gfid: &Gfid, since: LogicalTime) -> bool {
        self.all_sessions(|it, now| it.is_unchanged_since(now, gfid, since))
    }

    /// Prefetches a directory's entries into each connected brick's session cache, as far as the bricks
    /// allow.
    pub async fn prefetch_directory(&self, caller: &Caller<'_>, directory: &Gfid) {
        let prefetch = async |member: usize| {
            let mut last = None;
            while let Some(page) =
                self.with_session(member, |session, _| session.next_page(directory, last.is_none()))
            {
                // The previous page was refused, or a concurrent change invalidated it.
                if last.replace(page.offset).is_some_and(|last| last == page.offset || page.offset == 0) {
                    return;
                }
                let number = self.bricks[member].number;
                let purpose = CompoundPurpose::Prefetch(&page);
                let _ = self.transport.call_session(number, caller, purpose).await;
            }
        };
        join_all(self.up().iter().map(prefetch)).await;
    }

    /// Lists the next batch of a directory, in the order of names, from the session cache of a brick with good entries.
    /// `after` is empty for the first. Returns `None` if no such cache is complete.
    pub async fn cached_listing(
        &self,
        caller: &Caller<'_>,
        directory: &Inode,
        after: &[u8],
    ) -> Option<Vec<CachedDirEntry>> {
        let members = self.readable(directory).await.ok()?.data;
        if after.is_empty() {
            for name in self.disputed_listed_names(&directory.gfid, members) {
                // The lookup heals the name. If it fails, the name is listed as one brick has it.
                let _ = Box::pin(self.lookup(caller, Loc::Name(directory.gfid, &name))).await;
            }
        }
        let batch = (after, self.transport.listing_batch());
        members.iter().find_map(|member| {
            self.with_session(member, |session, now| session.listing(now, caller, &directory.gfid, batch))
        })
    }

    /// The names that only some of `members` list. Nothing blames a brick for what it has lost in a power cut.
    fn disputed_listed_names(&self, directory: &Gfid, members: BrickSet) -> BTreeSet<Vec<u8>> {
        // A name has no zero byte, and one allocation for all takes a fraction of the memory.
        let copy = |session: &mut Session, _| {
            Some(session.cached_names(directory)?.flat_map(|name| name.iter().chain(&[0])).copied().collect())
        };
        let mut lists: Vec<Vec<u8>> = members.iter().filter_map(|it| self.with_session(it, copy)).collect();
        lists.dedup();
        let dispute = |pair: &[Vec<u8>]| -> Vec<Vec<u8>> {
            let [own, theirs] = [0, 1].map(|at| BTreeSet::from_iter(pair[at].split(|byte| *byte == 0)));
            own.symmetric_difference(&theirs).map(|name| name.to_vec()).collect()
        };
        let disputed = lists.windows(2).flat_map(dispute);
        disputed.filter(|name| !name.starts_with(ANONYMOUS_INODE_DIR_PREFIX.as_bytes())).collect()
    }
}
