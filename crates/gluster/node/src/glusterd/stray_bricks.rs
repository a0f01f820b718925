//! Stops the brick processes that the configuration does not account for.
//!
//! The reconciler stops what the previous configuration ran. A server that has lost its working directory has no
//! previous one, and its bricks may have been stopped, removed or deleted meanwhile.

use std::fs;
use std::path::PathBuf;

use gluster_api::{Brick, Volume, VolumeState};
use gluster_engine::pool::Pool;

use super::local_server::LocalServer;
use super::multiplexing;
use super::processes::Processes;

/// A running brick that should not run.
pub enum Stray<'a> {
    OfStoppedVolume(&'a Volume, &'a Brick),
    /// A process whose pid file belongs to no brick of the configuration.
    Unknown {
        pid: u32,
        pid_file: PathBuf,
    },
}

impl Stray<'_> {
    pub fn stop(self, local: &LocalServer, processes: &Processes) {
        match self {
            Self::OfStoppedVolume(volume, brick) => {
                tracing::info!("stopping brick {brick}, whose volume was stopped while this server was away");
                processes.stop_brick(&volume.name, brick);
            }
            Self::Unknown { pid, pid_file } => {
                tracing::info!("stopping the process of {}, which is no brick any more", pid_file.display());
                local.host.terminate(pid);
                let _ = fs::remove_file(pid_file);
            }
        }
    }
}

pub fn find<'a>(local: &LocalServer, processes: &Processes, pool: &'a Pool) -> Vec<Stray<'a>> {
    let mut strays: Vec<Stray<'a>> = Vec::new();
    let mut known: Vec<PathBuf> = Vec::new();
    for volume in &pool.volumes {
        for brick in local.bricks(volume) {
            known.push(local.settings.brick_pid(&volume.name, brick));
            if volume.state != VolumeState::Started && processes.brick(&volume.name, brick).is_some() {
                strays.push(Stray::OfStoppedVolume(volume, brick));
            }
        }
    }
    for directory in fs::read_dir(local.settings.brick_pid_directory()).into_iter().flatten().flatten() {
        // The volfile id of each brick begins with this.
        let prefix = format!("{}.", directory.file_name().to_string_lossy());
        for pid_file in fs::read_dir(directory.path()).into_iter().flatten().flatten().map(|file| file.path())
        {
            if !known.contains(&pid_file)
                && let Some((pid, arguments)) = local.host.find_process(&pid_file, &prefix)
                && is_single_brick(&arguments)
            {
                strays.push(Stray::Unknown { pid, pid_file });
            }
        }
    }
    strays
}

/// A shared process also serves other bricks, and the volume's directory has the pid files of its daemons too.
fn is_single_brick(arguments: &[String]) -> bool {
    let has = |word: &str| arguments.iter().any(|argument| argument == word);
    let is_original =
        has("--brick-name") && arguments.windows(2).any(|pair| pair == ["--process-name", "brick"]);
    (has("--listen") && has("--server-id") || is_original) && !has(multiplexing::FLAG)
}
