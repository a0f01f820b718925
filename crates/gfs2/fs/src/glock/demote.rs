//! Demotes and releases glocks: at the request of other nodes, and on unmount.

use std::sync::MutexGuard;
use std::thread::Scope;

use super::cluster::LockModule;
use super::name::{LockKind, LockMode, LockName};
use super::table::GlockTable;
use super::table::demote::{DemotePlan, Demotion};
use crate::error::Error;
use crate::file_system::{FileSystem, WITHDRAW_POLL_INTERVAL};
use crate::transaction::state::Core;

impl FileSystem {
    /// Handles a blocking callback (BAST): records that another node needs this glock in `mode` and wakes the
    /// demote worker. Does not wait for the demotion.
    pub fn request_demote(&self, name: LockName, mode: LockMode) {
        let mut core: MutexGuard<'_, Core> = self.core_unchecked();
        let Some(glocks) = core.glocks.as_mut() else { return };
        let is_referenced: bool = glocks.request_demote(name, mode);
        drop(core);
        self.cluster.notify();
        if is_referenced {
            self.cluster.with_invalidator(|kernel| kernel.evict_inode(name.number));
        }
    }

    /// Demotes the glocks that other nodes request as soon as they have no local holders. Needs a dedicated
    /// thread, and returns when the file system is closed.
    ///
    /// # Errors
    /// If the file system has withdrawn.
    pub fn run_demote_worker(&self) -> Result<(), Error> {
        let Some(locks) = self.cluster.lock_module() else { return Ok(()) };
        std::thread::scope(|scope| self.demote_loop(scope, locks))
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
            if demotions
                .iter()
                .any(|Demotion { name, mode, .. }| *mode == Some(LockMode::Exclusive) && covers(name))
            {
                // After this, no replay of this journal can overwrite the next holder's changes.
                self.flush_and_checkpoint()?;
            }
            for Demotion { name, target, .. } in demotions {
                let is_quota = name.kind == LockKind::Quota && target.is_none();
                let quota_to_sync = if is_quota { self.core()?.quotas.invalidate(name.number) } else { None };
                if target.is_none() {
                    self.invalidate_glock(name);
                }
                locks.set_mode(name, target, true).map_err(|errno| self.lock_module_failed(errno))?;
                self.finish_change(name, target)?;
                if let Some(id) = quota_to_sync {
                    // Another node has synced its usage of a limited quota, so this node does too. A withdraw
                    // is logged where it happens.
                    scope.spawn(move || drop(self.sync_quotas_of(&[id])));
                }
            }
            self.core()?.glocks.iter_mut().for_each(GlockTable::end_demotions);
            self.cluster.notify();
        }
        Ok(())
    }

    /// Records that the lock manager has changed a glock to the mode `target`, or released it if that is
    /// `None`.
    pub(super) fn finish_change(&self, name: LockName, target: Option<LockMode>) -> Result<(), Error> {
        if let Some(glocks) = self.core()?.glocks.as_mut() {
            glocks.finish_change(name, target);
        }
        Ok(())
    }

    /// Blocks until at least one requested glock has no holders, marks those glocks as changing and returns
    /// them. Returns `None` once the file system is closed.
    fn next_demotable<'scope>(
        &'scope self,
        scope: &'scope Scope<'scope, '_>,
    ) -> Result<Option<Vec<Demotion>>, Error> {
        let mut core: MutexGuard<'_, Core> = self.core()?;
        loop {
            self.check_not_withdrawn()?;
            let Some(glocks) = core.glocks.as_mut() else { return Ok(None) };
            let plan: DemotePlan = glocks.plan_demotions();
            // Use separate threads: writeback and freezing may need glocks that other nodes release only if this
            // worker keeps demoting.
            for name in plan.page_invalidations {
                scope.spawn(move || self.invalidate_page_cache(name));
            }
            if plan.must_freeze {
                scope.spawn(move || self.follow_remote_freeze());
            }
            if !plan.demotions.is_empty() {
                return Ok(Some(plan.demotions));
            }
            core = self.cluster.wait(core, plan.retry_after.unwrap_or(WITHDRAW_POLL_INTERVAL));
        }
    }

    /// Withdraws the file system because this node was evicted from the cluster.
    pub fn evicted(&self) {
        if self.core_unchecked().glocks.is_some() {
            self.withdraw("this node was evicted from the cluster and has lost its locks".to_owned());
        }
        self.cluster.notify();
    }

    /// Releases all glocks and the journal lock on unmount. No operation may follow.
    pub(crate) fn release_all_glocks(&self) -> Result<(), Error> {
        let Some(locks) = self.cluster.lock_module() else { return Ok(()) };
        let mut core: MutexGuard<'_, Core> = self.core()?;
        // The lock manager refuses a second request for a lock while the demote worker's request is pending.
        while core.glocks.as_ref().is_some_and(GlockTable::is_demoting) {
            self.check_not_withdrawn()?;
            core = self.cluster.wait(core, WITHDRAW_POLL_INTERVAL);
        }
        let glocks: GlockTable = core.glocks.take().unwrap_or_default();
        drop(core);
        self.cluster.notify();
        let journal = self.journal_writer.jid().map(LockName::journal);
        for name in glocks.into_names().chain(journal) {
            locks.set_mode(name, None, true).map_err(|errno| self.lock_module_failed(errno))?;
        }
        Ok(())
    }
}
