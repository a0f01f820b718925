//! Demotes and releases glocks at the request of other nodes.

use cluster_api::dlm::Lvb;
use gfs2_format::quota::QuotaId;
use rustix::io::Errno;
use threads::Instant;

use super::name::{LockKind, LockMode, LockName};
use super::table::demote::Demotion;
use crate::background::Background;
use crate::error::Error;
use crate::glock::manager::GlockManager;
use crate::journal::writer::JournalWriter;
use crate::lock_dlm::LockDlm;
use crate::quota::sync::sync_usage;
use crate::state::{MountState, WITHDRAW_POLL_INTERVAL};
use crate::unlinked::UnlinkedInodes;

/// The most demotions that are in flight at the lock manager.
const PIPELINE_DEPTH: usize = 64;

/// Answers other nodes' requests for glocks. One thread calls `receive_callbacks`, and another `run`.
pub(crate) struct Demoter<'a> {
    state: &'a MountState,
    glocks: &'a GlockManager,
    journal: &'a JournalWriter,
    unlinked: &'a UnlinkedInodes,
    background: &'a Background,
}

impl<'a> Demoter<'a> {
    pub fn new(
        state: &'a MountState,
        glocks: &'a GlockManager,
        journal: &'a JournalWriter,
        unlinked: &'a UnlinkedInodes,
        background: &'a Background,
    ) -> Self {
        Self { state, glocks, journal, unlinked, background }
    }

    /// Records the blocking callbacks until the connection to the lock manager ends, and returns the withdraw that follows.
    pub fn receive_callbacks(&self, dlm: &LockDlm) -> Error {
        while let Some((name, mode)) = dlm.next_bast() {
            if name == LockName::LIVE {
                self.background.queue_work(|fs| fs.recovery().recover_withdrawn_node());
            } else if self.glocks.request_demote(name, mode) {
                self.glocks.with_invalidator(|kernel| kernel.evict_inode(name.number));
                self.unlinked.examine_after_eviction(name.number);
            }
        }
        let evicted = self.state.lock_module_failed(Errno::SHUTDOWN);
        self.glocks.notify();
        evicted
    }

    /// Demotes the requested glocks as soon as they have no local holders. Ends after a withdraw, or once this node has left.
    pub fn run(&self, dlm: &LockDlm) -> Result<(), Error> {
        while let Some(demotions) = self.next_demotable(dlm)? {
            self.write_back_changes(&demotions)?;
            for batch in demotions.chunks(PIPELINE_DEPTH) {
                self.demote(dlm, batch)?;
                self.glocks.notify();
            }
        }
        Ok(())
    }

    /// After this, no replay of this journal can overwrite the next holder's changes.
    fn write_back_changes(&self, demotions: &[Demotion]) -> Result<(), Error> {
        // A quota glock's value block reveals a record that lies under the glock of the `quota` file.
        if demotions
            .iter()
            .any(|one| one.name.kind == LockKind::Quota && one.mode == Some(LockMode::Exclusive))
        {
            return self.journal.flush_and_checkpoint();
        }
        let Some(changed_in) = demotions.iter().filter_map(|one| one.changed_in).max() else { return Ok(()) };
        self.journal.checkpoint_glocks(&demotions.iter().map(|one| one.name).collect(), changed_in)
    }

    fn demote(&self, dlm: &LockDlm, batch: &[Demotion]) -> Result<(), Error> {
        let mut changes: Vec<(LockName, Option<LockMode>, Lvb)> = Vec::new();
        let mut quotas_to_sync: Vec<QuotaId> = Vec::new();
        for &Demotion { name, target, is_delete_requested, .. } in batch {
            let mut core = self.state.core()?;
            core.check_written_back(name);
            changes.push((name, target, core.lvb(name)));
            if name.kind == LockKind::Quota && target.is_none() {
                quotas_to_sync.extend(core.quotas.invalidate(name.number));
            }
            drop(core);
            if target.is_none() {
                self.glocks.invalidate_glock(name);
            }
            if is_delete_requested {
                self.unlinked.verify_later(name.number);
            }
        }
        dlm.demote(&changes).map_err(|errno| self.state.lock_module_failed(errno))?;
        self.glocks
            .with_table(|glocks| batch.iter().for_each(|one| glocks.finish_change(one.name, one.target)))?;
        for id in quotas_to_sync {
            // Another node has synced its usage of a limited quota, so this node does too. The periodic sync
            // repeats one that fails.
            self.background.queue_work(move |fs| sync_usage(&fs.runner(), &[id]).or(Ok(())));
        }
        Ok(())
    }

    /// Blocks until at least one requested glock has no holders, marks those glocks as changing and returns
    /// them. Returns `None` once this node has left the lockspace.
    fn next_demotable(&self, dlm: &LockDlm) -> Result<Option<Vec<Demotion>>, Error> {
        let mut core = self.state.core()?;
        loop {
            self.state.check_not_withdrawn()?;
            let Some(glocks) = core.glocks.as_mut().filter(|_| !dlm.has_left()) else { return Ok(None) };
            let was_behind = glocks.expiry_backlog().is_some();
            let plan = glocks.plan_demotions(Instant::now());
            // Use separate threads: writeback and freezing may need glocks that other nodes release only if this
            // worker keeps demoting.
            for name in plan.page_invalidations {
                self.background.queue_page_work(move |fs| {
                    fs.glocks().invalidate_page_cache(name);
                    Ok(())
                });
            }
            if plan.must_freeze {
                self.background.queue_work(|fs| fs.quiescer().follow_remote_freeze());
            }
            if !plan.demotions.is_empty() {
                return Ok(Some(plan.demotions));
            }
            if was_behind {
                // Operations wait for this round, although it has nothing to release.
                self.glocks.notify();
            }
            core = self.glocks.wait(core, plan.retry_after.unwrap_or(WITHDRAW_POLL_INTERVAL));
        }
    }
}
