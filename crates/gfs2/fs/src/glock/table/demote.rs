//! The transitions that give up a glock: other nodes' requests, and the decision when to grant them.

use std::time::Duration;

use threads::Instant;

use super::{EXPIRY_BATCH, GlockTable, IDLE_INODES_BACKLOG, IDLE_INODES_MAX, PageCacheState};
use crate::glock::name::{LockKind, LockMode, LockName};

/// A glock demotion or release that has been decided on and is yet to be carried out. The glock is marked as
/// changing its mode meanwhile.
#[derive(Clone, Copy, Debug)]
pub(in crate::glock) struct Demotion {
    pub name: LockName,
    pub mode: Option<LockMode>,
    /// The mode to keep, or `None` to release the glock.
    pub target: Option<LockMode>,
    /// This is the iopen glock of an inode that another node has tried to delete, and may have given up on.
    pub is_delete_requested: bool,
    /// The number of the latest transaction that has changed a block under the glock.
    pub changed_in: Option<u64>,
}

/// What the demote worker can do now about the glocks that other nodes have requested.
#[derive(Debug, Default)]
pub(in crate::glock) struct DemotePlan {
    pub demotions: Vec<Demotion>,
    /// The glocks whose pages must be invalidated before they can be demoted.
    pub page_invalidations: Vec<LockName>,
    /// Another node is freezing the file system, and this node must follow.
    pub must_freeze: bool,
    /// How long to wait before examining the demote requests again. Set if a requested glock is kept for now
    /// because this node is actively using it.
    pub retry_after: Option<Duration>,
}

impl GlockTable {
    /// Records that another node needs a glock in `mode`. Returns true for the iopen glock of an inode that
    /// this node still references.
    pub(in crate::glock) fn request_demote(&mut self, name: LockName, mode: LockMode, now: Instant) -> bool {
        let Some(glock) = self.glocks.get_mut(&name) else { return false };
        let wanted = self.demote_requests.entry(name).or_insert(mode);
        *wanted = mode.max(*wanted);
        if name.kind == LockKind::Inode {
            glock.tenure.note_request(now);
        }
        glock.is_delete_requested |= name.kind == LockKind::Iopen;
        name.kind == LockKind::Iopen && glock.is_in_use()
    }

    /// If the kernel's page cache holds pages that this glock protects, queues a demote request for the
    /// background thread that demotes glocks. Returns whether it queued one.
    pub(in crate::glock) fn request_demote_if_paged(&mut self, name: LockName, mode: LockMode) -> bool {
        let has_pages = self.has_cached_pages(name);
        if has_pages {
            self.demote_requests.insert(name, mode);
        }
        has_pages
    }

    /// Advances every demote request as far as possible. Requests for glocks that still have holders stay
    /// queued, and close their glocks to new holders.
    pub(in crate::glock) fn plan_demotions(&mut self, now: Instant) -> DemotePlan {
        self.expire_idle_inodes();
        let mut plan = DemotePlan::default();
        self.demote_requests.retain(|name, mode| {
            let Some(glock) = self.glocks.get_mut(name).filter(|glock| !glock.is_pinned) else {
                return false;
            };
            if glock.awaits_resends {
                return true;
            }
            if let Some(delay) = glock.tenure.poll(now) {
                plan.retry_after = Some(plan.retry_after.map_or(delay, |other| other.min(delay)));
                return true;
            }
            // If the other node only wants to read, this node can keep a shared lock.
            let target = (*mode == LockMode::Shared).then_some(LockMode::Shared);
            if glock.mode > target
                && glock.must_invalidate_pages(target, self.mapped.contains_key(&name.number))
            {
                if glock.page_cache == PageCacheState::Cached {
                    glock.page_cache = PageCacheState::Invalidating { has_new_pages: false, is_retry: false };
                    plan.page_invalidations.push(*name);
                }
                // Admit holders again: page reads in progress must finish, and dirty pages must be written back.
                glock.is_demote_pending = false;
                return true;
            }
            if *name == LockName::FREEZE && target.is_none() && !glock.is_changing && glock.holders == 0 {
                glock.is_changing = true;
                glock.is_demote_pending = false;
                plan.must_freeze = true;
                return false;
            }
            let waits = glock.is_changing || glock.is_in_use();
            // An iopen glock stays open to holders: a request for it may be stale, or meant for an earlier inode at
            // that address, and no new holder can find an unlinked inode.
            glock.is_demote_pending = waits && name.kind != LockKind::Iopen;
            if !waits && glock.mode > target {
                let is_delete_requested = std::mem::take(&mut glock.is_delete_requested);
                plan.demotions.push(Demotion {
                    name: *name,
                    mode: glock.mode,
                    target,
                    is_delete_requested,
                    changed_in: glock.changed_in.take(),
                });
                glock.is_changing = true;
            }
            waits
        });
        plan
    }

