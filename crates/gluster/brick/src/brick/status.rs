//! What a brick reports for `volume status`, `profile`, `top` and statedumps.

use std::time::Duration;

use gluster_format::fop::Request;
use gluster_format::statistics::Period;

use super::Brick;
use crate::fd_table::OpenFileCount;
use crate::response::Response;
use crate::statistics::{TopOp, TopScore};

/// The inodes that a brick holds in memory. It resolves all others on the disk for each request.
#[derive(Clone, Copy, Debug)]
pub struct InodeCounts {
    /// Files and directories that clients have open.
    pub open: usize,
    pub cached_directories: usize,
    pub cached_directories_max: usize,
}

impl Brick {
    pub fn root_path(&self) -> &std::path::Path {
        &self.store.config().directory
    }

    pub fn volume(&self) -> &str {
        &self.store.config().volume
    }

    /// The number of granted and blocked locks of all kinds.
    pub fn lock_count(&self) -> usize {
        self.locks.total()
    }

    pub fn inode_counts(&self) -> InodeCounts {
        let (cached_directories, cached_directories_max) = self.store.tree().cache_size();
        InodeCounts {
            open: self.store.open_inodes().inode_count(),
            cached_directories,
            cached_directories_max,
        }
    }

    /// Counts the inodes in the heal index, up to `limit`. Reads the index directory from disk.
    pub fn pending_heals(&self, limit: usize) -> usize {
        self.index.pending_count(limit)
    }

    /// Returns the bytes available to clients and the file system's size, or `None` if statvfs fails.
    pub fn space_bytes(&self) -> Option<(u64, u64)> {
        self.space.space_bytes()
    }

    /// Returns the brick's statistics for `gluster volume profile`: the cumulative ones, and those of the
    /// current interval. With `starts_interval`, also starts a new interval.
    pub fn profile(&self, starts_interval: bool) -> [Period; 2] {
        self.statistics.profile(starts_interval)
    }

    /// Adds a served request to the profile and the top lists.
    pub fn record_call(&self, request: &Request<'_>, response: &Response, latency: Duration) {
        self.statistics.record(request, response, latency);
    }

    /// Resets both profile periods and the high-water mark of open files.
    pub fn clear_profile(&self) {
        self.statistics.clear_profile();
        self.store.open_inodes().reset_peak();
    }

    /// Returns up to `files_max` files of one top list with their paths, highest score first. Omits deleted
    /// files.
    pub fn top_files(&self, ranking: TopOp, files_max: usize) -> Vec<(TopScore, Vec<u8>)> {
        let files = self.statistics.ranked(ranking);
        let existing =
            files.into_iter().filter_map(|(score, gfid)| Some((score, self.store.path(&gfid).ok()?)));
        existing.take(files_max).collect()
    }

    pub fn clear_top(&self) {
        self.statistics.clear_top();
    }

    /// The current and highest number of open files.
    pub fn open_files(&self) -> OpenFileCount {
        self.store.open_inodes().file_count()
    }

    /// Formats the brick's posix, index, inode, locks and debugging sections of a statedump.
    pub fn statedump(&self) -> String {
        let volume = &self.store.config().volume;
        let files = self.store.open_inodes().file_count();
        let mut text = format!(
            "[xlator.storage.posix.{volume}-posix]\nbase_path={}\nopen_files={}\nmax_open_files={}\n\n",
            self.store.config().directory.display(),
            files.current,
            files.peak
        );
        let pending = self.index.pending_count(usize::MAX);
        text += &format!("[xlator.features.index.{volume}-index]\nxattrop-pending-count={pending}\n\n");
        for ((gfid, count), number) in self.store.open_inodes().counts().into_iter().zip(1..) {
            let directory = self.store.config().directory.display();
            let gfid = uuid::Uuid::from_bytes(gfid);
            text +=
                &format!("[conn.1.bound_xl.{directory}.active.{number}]\ngfid={gfid}\nfd-count={count}\n\n");
        }
        for (gfid, locks) in self.locks.dump() {
            let path = self.store.path(&gfid).unwrap_or_default();
            let path = String::from_utf8_lossy(&path);
            text += &format!("[xlator.features.locks.{volume}-locks.inode]\npath={path}\n{locks}\n");
        }
        text + &self.debugging.dump(&self.policy.get().debugging, volume)
    }
}
