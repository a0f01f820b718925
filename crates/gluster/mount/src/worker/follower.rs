//! Applies volfile changes to a running mount.

use std::cell::Cell;
use std::sync::Arc;
use std::time::{Duration, Instant};

use fuse::MountFlags;
use futures_executor::block_on;
use gluster_client::{Health, Resources};
use gluster_connections::connections::BrickConnections;
use gluster_connections::management::{Follower, watch};
use gluster_connections::volfile::{Findings, Volfile};

use super::exclusive::Keeper;
use crate::handler::{Handler, Pause};
use crate::handover::HandoverStore;
use crate::options::MountRequest;

/// How long the mount stays paused for starting bricks without which a subvolume has no quorum.
const QUORUM_TIMEOUT: Duration = Duration::from_secs(20);
const QUORUM_POLL: Duration = Duration::from_millis(20);

/// Switches the mount to each new volfile, and stores it with the supervisor for the next worker.
pub(super) struct VolfileFollower {
    request: MountRequest,
    /// The file system is mounted read-only.
    is_read_only: bool,
    handler: Arc<Handler>,
    connections: Arc<BrickConnections>,
    store: Arc<HandoverStore>,
    resources: Resources,
    keeper: Option<Arc<Keeper>>,
    /// The number of subvolumes without a quorum that the current pause does not wait for.
    excused: Cell<usize>,
}

/// A pause that ends only when the subvolumes have their quorum again. A change that is rolled back restarts its
/// bricks, and leaves the volfile as it was.
pub(super) struct QuorumPause<'a> {
    follower: &'a VolfileFollower,
    _pause: Pause<'a>,
}

impl Drop for QuorumPause<'_> {
    fn drop(&mut self) {
        if let Some(volume) = self.follower.connections.volume() {
            self.follower.await_quorum(volume.health());
        }
    }
}

impl VolfileFollower {
    /// Prepares to apply volfile changes to a running mount. `mounted` is the volfile with which the file
    /// system was mounted.
    pub(super) fn new(
        request: &MountRequest,
        mounted: &Volfile,
        handler: &Arc<Handler>,
        connections: &Arc<BrickConnections>,
        store: &Arc<HandoverStore>,
        resources: Resources,
        keeper: Option<Arc<Keeper>>,
    ) -> Self {
        Self {
            request: request.clone(),
            is_read_only: mounted.is_read_only() || request.flags.contains(MountFlags::RDONLY),
            handler: Arc::clone(handler),
            connections: Arc::clone(connections),
            store: Arc::clone(store),
            resources,
            keeper,
            excused: Cell::new(0),
        }
    }

    /// Watches the volfile, whose current content is `text`, and applies every change. Does not return.
    pub(super) fn follow(&self, text: String) {
        let MountRequest { servers, port, family, volume, .. } = &self.request;
        self.connections.expect_new_replicas(volume);
        watch(servers, (*port, *family), true, volume, text, self);
    }

    fn await_quorum(&self, health: Health<'_>) {
        let deadline = Instant::now() + QUORUM_TIMEOUT;
        while health.unavailable_subvolumes().len() > self.excused.get() && Instant::now() < deadline {
            std::thread::sleep(QUORUM_POLL);
        }
        self.excused.set(health.unavailable_subvolumes().len());
    }

    fn switch(&self, text: &str) -> Result<Findings, Findings> {
        let volfile = Volfile::read(text, &self.request.overrides)?;
        if volfile.is_read_only() && !self.is_read_only {
            return Err(Findings::refusal(
                "features/read-only",
                "a writable mount cannot turn read-only; mount it again",
            ));
        }
        if let Some(keeper) = &self.keeper {
            keeper.follow(&volfile).map_err(|why| Findings::refusal("the volfile", why))?;
        }
        let (volume, bricks) = volfile
            .build_for_mount(&self.connections, &self.resources)
            .map_err(|why| Findings::refusal("the volfile", why))?;
        if let Err(why) = self.store.save_volfile(text) {
            tracing::warn!(%why, "cannot store the new volfile with the supervisor; a restarted daemon would use the old one");
        }
        self.await_quorum(volume.health());
        self.connections.set_timestamp_mode(volfile.times());
        block_on(self.handler.switch_graph(&volume));
        self.handler.set_translators(volfile.translators());
        self.connections.disconnect_all_except(&bricks);
        Ok(volfile.findings().clone())
    }
}

impl Follower for VolfileFollower {
    type Error = Findings;
    type Pause<'a> = QuorumPause<'a>;

    fn pause(&self) -> QuorumPause<'_> {
        self.excused
            .set(self.connections.volume().map_or(0, |old| old.health().unavailable_subvolumes().len()));
        QuorumPause { follower: self, _pause: block_on(self.handler.pause()) }
    }

    /// Switches the mount to the volfile `text`. If this client cannot serve that volfile, the mount refuses
    /// I/O until a supported one arrives.
    fn apply(&self, text: &str) -> Result<(), Findings> {
        let findings = self.switch(text).unwrap_or_else(|refusal| refusal);
        let is_refused = findings.objection().is_some();
        if let Err(why) = self.store.save_held_volfile(is_refused.then_some(text)) {
            tracing::warn!(%why, "cannot store the new volfile with the supervisor; a restarted daemon would use the old one");
        }
        self.handler.set_findings(findings.clone());
        observe::refresh();
        if is_refused { Err(findings) } else { Ok(()) }
    }
}
