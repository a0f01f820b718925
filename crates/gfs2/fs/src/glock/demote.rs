//! Demotes and releases glocks at the request of other nodes.

use std::sync::Arc;

use cluster_api::dlm::Lvb;
use gfs2_format::quota::QuotaId;
use threads::Instant;

use super::name::{LockKind, LockMode, LockName};
use super::table::demote::Demotion;
use crate::error::Error;
use crate::file_system::{FileSystem, WITHDRAW_POLL_INTERVAL};
use crate::lock_dlm::LockDlm;

/// The most demotions that are in flight at the lock manager.
const PIPELINE_DEPTH: usize = 64;

impl FileSystem {
    /// Starts the threads that answer other nodes' requests. They end with the connection to the lock manager.
    pub(crate) fn start_glock_threads(self: &Arc<Self>, dlm: &Arc<LockDlm>) {
        let (for_basts, for_demotions) = (Arc::clone(dlm), Arc::clone(dlm));
        self.spawn("gfs2-bast", move |fs| {
            while let Some((name, mode)) = for_basts.next_bast() {
                if name == LockName::LIVE {
                    fs.queue_work(Self::recover_withdrawn_node);
                } else {
                    fs.request_demote(name, mode);
                }
            }
            let evicted = fs.lock_module_failed(rustix::io::Errno::SHUTDOWN);
            fs.cluster.notify();
            Err(evicted)
        });
        self.spawn("gfs2-demote", move |fs| {
            let ended = fs.demote_loop(&for_demotions);
            // The loop ends after a withdraw, or once this node has left.
            fs.leave_for_recovery(&for_demotions);
            ended
        });
    }

    /// Records that another node needs this glock in `mode`, and wakes the demote worker. Does not wait for the
    /// demotion.
    pub(crate) fn request_demote(&self, name: LockName, mode: LockMode) {
        let mut core = self.core_unchecked();
        let Some(glocks) = core.glocks.as_mut() else { return };
        let is_referenced = glocks.request_demote(name, mode, Instant::now());
        drop(core);
        self.cluster.notify();
        if is_referenced {
            self.cluster.with_invalidator(|kernel| kernel.evict_inode(name.number));
            self.unlinked.examine_after_eviction(name.number);
        }
    }

    /// Demotes the requested glocks as soon as they have no local holders.
    fn demote_loop(self: &Arc<Self>, dlm: &LockDlm) -> Result<(), Error> {
        while let Some(demotions) = self.next_demotable(dlm)? {
            self.write_back_changes(&demotions)?;
            for batch in demotions.chunks(PIPELINE_DEPTH) {
                self.demote(dlm, batch)?;
                self.cluster.notify();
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
            return self.flush_and_checkpoint();
        }
        let Some(changed_in) = demotions.iter().filter_map(|one| one.changed_in).max() else { return Ok(()) };
        self.checkpoint_glocks(&demotions.iter().map(|one| one.name).collect(), changed_in)
    }

    fn demote(self: &Arc<Self>, dlm: &LockDlm, batch: &[Demotion]) -> Result<(), Error> {
        let mut changes: Vec<(LockName, Option<LockMode>, Lvb)> = Vec::new();
        let mut quotas_to_sync: Vec<QuotaId> = Vec::new();
        for &Demotion { name, target, is_delete_requested, .. } in batch {
            let mut core = self.core()?;
            changes.push((name, target, core.lvb(name)));
            if name.kind == LockKind::Quota && target.is_none() {
                quotas_to_sync.extend(core.quotas.invalidate(name.number));
            }
            drop(core);
            if target.is_none() {
                self.invalidate_glock(name);
            }
            if is_delete_requested {
                self.unlinked.verify_later(name.number);
            }
        }
        dlm.demote(&changes).map_err(|errno| self.lock_module_failed(errno))?;
        self.with_glocks(|glocks| batch.iter().for_each(|one| glocks.finish_change(one.name, one.target)))?;
        for id in quotas_to_sync {
            // Another node has synced its usage of a limited quota, so this node does too. The periodic sync
            // repeats one that fails.
            self.queue_work(move |fs| fs.sync_quotas_of(&[id]).or(Ok(())));
        }
        Ok(())
    }

    /// Blocks until at least one requested glock has no holders, marks those glocks as changing and returns
    /// them. Returns `None` once this node has left the lockspace.
    fn next_demotable(self: &Arc<Self>, dlm: &LockDlm) -> Result<Option<Vec<Demotion>>, Error> {
        let mut core = self.core()?;
        loop {
            self.check_not_withdrawn()?;
            let Some(glocks) = core.glocks.as_mut().filter(|_| !dlm.has_left()) else { return Ok(None) };
            let was_behind = glocks.expiry_backlog().is_some();
            let plan = glocks.plan_demotions(Instant::now());
            // Use separate threads: writeback and freezing may need glocks that other nodes release only if this
            // worker keeps demoting.
            for name in plan.page_invalidations {
                self.queue_page_work(move |fs| {
                    fs.invalidate_page_cache(name);
                    Ok(())
                });
            }
            if plan.must_freeze {
                self.queue_work(|fs| fs.follow_remote_freeze());
            }
            if !plan.demotions.is_empty() {
                return Ok(Some(plan.demotions));
            }
            if was_behind {
                // Operations wait for this round, although it has nothing to release.
                self.cluster.notify();
            }
            core = self.cluster.wait(core, plan.retry_after.unwrap_or(WITHDRAW_POLL_INTERVAL));
        }
    }
}
