//! Pauses a volume's mounts while its bricks change.
//!
//! A running mount would see a brick stop before it has the volfile without that brick. It would also go on writing to
//! the old bricks alone, unrecorded, while self-heal already fills a new one. GlusterFS's mounts, and those of release
//! 0.2.0 and earlier, cannot pause.

use std::time::{Duration, Instant};

use super::peers::PeerRequest;
use super::server::Glusterd;

/// How long a command waits for the mounts to pause. It then proceeds without those that are frozen or cut off.
const CONFIRMATION_TIMEOUT: Duration = Duration::from_secs(10);

/// The longest pause, for the case that the command's server is lost.
const PAUSE_MAX: Duration = Duration::from_secs(60);

/// How long a server keeps its mounts paused until it has applied the change.
const LAG_MAX: Duration = Duration::from_secs(10);

const POLL: Duration = Duration::from_millis(10);

/// Waits until `is_done`, and returns false if `timeout` passes first.
fn wait_until(timeout: Duration, is_done: impl Fn() -> bool) -> bool {
    let deadline = Instant::now() + timeout;
    while !is_done() {
        if Instant::now() >= deadline {
            return false;
        }
        std::thread::sleep(POLL);
    }
    true
}

impl Glusterd {
    /// Runs `change` while the mounts that follow the volume on any reachable server are paused.
    pub(super) fn with_paused_mounts<T>(&self, name: &str, change: impl FnOnce() -> T) -> T {
        let is_reachable = |id: &_| *id != self.id && self.peer_monitor.down_bricks(*id).is_some();
        let servers: Vec<_> =
            self.pool().peers.iter().map(|it| it.id).filter(is_reachable).chain([self.id]).collect();
        // A server that fails, or runs an earlier release, leaves its mounts running.
        self.request_all(servers.iter().copied(), |_| PeerRequest::PauseMounts { volume: name.to_owned() });
        let outcome = change();
        let version = self.pool().volume(name).map_or(0, |volume| volume.version);
        self.request_all(servers.into_iter(), |_| PeerRequest::ResumeMounts {
            volume: name.to_owned(),
            version,
        });
        outcome
    }

    pub(super) fn pause_local_mounts(&self, name: &str) {
        self.watchers.set_pause(name, Some(Instant::now() + PAUSE_MAX));
        if !wait_until(CONFIRMATION_TIMEOUT, || self.watchers.running_mounts(name) == 0) {
            let count = self.watchers.running_mounts(name);
            tracing::warn!("{count} mounts of {name} have not paused; changing its bricks anyway");
        }
    }

    pub(super) fn resume_local_mounts(&self, name: &str, version: u32) {
        wait_until(LAG_MAX, || self.pool().volume(name).ok().is_none_or(|volume| volume.version >= version));
        self.watchers.set_pause(name, None);
    }
}
