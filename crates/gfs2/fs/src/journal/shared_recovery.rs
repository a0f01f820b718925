//! Recovers the journals of failed nodes on a shared mount.
//!
//! A journal is recovered in two steps: it is replayed under its journal lock, and its statfs changes are merged
//! under the `statfs` glock. How a node learns that all replays are done depends on its peers:
//!
//! - Beside kernel nodes, from the control lock. The merge follows once glocks are unblocked, because a kernel
//!   node does not release a glock that it was granted during recovery.
//! - Otherwise each node tries all journals itself, under the mount lock.

mod withdraw;

use std::sync::Arc;

use gfs2_format::log::{LogHeader, UNMOUNT};
use rustix::io::Errno;
use threads::Mutex;

use crate::background::Background;
use crate::error::Error;
use crate::glock::manager::GlockManager;
use crate::glock::name::{LockKind, LockMode, LockName};
use crate::journal::recovery::JournalReplay;
use crate::journal::writer::JournalWriter;
use crate::lock_dlm::LockDlm;
use crate::lock_dlm::control::CONTROL_POLL_INTERVAL;
use crate::lock_dlm::recovery::PendingRecovery;
use crate::mount::error::OpenError;
use crate::mount::system_files::{NodeFiles, SystemFiles, read_system_files};
use crate::state::MountState;
use crate::unlinked::UnlinkedInodes;

/// Recovers other nodes' journals, and has this node's own recovered after a withdraw.
pub(crate) struct Recovery {
    state: Arc<MountState>,
    journal: Arc<JournalWriter>,
    glocks: Arc<GlockManager>,
    unlinked: Arc<UnlinkedInodes>,
    background: Arc<Background>,
    /// This node must not write, not even to replay a journal.
    is_spectator: bool,
    /// The journals that this node has replayed but not yet merged, with their newest log headers.
    ///
    /// Invariant: this node holds their journal locks. The mutex also serializes all use of other nodes' journal
    /// locks, which belong to the node and not to a thread.
    replayed: Mutex<Vec<(NodeFiles, LogHeader)>>,
    /// Held by the thread that leaves the lockspace, so that no other thread leaves earlier.
    departure: Mutex<()>,
}

impl Recovery {
    pub fn new(
        state: Arc<MountState>,
        journal: Arc<JournalWriter>,
        glocks: Arc<GlockManager>,
        unlinked: Arc<UnlinkedInodes>,
        background: Arc<Background>,
        is_spectator: bool,
    ) -> Self {
        Self {
            state,
            journal,
            glocks,
            unlinked,
            background,
            is_spectator,
            replayed: Mutex::default(),
            departure: Mutex::default(),
        }
    }

    /// Recovers journals after each change of members, and then unblocks glocks. Ends with the connection to the lock manager.
    pub fn run(&self, dlm: &LockDlm) -> Result<(), Error> {
        while let Ok(recovery) = dlm.next_recovery() {
            let recovered = if dlm.has_kernel_peers() {
                self.recover_through_control_lock(dlm, &recovery)
            } else {
                self.recover_under_mount_lock(dlm, &recovery, false).map(|()| self.unlinked.rescan())
            };
            recovered.map_err(|why| self.recovery_failed(why))?;
        }
        Ok(())
    }

    /// Recovers every unused journal, and unblocks glocks. With `takes_own`, also locks and recovers this node's.
    pub fn recover_under_mount_lock(
        &self,
        dlm: &LockDlm,
        recovery: &PendingRecovery,
        takes_own: bool,
    ) -> Result<(), OpenError> {
        // While a node holds the mount lock, a journal that it cannot lock is in use, not in recovery.
        dlm.lock(LockName::MOUNT, LockMode::Exclusive)?;
        let files = self.current_system_files()?;
        // Lock `statfs` before examining the journals. If a failed node held it, that node's journal is
        // replayed below, and no later failure can affect the file.
        let statfs = self.glocks.acquire_for_recovery(dlm, LockName::inode(files.statfs))?;
        if takes_own {
            self.take_own_journal(dlm, &files)?;
        }
        self.replay_unused_journals(dlm, &files)?;
        self.merge_under_statfs_glock(dlm, files.statfs)?;
        drop(statfs);
        dlm.unlock(LockName::MOUNT)?;
        dlm.end_recovery(recovery);
        Ok(())
    }

