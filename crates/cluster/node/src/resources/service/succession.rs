//! Hands the resources' history, the node's attributes and the shutdown locks to the next daemon.

use std::sync::Arc;

use cluster_controller::{ExecutorSnapshot, LockTable};

use super::ResourceService;
use crate::resources::now;

#[derive(Debug, thiserror::Error)]
pub enum ResourceObstacle {
    #[error("this node is stopping its resources")]
    Stopping,
    #[error("the CIB on disk is out of date: {0}")]
    Unsaved(String),
    #[error("work on `{0}` is in progress, or it runs with an earlier definition")]
    Busy(String),
}

impl ResourceService {
    /// Starts no operation, and takes no change, while `then` runs.
    ///
    /// # Errors
    /// If this is not the moment.
    pub fn freeze<T>(
        &self,
        then: impl FnOnce(ExecutorSnapshot, LockTable) -> T,
    ) -> Result<T, ResourceObstacle> {
        let state = self.state();
        if state.is_stopping || state.is_leaving || state.is_halting || state.is_evicted {
            return Err(ResourceObstacle::Stopping);
        }
        self.saver.wait(std::time::Duration::ZERO).map_err(ResourceObstacle::Unsaved)?;
        Ok(then(state.executor.snapshot().map_err(ResourceObstacle::Busy)?, state.shutdown_locks.clone()))
    }

    /// Call it before the coordinator can connect.
    pub fn resume(self: &Arc<Self>, snapshot: ExecutorSnapshot, shutdown_locks: LockTable) {
        let is_coordinator = self.node.membership().is_coordinator;
        let mut state = self.state();
        state.executor.set_coordinator(is_coordinator, now());
        state.executor.restore(snapshot, now());
        state.shutdown_locks = shutdown_locks;
        // What has been restored is no news.
        state.alerts = Default::default();
    }
}
