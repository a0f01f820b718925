//! Runs work in other threads. The file system withdraws if that work fails or cannot start.

use std::io;
use std::sync::{Arc, Weak};

use threads::ThreadPool;

use crate::error::Error;
use crate::file_system::FileSystem;
use crate::glock::manager::PAGES_THREAD;
use crate::state::MountState;

/// The pools are unlimited, because a job may wait for a glock that another node releases only after a later job.
pub(crate) struct Background {
    state: Arc<MountState>,
    /// Each job keeps the file system alive. Only a shared mount has jobs.
    file_system: Weak<FileSystem>,
    jobs: ThreadPool,
    pages: ThreadPool,
}

pub(crate) trait Work: FnOnce(&FileSystem) -> Result<(), Error> + Send + 'static {}

impl<F: FnOnce(&FileSystem) -> Result<(), Error> + Send + 'static> Work for F {}

impl Background {
    pub fn new(state: Arc<MountState>, file_system: Weak<FileSystem>) -> Self {
        Self {
            state,
            file_system,
            jobs: ThreadPool::new("gfs2-work", usize::MAX),
            pages: ThreadPool::new(PAGES_THREAD, usize::MAX),
        }
    }

    /// Starts a thread for `work` that lasts as long as the mount.
    pub fn spawn(&self, name: &str, work: impl Work) {
        self.check_started(threads::spawn_named(name, self.job(work)));
    }

    pub fn queue_work(&self, work: impl Work) {
        self.check_started(self.jobs.run(self.job(work)));
    }

    /// Queues `work` that waits for the kernel's page cache, and does no disk I/O.
    pub fn queue_page_work(&self, work: impl Work) {
        self.check_started(self.pages.run(self.job(work)));
    }

    fn job<W: Work>(&self, work: W) -> impl FnOnce() + Send + use<W> {
        let fs = self.file_system.upgrade().expect("the mount is shared");
        let state = Arc::clone(&self.state);
        move || {
            if let Err(why) = work(&fs) {
                state.withdraw(why.to_string());
            }
        }
    }

    fn check_started(&self, started: io::Result<()>) {
        if let Err(why) = started {
            self.state.withdraw(format!("cannot start a thread: {why}"));
        }
    }
}
