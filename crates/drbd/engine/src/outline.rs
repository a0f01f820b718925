//! Cheap detection of state changes, for the daemon's event stream.

use std::hash::{DefaultHasher, Hash, Hasher};

use crate::resource::Resource;

impl Resource {
    /// Returns a hash of the states of the resource, its connection and its volumes. Counters and progress
    /// are excluded, so a different hash means a state change.
    pub fn state_digest(&self) -> u64 {
        let mut hasher = DefaultHasher::new();
        let suspended = self.suspended;
        (self.link.state, self.link.configuration.is_some()).hash(&mut hasher);
        (suspended.user, suspended.no_data, suspended.fencing).hash(&mut hasher);
        for device in self.devices.values() {
            let state = device.state;
            (device.volume, device.minor, state.role, state.peer, state.conn).hash(&mut hasher);
            (state.disk, state.pdsk, state.user_isp, state.peer_isp).hash(&mut hasher);
        }
        hasher.finish()
    }
}
