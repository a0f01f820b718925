//! Runs work in other threads. The file system withdraws if that work fails or cannot start.

use std::io;
use std::sync::Arc;

use threads::ThreadPool;

use crate::error::Error;
use crate::file_system::FileSystem;
use crate::glock::cluster::PAGES_THREAD;

/// The pools are unlimited, because a job may wait for a glock that another node releases only after a later job.
pub(crate) struct Pools {
    jobs: ThreadPool,
    pages: ThreadPool,
}

impl Default for Pools {
    fn default() -> Self {
        Self {
            jobs: ThreadPool::new("gfs2-work", usize::MAX),
            pages: ThreadPool::new(PAGES_THREAD, usize::MAX),
        }
    }
}

pub(crate) trait Work: FnOnce(&Arc<FileSystem>) -> Result<(), Error> + Send + 'static {}

impl<F: FnOnce(&Arc<FileSystem>) -> Result<(), Error> + Send + 'static> Work for F {}

impl FileSystem {
    /// Starts a thread for `work` that lasts as long as the mount.
    pub(crate) fn spawn(self: &Arc<Self>, name: &str, work: impl Work) {
        self.check_started(threads::spawn_named(name, self.job(work)));
    }

    pub(crate) fn queue_work(self: &Arc<Self>, work: impl Work) {
        self.check_started(self.pools.jobs.run(self.job(work)));
    }

    /// Queues `work` that waits for the kernel's page cache, and does no disk I/O.
    pub(crate) fn queue_page_work(self: &Arc<Self>, work: impl Work) {
        self.check_started(self.pools.pages.run(self.job(work)));
    }

    fn job<W: Work>(self: &Arc<Self>, work: W) -> impl FnOnce() + Send + use<W> {
        let fs = Arc::clone(self);
        move || {
            if let Err(why) = work(&fs) {
                fs.withdraw(why.to_string());
            }
        }
    }

    fn check_started(&self, started: io::Result<()>) {
        if let Err(why) = started {
            self.withdraw(format!("cannot start a thread: {why}"));
        }
    }
}
