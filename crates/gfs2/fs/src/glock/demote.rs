//! Demotes and releases glocks at the request of other nodes, and locks unlinked inodes for deletion.

use std::cell::Cell;
use std::sync::PoisonError;
use std::thread::Scope;
use std::time::Instant;

use super::invalidate::IDLE_INODES_MAX;
use super::{
    GlockHolders, GlockTable, LockKind, LockMode, LockModule, LockName, PageCacheState, USE_INTERVAL,
};
use crate::commit::WITHDRAW_POLL_INTERVAL;
use crate::error::Error;
use crate::file_system::FileSystem;

/// A pending demotion: the glock's name, its current mode and its target mode (`None` for unlocked).
type Demotion = (LockName, Option<LockMode>, Option<LockMode>);

impl FileSystem {
    /// Handles a blocking callback (BAST): records that another node needs this glock in `mode` and wakes the
    /// demote worker. Does not wait for the demotion.
    pub fn request_demote(&self, name: LockName, mode: LockMode) {
        let mut core = self.core.lock().unwrap_or_else(PoisonError::into_inner);
        let Some(glocks) = core.glocks.as_mut() else { return };
        let wanted = glocks.demote_requests.entry(name).or_insert(mode);
        *wanted = mode.max(*wanted);
        let mut is_referenced = false;
        if let Some(glock) = glocks.glocks.get_mut(&name) {
            is_referenced = name.kind == LockKind::Iopen && glock.holders > 0;
            if name.kind == LockKind::Inode && glock.checked_at.is_none() {
                (glock.checked_at, glock.is_used) = (Some(Instant::now()), Cell::new(false));
            }
        }
        drop(core);
        self.glocks_changed.notify_all();
        if is_referenced {
            self.invalidator.get().into_iter().for_each(|listener| listener.evict_inode(name.number));
        }
    }

    /// Demotes the glocks that other nodes request as soon as they have no local holders. Needs a dedicated
    /// thread, and returns when the file system is closed.
    ///
    /// # Errors
    /// If the file system has withdrawn.
    pub fn run_demote_worker(&self) -> Result<(), Error> {
        let Some(locks) = &self.lock_module else { return Ok(()) };
        std::thread::scope(|scope| self.demote_loop(scope, &**locks))
    }