    /// Replays the journals that the control lock lists, and unblocks glocks once it lists none
    /// (`gfs2_control_func`). Returns early if the members change again.
    fn recover_through_control_lock(
        &self,
        dlm: &LockDlm,
        recovery: &PendingRecovery,
    ) -> Result<(), OpenError> {
        // Begin before taking the control lock. A kernel node that gets to a journal first merges its statfs
        // changes without the glock, which can lose another node's.
        let mut listed = recovery.departed();
        let mut has_departures = false;
        while dlm.is_current(recovery) {
            has_departures |= !listed.is_empty();
            let recovered = self.replay_listed_journals(dlm, &listed)?;
            let lvb = dlm.update_control(|lvb| recovery.update(lvb, &recovered))?;
            if lvb.is_recovered_at(recovery.generation()) {
                dlm.end_recovery(recovery);
                break;
            }
            listed = lvb.journals().filter(|_| lvb.generation() == recovery.generation()).collect();
            threads::sleep(CONTROL_POLL_INTERVAL);
        }
        if has_departures {
            self.background.queue_work(|fs| fs.recovery().recover_in_background());
        }
        Ok(())
    }

    /// Completes all recoveries that no other node is working on, including those that a failed node had begun,
    /// and looks for the unlinked inodes that failed nodes left.
    pub fn recover_in_background(&self) -> Result<(), Error> {
        let Some(dlm) = self.state.dlm().filter(|_| !self.is_spectator) else { return Ok(()) };
        self.merge_replayed_journals()?;
        self.current_system_files()
            .and_then(|files| self.replay_unused_journals(dlm, &files))
            .map_err(|why| self.recovery_failed(why))?;
        self.merge_replayed_journals()?;
        self.unlinked.rescan();
        Ok(())
    }

    pub fn recover_withdrawn_node(&self) -> Result<(), Error> {
        // A node that is still waiting to mount would keep the journal locked, and never report it as recovered.
        let recovered = self.state.dlm().map_or(Ok(()), LockDlm::wait_for_recovery);
        recovered.map_err(|errno| self.state.lock_module_failed(errno))?;
        self.recover_in_background()
    }

    /// Locks this node's journal until unmount, and replays it if its previous user failed.
    pub fn take_own_journal(&self, dlm: &LockDlm, files: &SystemFiles) -> Result<(), OpenError> {
        let own = files.node(dlm.journal_id())?;
        dlm.lock(LockName::journal(own.journal.jid), LockMode::Exclusive)?;
        self.replay_locked_journal(own, &mut self.replayed.lock()).map(drop)
    }

    /// Replays every other journal that no node has locked.
    pub fn replay_unused_journals(&self, dlm: &LockDlm, files: &SystemFiles) -> Result<(), OpenError> {
        files.nodes.iter().try_for_each(|node| self.try_replay(dlm, node).map(drop))
    }

    /// Returns those of the journals `listed` that have nothing left to replay.
    fn replay_listed_journals(&self, dlm: &LockDlm, listed: &[u32]) -> Result<Vec<u32>, OpenError> {
        if listed.is_empty() {
            return Ok(Vec::new());
        }
        let files = self.current_system_files()?;
        let mut recovered: Vec<u32> = Vec::new();
        for jid in listed {
            // A node whose slot has no journal cannot have mounted.
            let recover = |node: &NodeFiles| match self.is_spectator {
                true => Ok(node.journal.find_head(&*self.state.device)?.flags.get() & UNMOUNT != 0),
                false => self.try_replay(dlm, node),
            };
            if files.nodes.get(*jid as usize).map_or(Ok(true), recover)? {
                recovered.push(*jid);
            }
        }
        Ok(recovered)
    }

