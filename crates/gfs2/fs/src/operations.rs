//! The operations of a request on a mounted file system, roughly one for each system call.

pub(crate) mod data;
mod locking;
mod metadata;
mod page_cache;
mod trim;

use std::cell::Cell;

use crate::background::Background;
use crate::glock::manager::GlockManager;
use crate::inode::io_lock::InodeIoLocks;
use crate::journal::writer::JournalWriter;
use crate::state::MountState;
use crate::transaction::run::Runner;
use crate::unlinked::UnlinkedInodes;

/// One request, on one thread. Its methods correspond to system calls; the caller checks permissions.
///
/// Each attempt at an operation runs under one mutex, and either completes or changes nothing. Besides the errors that
/// they list, all operations fail once the file system has withdrawn.
pub struct FileRequest<'a> {
    state: &'a MountState,
    journal: &'a JournalWriter,
    glocks: &'a GlockManager,
    io_locks: &'a InodeIoLocks,
    unlinked: &'a UnlinkedInodes,
    background: &'a Background,
    runner: Runner<'a>,
    /// The request has a `Writer` that the write gate counts.
    is_writer: Cell<bool>,
}

impl<'a> FileRequest<'a> {
    pub(crate) fn new(
        state: &'a MountState,
        journal: &'a JournalWriter,
        glocks: &'a GlockManager,
        io_locks: &'a InodeIoLocks,
        unlinked: &'a UnlinkedInodes,
        background: &'a Background,
        runner: Runner<'a>,
    ) -> Self {
        Self { state, journal, glocks, io_locks, unlinked, background, runner, is_writer: Cell::new(false) }
    }

    pub(crate) fn runner(&self) -> &Runner<'a> {
        &self.runner
    }

    /// Returns whether the kernel may cache the result of the last operation until it is invalidated.
    pub fn is_reply_cacheable(&self) -> bool {
        self.runner.glocks().is_reply_cacheable()
    }

    /// Ends a request that protects its reply, once the kernel has that. Releases the glocks, and syncs the quotas that
    /// the request has brought close to a limit. A request that is only dropped leaves those to the periodic sync.
    pub fn finish(self) {
        self.runner.finish();
    }
}
