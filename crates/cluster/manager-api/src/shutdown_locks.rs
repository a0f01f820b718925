//! The resources that wait for a node that was shut down with them (`shutdown-lock`).

use std::collections::BTreeMap;

use cluster_model::{Configuration, ResourceHistory};
use serde::{Deserialize, Serialize};

/// By the id of the primitive.
pub type ShutdownLocks = BTreeMap<String, ShutdownLock>;

#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct ShutdownLock {
    pub node: String,
    /// When the node began to shut down, in seconds since 1970.
    pub since_s: i64,
}

/// Enters the locks in the histories of their nodes, where the scheduler reads them.
pub fn add_shutdown_locks(
    status: &mut cluster_model::Status,
    configuration: &Configuration,
    locks: &ShutdownLocks,
) {
    for (id, lock) in locks {
        let node = status.nodes.iter_mut().find(|node| node.name == lock.node);
        let Some((node, primitive)) = node.zip(configuration.primitive(id)) else { continue };
        let locked_since_s = Some(lock.since_s);
        match node.resources.iter_mut().find(|history| history.id == *id) {
            Some(history) => history.locked_since_s = locked_since_s,
            None => node.resources.push(ResourceHistory {
                id: id.clone(),
                agent: primitive.agent.clone(),
                operations: Vec::new(),
                locked_since_s,
            }),
        }
    }
}
