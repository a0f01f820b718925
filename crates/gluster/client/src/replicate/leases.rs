//! Replica-set-wide use of the lease sessions: checking leases, and prefetching and listing directories.

use std::time::Duration;

use futures_util::future::join_all;
use gluster_format::Gfid;
use gluster_format::rpc::Caller;

use super::Replicate;
use crate::inode::Inode;
use crate::session::{CachedDirEntry, CompoundPurpose, LeaseCoverage, LogicalTime, Session};

impl Replicate {
    pub(super) fn with_session<T>(
        &self,
        member: usize,
        look: impl Fn(&mut Session, Duration) -> Option<T>,
    ) -> Option<T> {
        let mut seen = None;
        self.transport
            .with_session(self.bricks[member].number, &mut |session, now| seen = look(session, now));
        seen
    }

    /// Makes the next lookup of a directory reach the bricks. No lease is recalled for a change made directly on a disk.
    pub fn forget_attributes(&self, directory: &Gfid) {
        for brick in &self.bricks {
            self.transport.with_session(brick.number, &mut |session, _| session.forget_attributes(directory));
        }
    }

    /// Whether every connected brick has negotiated leases.
    pub fn has_leases(&self) -> bool {
        self.up().iter().all(|member| self.with_session(member, |_, _| Some(())).is_some())
    }

    /// Whether all bricks are connected, and can postpone the flush of an RMDIR until the name is reused.
    pub fn flushes_on_reuse(&self) -> bool {
        self.all()
            .iter()
            .all(|member| self.with_session(member, |it, _| Some(it.flushes_on_reuse())) == Some(true))
    }

    /// Whether every brick that grants leases has held one on `gfid` for this client without interruption
    /// since `since`.
    pub(super) fn is_leased_since(&self, gfid: &Gfid, since: LogicalTime) -> bool {
        let cover = |member| self.with_session(member, |session, _| Some(session.coverage(gfid, since)));
        self.all().iter().filter_map(cover).all(|cover| matches!(cover, LeaseCoverage::Until(_)))
    }

    /// Whether the leases of all bricks prove that the inode has not changed after `since`.
    pub fn is_unchanged_since(&self, gfid: &Gfid, since: LogicalTime) -> bool {
        self.all().iter().all(|member| {
            self.with_session(member, |it, now| Some(it.is_unchanged_since(now, gfid, since))) == Some(true)
        })
    }

    /// Prefetches a directory's entries into each connected brick's session cache, as far as the bricks
    /// allow.
    pub async fn prefetch_directory(&self, caller: &Caller<'_>, directory: &Gfid) {
        let survey = async |member: usize| {
            let mut last = None;
            while let Some(page) =
                self.with_session(member, |session, _| session.next_page(directory, last.is_none()))
            {
                // The previous page was refused, or a concurrent change invalidated it.
                if last.replace(page.offset).is_some_and(|last| last == page.offset || page.offset == 0) {
                    return;
                }
                let _ = self
                    .transport
                    .call_session(self.bricks[member].number, caller, CompoundPurpose::Survey(&page))
                    .await;
            }
        };
        join_all(self.up().iter().map(survey)).await;
    }

    /// Lists a directory from the session cache of a brick with good entries. Returns `None` if no such cache
    /// is complete.
    pub async fn cached_listing(
        &self,
        caller: &Caller<'_>,
        directory: &Inode,
    ) -> Option<Vec<CachedDirEntry>> {
        let members = self.readable(directory).await.ok()?.data;
        members.iter().find_map(|member| {
            self.with_session(member, |session, now| session.listing(now, caller, &directory.gfid))
        })
    }
}
