//! [`LeftBehind`]: the disks that the next worker must not attach.

use std::collections::BTreeSet;
use std::sync::Arc;

use crate::handover::HandoverStore;

/// The volumes of one resource whose peer has continued without their disk.
///
/// Invariant: the supervisor has each change before the engine's next action is performed.
pub(super) struct LeftBehind {
    resource: String,
    volumes: BTreeSet<u16>,
    handover: Arc<HandoverStore>,
}

impl LeftBehind {
    pub fn new(resource: &str, handover: Arc<HandoverStore>) -> Self {
        Self { resource: resource.to_owned(), volumes: BTreeSet::new(), handover }
    }

    pub fn set(&mut self, volume: u16, is_left_behind: bool) {
        let is_changed =
            if is_left_behind { self.volumes.insert(volume) } else { self.volumes.remove(&volume) };
        if is_changed {
            self.handover.store_left_behind(&self.resource, &self.volumes);
        }
    }
}
