//! GlusterFS's brick processes that serve several bricks (`cluster.brick-multiplex`).
//!
//! Lockstep starts no such process, but finds them at a takeover. Each attached brick has a pid file of its
//! own, and shares the port and the socket on the process's command line.

use std::fs;
use std::path::Path;
use std::time::{Duration, Instant};

use gluster_api::Refusal;
use gluster_conf::options;

use super::brick_ops;
use super::server::Glusterd;

/// The argument that marks a shared process.
pub const FLAG: &str = "--brick-mux";

/// How long a brick may take to leave its process.
const DETACH_TIMEOUT: Duration = Duration::from_secs(15);
const POLL: Duration = Duration::from_millis(50);

/// Whether a process serves the brick at `root`: `storage/posix` keeps that directory open.
pub fn serves(pid: u32, root: &str) -> bool {
    let Ok(root) = fs::canonicalize(root) else { return false };
    let mut descriptors = fs::read_dir(format!("/proc/{pid}/fd")).into_iter().flatten().flatten();
    descriptors.any(|descriptor| fs::read_link(descriptor.path()).is_ok_and(|target| target == root))
}

/// Makes a shared process stop serving one brick, and returns whether it has. Its other bricks stay online.
pub fn detach(pid: u32, socket: &Path, root: &str) -> bool {
    let outcome = brick_ops::detach(socket, root);
    let until: Instant = Instant::now() + DETACH_TIMEOUT;
    while serves(pid, root) {
        if Instant::now() > until {
            let reason: String = outcome.map_or_else(|error| error.to_string(), |()| "it timed out".into());
            tracing::error!("cannot detach brick {root} from process {pid}: {reason}");
            return false;
        }
        std::thread::sleep(POLL);
    }
    true
}

impl Glusterd {
    /// Refuses unless this server's bricks run as `cluster.brick-multiplex` says. Otherwise GlusterFS would
    /// start a second process on a brick, or kill a shared one to stop a single brick.
    pub(super) fn check_multiplexing_for_hand_back(&self) -> Result<(), Refusal> {
        let pool = self.pool();
        let is_on: bool = options::is_on(&pool.options, "cluster.brick-multiplex");
        let mut bricks = pool
            .volumes
            .iter()
            .flat_map(|volume| self.local_bricks(volume).map(move |brick| (volume, brick)));
        let odd = bricks.find(|(volume, brick)| {
            let is_misplaced: bool = !is_on
                && self.processes.brick_socket(&volume.name, brick)
                    != self.settings.brick_socket(&volume.name, brick);
            self.processes
                .brick(&volume.name, brick)
                .is_some_and(|running| running.is_shared != is_on || is_misplaced)
        });
        match odd {
            None => Ok(()),
            Some((_, brick)) if is_on => Refusal::new(format!(
                "cluster.brick-multiplex is on, and {brick} has a process of its own: run 'gluster volume set all \
                 cluster.brick-multiplex off'"
            )),
            Some((_, brick)) => Refusal::new(format!(
                "cluster.brick-multiplex is off, and {brick} is in a shared process, or has left its socket to one: run 'gluster hand-back {brick}'"
            )),
        }
    }
}
