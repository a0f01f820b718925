//! Continues a shared mount in a new daemon, with the glocks that the previous one held.
//!
//! Those glocks cover every block in this node's journal and redo log, so both are replayed without asking any
//! other node.

use std::sync::Arc;

use block::Device;
use gfs2_format::Superblock;
use gfs2_format::quota::StatfsChange;
use rustc_hash::FxHashSet;

use super::FileSystem;
use super::open::take_over;
use crate::error::Error;
use crate::glock::manager::CacheInvalidator;
use crate::glock::table::GlockTable;
use crate::journal::recovery::JournalReplay;
use crate::lock_dlm::LockDlm;
use crate::lock_dlm::resume::InheritedGlocks;
use crate::mount::error::OpenError;
use crate::mount::options::Options;
use crate::mount::superblock::read_superblock;
use crate::mount::system_files::read_system_files;
use crate::redo::RedoLog;
use crate::transaction::gate::Closure;

/// What the previous daemon of a shared mount has left.
pub struct Inheritance {
    pub glocks: InheritedGlocks,
    pub redo: RedoLog,
    /// The inode of each open file for which `add_mapping` was called.
    pub mappings: Vec<u64>,
}

impl FileSystem {
    /// Records all further operations of a shared mount in `redo`, so that another daemon can `resume_shared`.
    pub fn record_operations(&self, redo: RedoLog) -> Result<(), Error> {
        self.journal.sync()?;
        self.start_redo(Some(redo))
    }

    /// Continues a shared mount. `kernel` makes the cache invalidator, given the root's inode number. Also returns
    /// the IDs of the requests that completed but may be resent. Call `end_resends` once they are answered.
    ///
    /// # Errors
    /// If the device or the file system fails. The node has then left the lockspace.
    pub fn resume_shared<K: CacheInvalidator + 'static>(
        device: Box<dyn Device>,
        options: &Options,
        dlm: Arc<LockDlm>,
        inheritance: Inheritance,
        kernel: impl FnOnce(u64) -> K,
    ) -> Result<(Arc<Self>, FxHashSet<u64>), OpenError> {
        let resume = || {
            let superblock = read_superblock(&*device)?;
            let fs = Self::new_shared(device, &superblock, options, &dlm);
            fs.glocks.set_invalidator(kernel(superblock.root_dir.addr.get()));
            let completed = fs.take_over_mount(&dlm, &superblock, options, inheritance)?;
            Ok((fs, completed))
        };
        resume().inspect_err(|_| dlm.leave(false))
    }

    /// Lets other nodes have the inodes that the previous daemon was changing. Until then, a resent request finds
    /// them as that daemon left them.
    pub fn end_resends(&self) {
        self.state.core_unchecked().glocks.iter_mut().for_each(GlockTable::end_resends);
        self.glocks.notify();
    }

    fn take_over_mount(
        &self,
        dlm: &Arc<LockDlm>,
        superblock: &Superblock,
        options: &Options,
        inheritance: Inheritance,
    ) -> Result<FxHashSet<u64>, OpenError> {
        let Inheritance { glocks: inherited, mut redo, mappings } = inheritance;
        let files = read_system_files(&self.state, superblock.master_dir.addr.get())?;
        let own = files.node(dlm.journal_id())?;
        let head = JournalReplay::new(&self.state).replay(own, options.spectator)?;
        let (records, completed) = take_over(Some(&mut redo), &head)?;
        if !options.spectator {
            self.start_journal(own, &head)?;
        }
        // Reading `statfs` without its glock is harmless: each sync rereads it.
        self.apply_redo_records(&records, &files, own)?;
        self.start_redo(Some(redo))?;
        self.journal.flush_and_checkpoint()?;

        let mut core = self.state.core()?;
        core.enable_glocks();
        let is_freezer = core.gate.is_frozen();
        let glocks = core.glocks.get_or_insert_default();
        mappings.into_iter().for_each(|ino| glocks.add_mapping(ino));
        let referenced = glocks.inherit(&inherited.0, superblock.root_dir.addr.get());
        let must_follow = glocks.resume_freeze(is_freezer);
        if must_follow {
            core.gate.close(Closure::Freeze);
        }
        core.rgrps.set_node_share(dlm.journal_id(), files.nodes.len());
        drop(core);
        self.pin_own_files(own)?;
        // Commits expect this block in the cache.
        self.runner().run(|tx| tx.read_stuffed::<StatfsChange>(own.statfs_change))?;
        self.finish_open(superblock, &files, options)?;

        self.start_glock_threads(dlm);
        self.start_recovery_thread(dlm);
        // A glock that was granted just before the previous daemon exited may be one that a failed node held.
        dlm.wait_for_recovery()?;
        self.check_size()?;
        if must_follow {
            self.background.queue_work(|fs| fs.quiescer().follow_remote_freeze());
        }
        if dlm.has_kernel_peers() {
            self.background.queue_work(|fs| fs.recovery.recover_in_background());
        }
        referenced.into_iter().for_each(|ino| self.unlinked.verify_later(ino));
        Ok(completed)
    }
}