    fn demote_loop<'scope>(
        &'scope self,
        scope: &'scope Scope<'scope, '_>,
        locks: &dyn LockModule,
    ) -> Result<(), Error> {
        while let Some(demotions) = self.next_demotable(scope)? {
            // Quota glocks need no flush: the records they protect are written under the `quota` file's inode
            // glock.
            let covers = |name: &LockName| {
                matches!(name.kind, LockKind::Inode | LockKind::ResourceGroup | LockKind::Iopen)
            };
            if demotions.iter().any(|(name, mode, _)| *mode == Some(LockMode::Exclusive) && covers(name)) {
                // After this, no replay of this journal can overwrite the next holder's changes.
                self.flush_and_checkpoint()?;
            }
            for (name, _, target) in demotions {
                let is_quota = name.kind == LockKind::Quota && target.is_none();
                let quota_to_sync = if is_quota { self.core()?.quotas.invalidate(name.number) } else { None };
                if target.is_none() {
                    self.invalidate_glock(name);
                }
                locks.set_mode(name, target, true).map_err(|errno| self.lock_module_failed(errno))?;
                self.finish_demote(name, target)?;
                if let Some(id) = quota_to_sync {
                    // Another node has synced its usage of a limited quota, so this node does too. A withdraw
                    // is logged where it happens.
                    scope.spawn(move || drop(self.sync_quotas_of(&[id])));
                }
            }
            self.glocks_changed.notify_all();
        }
        Ok(())
    }

    /// Records that the lock manager has changed a glock to the mode `target`, or released it if that is
    /// `None`.
    pub(super) fn finish_demote(&self, name: LockName, target: Option<LockMode>) -> Result<(), Error> {
        let mut core = self.core()?;
        let Some(glocks) = core.glocks.as_mut() else { return Ok(()) };
        match target {
            None => drop(glocks.glocks.remove(&name)),
            Some(_) => {
                let glock = glocks.glocks.get_mut(&name).expect("only this thread changes the glock");
                (glock.mode, glock.is_changing) = (target, false);
            }
        }
        Ok(())
    }

    /// Blocks until at least one requested glock has no holders, marks those glocks as changing and returns
    /// them. Returns `None` once the file system is closed.
    fn next_demotable<'scope>(
        &'scope self,
        scope: &'scope Scope<'scope, '_>,
    ) -> Result<Option<Vec<Demotion>>, Error> {
        let mut core = self.core()?;
        loop {
            self.check_not_withdrawn()?;
            let Some(GlockTable { glocks, demote_requests, mapped, idle_inodes, .. }) = core.glocks.as_mut()
            else {
                return Ok(None);
            };
            while idle_inodes.len() > IDLE_INODES_MAX {
                let ino = idle_inodes.pop_front().expect("the queue is not empty");
                if glocks.get(&LockName::iopen(ino)).is_some_and(|iopen| iopen.holders == 0) {
                    // Release the idle inode's glocks as if another node had requested them.
                    demote_requests.extend(
                        [LockName::inode(ino), LockName::iopen(ino)].map(|name| (name, LockMode::Exclusive)),
                    );
                }
            }
            let (mut demotions, mut timeout) = (Vec::new(), WITHDRAW_POLL_INTERVAL);
            demote_requests.retain(|name, mode| {
                let Some(glock) = glocks.get_mut(name) else { return false };
                if glock.poll_hold_time(Instant::now()) {
                    timeout = USE_INTERVAL;
                    return true;
                }
                // If the other node only wants to read, this node can keep a shared lock.
                let target = Some(LockMode::Shared).filter(|_| *mode == LockMode::Shared);
                if glock.mode > target
                    && glock.must_invalidate_pages(target, mapped.contains_key(&name.number))
                {
                    if glock.page_cache == PageCacheState::Cached {
                        glock.page_cache =
                            PageCacheState::Invalidating { has_new_pages: false, is_retry: false };
                        // Admit holders again: page reads in progress must finish, and dirty pages must be
                        // written back.
                        glock.is_demote_pending = false;
                        let name = *name;
                        // Use a separate thread: writeback may need glocks that other nodes release only if
                        // this worker keeps demoting.
                        scope.spawn(move || self.invalidate_page_cache(name));
                    }
                    return true;
                }
                if *name == LockName::FREEZE && target.is_none() && !glock.is_changing && glock.holders == 0 {
                    glock.is_changing = true;
                    // Freezing may need other glocks too, so it also gets its own thread.
                    scope.spawn(move || self.follow_remote_freeze());
                    return false;
                }
                let waits = glock.is_changing || glock.holders > 0;
                glock.is_demote_pending = waits;
                if !waits && glock.mode > target {
                    demotions.push((*name, glock.mode, target));
                    glock.is_changing = true;
                }
                waits
            });
            if !demotions.is_empty() {
                return Ok(Some(demotions));
            }
            core = self.wait_for_glock_event(core, timeout);
        }
    }

    /// Withdraws the file system because this node was evicted from the cluster.
    pub fn evicted(&self) {
        if self.core.lock().unwrap_or_else(PoisonError::into_inner).glocks.is_some() {
            self.withdraw("this node was evicted from the cluster and has lost its locks".to_owned());
        }
        self.glocks_changed.notify_all();
    }

    /// Releases all glocks and the journal lock on unmount. No operation may follow.
    pub(crate) fn release_all_glocks(&self) -> Result<(), Error> {
        let Some(locks) = &self.lock_module else { return Ok(()) };
        let glocks = self.core()?.glocks.take().unwrap_or_default();
        self.glocks_changed.notify_all();
        let journal = self.journal.as_ref().map(|journal| LockName::journal(journal.jid));
        // Outstanding asynchronous requests are cancelled when the connection closes.
        let all = glocks.glocks.into_iter().filter(|(_, glock)| !glock.is_async_pending);
        for name in all.map(|(name, _)| name).chain(journal) {
            locks.set_mode(name, None, true).map_err(|errno| self.lock_module_failed(errno))?;
        }
        Ok(())
    }

    /// Tries to take the iopen glock of an unlinked inode exclusively, which proves that no node has it open.
    /// If that returns `None`, retry after `lock_granted` is called for the glock.
    pub(crate) fn try_lock_iopen_exclusive(&self, ino: u64) -> Result<Option<GlockHolders<'_>>, Error> {
        let mut holders = GlockHolders::empty(self);
        let Some(locks) = &self.lock_module else { return Ok(Some(holders)) };
        let name = LockName::iopen(ino);
        let mut core = self.core()?;
        let Some(glocks) = core.glocks.as_mut() else { return Ok(None) };
        let glock = glocks.glocks.entry(name).or_default();
        if glock.is_changing || glock.holders > 0 {
            // A request is outstanding already, or this node still references the inode.
            return Ok(None);
        }
        if glock.mode == Some(LockMode::Exclusive) {
            glock.holders += 1;
            holders.add(name);
            return Ok(Some(holders));
        }
        (glock.is_changing, glock.is_async_pending) = (true, true);
        let previous = glock.mode.take();
        drop(core);
        let requested = previous
            .map_or(Ok(true), |_| locks.set_mode(name, None, true))
            .and_then(|_| locks.lock_async(name));
        requested.map(|()| None).map_err(|errno| self.lock_module_failed(errno))
    }

    /// Records that the lock manager has granted an exclusive request made by [`LockModule::lock_async`].
    pub fn lock_granted(&self, name: LockName) {
        let mut core = self.core.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(glock) = core.glocks.as_mut().and_then(|glocks| glocks.glocks.get_mut(&name)) {
            glock.mode = Some(LockMode::Exclusive);
            (glock.is_changing, glock.is_async_pending) = (false, false);
        }
        drop(core);
        self.glocks_changed.notify_all();
    }

    /// Gives up the exclusive iopen glock of an inode that has been freed, so that any node can reuse its
    /// address.
    pub(crate) fn release_iopen(&self, ino: u64) -> Result<(), Error> {
        let Some(locks) = &self.lock_module else { return Ok(()) };
        let name = LockName::iopen(ino);
        let mut core = self.core()?;
        let glock = core.glocks.as_mut().and_then(|glocks| glocks.glocks.get_mut(&name));
        let Some(glock) = glock.filter(|glock| !glock.is_changing) else { return Ok(()) };
        glock.is_changing = true;
        // A new inode may have been created at this address already, and be referenced on this node.
        let target = Some(LockMode::Shared).filter(|_| glock.holders > 0);
        drop(core);
        locks.set_mode(name, target, true).map_err(|errno| self.lock_module_failed(errno))?;
        self.finish_demote(name, target)?;
        self.glocks_changed.notify_all();
        Ok(())
    }
}