    /// Queues the glocks of the oldest idle inodes for release, as if another node had requested them.
    fn expire_idle_inodes(&mut self) {
        let mut queued: usize = 0;
        while self.idle_inodes.len() > IDLE_INODES_MAX && queued < EXPIRY_BATCH {
            let ino = self.idle_inodes.pop_front().expect("the queue is not empty");
            self.expired += 1;
            let names = [LockName::inode(ino), LockName::iopen(ino)];
            let [inode, iopen] = names.map(|name| self.glocks.get(&name));
            if iopen.map_or(inode.is_some(), |iopen| !iopen.is_in_use()) {
                self.demote_requests.extend(names.map(|name| (name, LockMode::Exclusive)));
                queued += 1;
            }
        }
    }

    /// If inodes become idle faster than their glocks are released, a number that each round of releases changes.
    pub(in crate::glock) fn expiry_backlog(&self) -> Option<u64> {
        (self.idle_inodes.len() > IDLE_INODES_BACKLOG).then_some(self.expired)
    }

    /// Starts to give up the exclusive iopen glock after a deletion, and drops the deletion's holder. Returns the
    /// mode to keep: a new inode may have been created at that address already.
    pub(in crate::glock) fn begin_release_iopen(&mut self, name: LockName) -> Option<LockMode> {
        let glock = self.changing(name);
        glock.holders -= 1;
        glock.is_changing = true;
        glock.is_in_use().then_some(LockMode::Shared)
    }
}

#[cfg(test)]
mod tests {
    use super::super::Glock;
    use super::*;
    use crate::glock::held::HeldGlocks;

    #[test]
    fn a_glock_admits_holders_whenever_its_demotion_waits_for_pages() {
        let mut table = GlockTable::default();
        let name = LockName::inode(7);
        let now = Instant::now();
        let glock = Glock { mode: Some(LockMode::Exclusive), holders: 1, ..Glock::default() };
        table.glocks.insert(name, glock);
        table.add_mapping(7);
        table.note_page_read(name);
        table.request_demote(name, LockMode::Shared, now);
        assert_eq!(table.plan_demotions(now).page_invalidations, [name]);
        // Without the mapping, the pages may stay under a shared glock.
        table.remove_mapping(7);
        table.plan_demotions(now);
        assert!(!table.is_usable(name, LockMode::Shared, &HeldGlocks::default()));
        table.request_demote(name, LockMode::Exclusive, now);
        table.plan_demotions(now);
        assert!(table.is_usable(name, LockMode::Shared, &HeldGlocks::default()));
    }

    #[test]
    fn another_node_does_not_wait_for_a_backlog_of_idle_inodes() {
        let mut table = GlockTable::default();
        let now = Instant::now();
        let last = 3 * IDLE_INODES_MAX as u64;
        for ino in 1..=last {
            table
                .glocks
                .insert(LockName::inode(ino), Glock { mode: Some(LockMode::Shared), ..Glock::default() });
            table.idle_inodes.push_back(ino);
        }
        table.request_demote(LockName::inode(last), LockMode::Exclusive, now);
        let backlog = table.expiry_backlog().unwrap();
        let round = table.plan_demotions(now).demotions;
        assert_eq!(round.len(), EXPIRY_BATCH + 1);
        assert!(round.iter().any(|one| one.name.number == last));
        assert_ne!(table.expiry_backlog().unwrap(), backlog);
        while !table.plan_demotions(now).demotions.is_empty() {}
        assert_eq!((table.idle_inodes.len(), table.expiry_backlog()), (IDLE_INODES_MAX, None));
    }

    #[test]
    fn the_glock_of_a_deleted_inode_expires() {
        let mut table = GlockTable::default();
        let glock = Glock { mode: Some(LockMode::Exclusive), ..Glock::default() };
        table.glocks.insert(LockName::inode(0), glock);
        table.idle_inodes.extend(0..=IDLE_INODES_MAX as u64);
        let released: Vec<_> =
            table.plan_demotions(Instant::now()).demotions.iter().map(|one| one.name).collect();
        assert_eq!(released, [LockName::inode(0)]);
    }
}
