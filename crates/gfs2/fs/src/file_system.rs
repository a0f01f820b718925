//! The mounted file system: its parts, and the jobs that use them. The submodules mount it.

mod open;
pub(crate) mod resume;
mod shared;

use std::sync::{Arc, Weak};

use crate::background::Background;
use crate::context::RequestContext;
use crate::error::Error;
use crate::glock::demote::Demoter;
use crate::glock::manager::GlockManager;
use crate::grow::Growth;
use crate::inode::io_lock::InodeIoLocks;
use crate::journal::shared_recovery::Recovery;
use crate::journal::writer::JournalWriter;
use crate::mount::quiesce::Quiescer;
use crate::operations::FileRequest;
use crate::quota::sync::QuotaManager;
use crate::state::MountState;
use crate::statfs::counters::Statistics;
use crate::statfs::sync::sync_statfs;
use crate::transaction::run::Runner;
use crate::unlinked::UnlinkedInodes;
use crate::unlinked::deleter::Deleter;

/// A mounted GFS2 file system, shared by all threads of the mount daemon. It owns the parts of the mount, and gives each
/// job those that it needs.
///
/// The caller supplies the background threads: `JournalWriter::run_log_writer`, periodic calls of
/// `JournalWriter::flush_if_due`, and `Deleter::run`.
///
/// After corruption or a failed write, the file system withdraws: it never writes again, and every operation fails.
pub struct FileSystem {
    state: Arc<MountState>,
    journal: Arc<JournalWriter>,
    glocks: Arc<GlockManager>,
    unlinked: Arc<UnlinkedInodes>,
    background: Arc<Background>,
    recovery: Recovery,
    io_locks: InodeIoLocks,
}

impl FileSystem {
    /// `own` is for background jobs, which only a shared mount has.
    fn new(state: Arc<MountState>, own: Weak<Self>, is_spectator: bool) -> Self {
        let journal = Arc::new(JournalWriter::new(Arc::clone(&state)));
        let glocks = Arc::new(GlockManager::new(Arc::clone(&state)));
        let unlinked = Arc::new(UnlinkedInodes::new(Arc::clone(&state), Arc::clone(&glocks)));
        let background = Arc::new(Background::new(Arc::clone(&state), own));
        let recovery = Recovery::new(
            Arc::clone(&state),
            Arc::clone(&journal),
            Arc::clone(&glocks),
            Arc::clone(&unlinked),
            Arc::clone(&background),
            is_spectator,
        );
        Self { state, journal, glocks, unlinked, background, recovery, io_locks: InodeIoLocks::default() }
    }

    /// Begins a request with the default context.
    pub fn request(&self) -> FileRequest<'_> {
        self.request_with(RequestContext::default())
    }

    pub fn request_with<'a>(&'a self, context: RequestContext<'a>) -> FileRequest<'a> {
        self.request_on(Runner::new(&self.state, &self.journal, &self.glocks, Some(&self.unlinked), context))
    }

    fn request_on<'a>(&'a self, runner: Runner<'a>) -> FileRequest<'a> {
        FileRequest::new(
            &self.state,
            &self.journal,
            &self.glocks,
            &self.io_locks,
            &self.unlinked,
            &self.background,
            runner,
        )
    }

    /// A runner for the file system's own work.
    pub(crate) fn runner(&self) -> Runner<'_> {
        Runner::new(&self.state, &self.journal, &self.glocks, Some(&self.unlinked), RequestContext::default())
    }

    pub fn journal(&self) -> &JournalWriter {
        &self.journal
    }

    pub fn glocks(&self) -> &GlockManager {
        &self.glocks
    }

    pub fn unlinked(&self) -> &UnlinkedInodes {
        &self.unlinked
    }

    pub(crate) fn recovery(&self) -> &Recovery {
        &self.recovery
    }

    pub fn quotas(&self) -> QuotaManager<'_> {
        QuotaManager::new(&self.state, self.runner())
    }

    pub fn deleter(&self) -> Deleter<'_> {
        let runner = Runner::new(&self.state, &self.journal, &self.glocks, None, RequestContext::default());
        Deleter::new(&self.state, &self.glocks, &self.unlinked, self.request_on(runner))
    }

    pub fn growth(&self) -> Growth<'_> {
        Growth::new(&self.state, &self.journal, &self.glocks, &self.unlinked, self.request())
    }

    pub fn quiescer(&self) -> Quiescer<'_> {
        Quiescer::new(
            &self.state,
            &self.journal,
            &self.glocks,
            &self.recovery,
            &self.unlinked,
            &self.background,
            self.runner(),
        )
    }

    fn demoter(&self) -> Demoter<'_> {
        Demoter::new(&self.state, &self.glocks, &self.journal, &self.unlinked, &self.background)
    }

    /// Returns the inode number of the root directory.
    pub fn root(&self) -> Result<u64, Error> {
        Ok(self.state.core()?.root)
    }

    /// Returns whether the file system is frozen, by this node or by another.
    pub fn is_frozen(&self) -> bool {
        self.state.is_frozen()
    }

    /// The reason for the withdraw, if corruption or an I/O or lock failure has stopped the file system.
    pub fn withdrawn(&self) -> Option<&str> {
        self.state.withdrawn()
    }

    /// Returns the usage counters, including this node's changes. Other nodes' changes appear only after a
    /// statfs sync.
    pub fn statfs(&self) -> Result<Statistics, Error> {
        let statfs = self.state.core()?.statfs;
        Ok(statfs.statistics(self.state.geometry.block))
    }

    /// Publishes this node's statfs changes and reads those of other nodes (`gfs2_statfs_sync`). Call it
    /// periodically. Does nothing unless the mount is shared and writable.
    pub fn exchange_statfs(&self) -> Result<(), Error> {
        if self.state.is_shared() { sync_statfs(&self.runner(), &self.glocks) } else { Ok(()) }
    }

    /// Unmounts cleanly: syncs quotas and statfs, marks the journal clean and leaves the lockspace.
    pub fn close(&self) -> Result<(), Error> {
        let closed = self.quiescer().stop_writing();
        match self.state.dlm() {
            Some(dlm) if closed.is_ok() => dlm.leave(true),
            Some(dlm) => self.recovery.leave_for_recovery(dlm),
            None => {}
        }
        closed
    }
}

impl std::fmt::Debug for FileSystem {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("FileSystem").field("withdrawn", &self.withdrawn()).finish_non_exhaustive()
    }
}
