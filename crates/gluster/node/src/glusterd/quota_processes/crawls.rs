//! The crawls of this server's bricks after quota is enabled or disabled.
//!
//! A crawl is pending while its task file exists in `vols/VOLUME/run/quota`. The file is created before the store
//! shows the change, holds the pid of the crawl's process, and is removed by that process when it has finished. A
//! crawl therefore survives a restart of the server.

use std::fs::{self, File};
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::process::Stdio;

use gluster_api::quota::{INODE_QUOTA, QUOTA};
use gluster_api::{Brick, Volume, VolumeState};
use gluster_conf::findings::Component;
use gluster_conf::options;

use super::QuotaProcesses;
use crate::glusterd::detached::{find_process, reap, spawn_detached, terminate};
use crate::glusterd::store_files::{self, write_atomically};

/// The subcommand of `gluster-quota` that makes a brick count its files.
const COUNT: &str = "count";
/// The subcommand of `gluster-quota` that makes a brick remove outdated quota xattrs.
const CLEAN: &str = "clean";

fn stop(task_file: &Path) {
    if let Some((pid, _)) = find_process(task_file, "gluster-quota") {
        terminate(pid);
    }
}

impl QuotaProcesses {
    fn task_file(&self, volume: &Volume, brick: &Brick, crawl: &str) -> PathBuf {
        self.local.settings.volume_directory(&volume.name).join(format!("run/quota/{}.{crawl}", brick.id))
    }

    /// Records the crawls that follow from the difference between the store and `volume`, which is about to be
    /// stored.
    pub fn schedule_crawls(&self, volume: &Volume) -> io::Result<()> {
        let Some(record) = &volume.quota else { return Ok(()) };
        let _guard = self.stored.lock();
        let directory = self.local.settings.volume_directory(&volume.name);
        let stored = store_files::read(&directory.join("info")).unwrap_or_default();
        let was_on = options::is_on(&stored.0, QUOTA);
        let is_same_version = stored.get("quota-version") == Some(&record.xattr_version.to_string());
        let is_counted =
            was_on && is_same_version && options::is_on(&stored.0, INODE_QUOTA) == volume.has_inode_quota();
        let needs_cleaning = was_on && !(volume.has_quota() && is_same_version);
        for brick in self.local.bricks(volume) {
            let is_new = !self.local.settings.brick_store(&volume.name, brick).exists();
            let needs_counting = volume.has_quota() && (!is_counted || is_new);
            for (crawl, is_needed) in [(COUNT, needs_counting), (CLEAN, needs_cleaning)] {
                if is_needed {
                    self.schedule(volume, brick, crawl)?;
                }
            }
        }
        Ok(())
    }

    /// Has a brick count its files, although the configuration has not changed.
    pub fn schedule_count(&self, volume: &Volume, brick: &Brick) -> io::Result<()> {
        let _guard = self.stored.lock();
        self.schedule(volume, brick, COUNT)
    }

    /// The caller holds the lock of `stored`.
    fn schedule(&self, volume: &Volume, brick: &Brick, crawl: &str) -> io::Result<()> {
        fs::create_dir_all(self.local.settings.volume_directory(&volume.name).join("run/quota"))?;
        let task_file = self.task_file(volume, brick, crawl);
        stop(&task_file);
        write_atomically(&task_file, b"", 0o600)
    }

    /// Starts the volume's pending crawls, and stops those that cannot run now. The caller holds the lock of `stored`.
    pub(super) fn reconcile_crawls(&self, volume: &Volume) -> io::Result<()> {
        let is_served = volume.state == VolumeState::Started && !volume.is_held(Component::Clients);
        for brick in self.local.bricks(volume) {
            for (crawl, is_wanted) in [(COUNT, volume.has_quota()), (CLEAN, true)] {
                let task_file = self.task_file(volume, brick, crawl);
                if !is_wanted || !is_served || self.processes.brick(&volume.name, brick).is_none() {
                    stop(&task_file);
                } else if find_process(&task_file, "gluster-quota").is_none() {
                    self.start_crawl(volume, brick, crawl, &task_file)?;
                }
            }
        }
        Ok(())
    }

    /// Stops the crawls of a brick that has left the volume or is being stopped.
    pub fn stop_crawls(&self, volume: &Volume, brick: &Brick) {
        [COUNT, CLEAN].into_iter().for_each(|crawl| stop(&self.task_file(volume, brick, crawl)));
    }

    fn start_crawl(&self, volume: &Volume, brick: &Brick, crawl: &str, task_file: &Path) -> io::Result<()> {
        // Opened first, so that the pid cannot bring back the file of a crawl that has already finished.
        let mut file = match File::options().write(true).truncate(true).open(task_file) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
            opened => opened?,
        };
        let mut command = self.processes.quota_command(volume);
        command.args([crawl, &brick.id]).arg("--task-file").arg(task_file);
        let child = spawn_detached(command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null()))?;
        let pid = child.id();
        reap(child, format!("quota crawl of {brick}"));
        writeln!(file, "{pid}").inspect_err(|_| terminate(pid))
    }
}
