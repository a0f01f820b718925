//! Pauses a volume's mounts while its bricks change.
//!
//! A running mount would see a brick stop before it has the volfile without that brick. It would also go on writing to
//! the old bricks alone, unrecorded, while self-heal already fills a new one. GlusterFS's mounts cannot pause.

use super::BrickChanges;
use crate::glusterd::peers::PeerRequest;

impl BrickChanges {
    /// Runs `change` while the mounts that follow the volume on any reachable server are paused.
    pub(super) fn with_paused_mounts<T>(&self, name: &str, change: impl FnOnce() -> T) -> T {
        let is_reachable = |id: &_| *id != self.local.id && self.peer_monitor.down_bricks(*id).is_some();
        let servers: Vec<_> = self
            .local
            .pool()
            .peers
            .iter()
            .map(|it| it.id)
            .filter(is_reachable)
            .chain([self.local.id])
            .collect();
        // A server that fails, or runs an earlier release, leaves its mounts running.
        self.servers
            .request_all(servers.iter().copied(), |_| PeerRequest::PauseMounts { volume: name.to_owned() });
        let outcome = change();
        let version = self.local.pool().volume(name).map_or(0, |volume| volume.version);
        self.servers.request_all(servers.into_iter(), |_| PeerRequest::ResumeMounts {
            volume: name.to_owned(),
            version,
        });
        outcome
    }
}