    /// Replays another node's journal if it is dirty. Returns false if a node has it locked.
    fn try_replay(&self, dlm: &LockDlm, node: &NodeFiles) -> Result<bool, OpenError> {
        let jid = node.journal.jid;
        let mut replayed = self.replayed.lock();
        self.state.check_not_withdrawn()?;
        if jid == dlm.journal_id() || replayed.iter().any(|(node, _)| node.journal.jid == jid) {
            return Ok(true);
        }
        if !dlm.try_lock(LockName::journal(jid), LockMode::Exclusive)? {
            return Ok(false);
        }
        if !self.replay_locked_journal(node, &mut replayed)? {
            dlm.unlock(LockName::journal(jid))?;
        }
        Ok(true)
    }

    /// Replays a journal and adds it to `replayed`, unless it is clean. Returns whether it was dirty.
    fn replay_locked_journal(
        &self,
        node: &NodeFiles,
        replayed: &mut Vec<(NodeFiles, LogHeader)>,
    ) -> Result<bool, OpenError> {
        let last = JournalReplay::new(&self.state).replay(node, self.is_spectator)?;
        let is_dirty = last.flags.get() & UNMOUNT == 0;
        if is_dirty {
            replayed.push((node.clone(), node.journal.mark_replayed(&*self.state.device, &last)?));
        }
        Ok(is_dirty)
    }

    /// Beside kernel nodes, merges the statfs changes of the journals that this node has replayed, and marks them
    /// clean. Waits until glocks are unblocked.
    pub fn merge_replayed_journals(&self) -> Result<(), Error> {
        let Some(dlm) = self.state.dlm().filter(|dlm| dlm.has_kernel_peers()) else { return Ok(()) };
        if self.replayed.lock().is_empty() {
            return Ok(());
        }
        let statfs = self.state.core()?.system_inodes.statfs;
        let holder = self.glocks.acquire_for_recovery(dlm, LockName::inode(statfs))?;
        self.merge_under_statfs_glock(dlm, statfs).map_err(|why| self.recovery_failed(why))?;
        drop(holder);
        self.glocks.release_statfs_glock();
        Ok(())
    }

    fn merge_under_statfs_glock(&self, dlm: &LockDlm, statfs: u64) -> Result<(), OpenError> {
        let mut replayed = self.replayed.lock();
        if replayed.is_empty() {
            return Ok(());
        }
        // The merge bypasses the cache and the journal, which may have this node's changes of the file.
        self.journal.flush_and_checkpoint()?;
        self.state.core()?.evict(statfs);
        let steps = JournalReplay::new(&self.state);
        steps.sort_for_recovery(&mut replayed, statfs)?;
        for (node, last) in replayed.drain(..) {
            steps.finish_recovery(&node, statfs, &last)?;
            if node.journal.jid != dlm.journal_id() {
                dlm.unlock(LockName::journal(node.journal.jid))?;
            }
        }
        Ok(())
    }

    /// Lets other nodes recover this node's journal, and those that it was recovering. It must have stopped writing.
    fn release_journal_locks(&self, dlm: &LockDlm) -> Result<(), Errno> {
        let mut replayed = self.replayed.lock();
        replayed.clear();
        dlm.unlock_all(LockKind::Journal)
    }

    /// Blocks until every journal is clean. All running nodes must be frozen.
    pub fn wait_for_clean_journals(&self, dlm: &LockDlm) -> Result<(), Error> {
        dlm.wait_for_recovery().map_err(|errno| self.state.lock_module_failed(errno))?;
        for node in self.current_system_files().map_err(|why| self.recovery_failed(why))?.nodes {
            while node
                .journal
                .find_head(&*self.state.device)
                .map_err(|why| self.recovery_failed(why.into()))?
                .flags
                .get()
                & UNMOUNT
                == 0
            {
                self.state.check_not_withdrawn()?;
                threads::sleep(CONTROL_POLL_INTERVAL);
            }
        }
        Ok(())
    }

    /// A failed node may have used a journal that was added after this node mounted.
    fn current_system_files(&self) -> Result<SystemFiles, OpenError> {
        let master = self.state.core()?.system_inodes.master;
        read_system_files(&self.state, master)
    }

    fn recovery_failed(&self, why: OpenError) -> Error {
        match why {
            OpenError::LockModule(errno) => self.state.lock_module_failed(errno),
            why => self.state.withdraw(why.to_string()),
        }
    }
}
