//! corosync.conf(5) and cluster.conf(5): who the nodes are, and how long they wait for each other.
//!
//! Two generations are read: corosync 3 has its nodes in corosync.conf (`nodelist`), corosync 1 finds them by multicast, so that
//! they are taken from cluster.conf, and their addresses from where the system looks up names.

mod address;
mod cluster;
mod cman_keys;
mod corosync_keys;
mod fencing;
mod section;
mod settings;
mod table;

use std::path::PathBuf;

use control::run_directory;

pub use address::IpVersion;
pub use cman_keys::CMAN_KEYS;
pub use corosync_keys::{COROSYNC_KEYS, Review, review};
pub use fencing::{FenceDevice, Methods};
pub use section::{Section, parse};
pub use settings::{
    AUTHKEY, CLUSTER_CONF, COROSYNC_CONF, LINKS_MAX, Node, PORT, Settings, TOKEN_COEFFICIENT_MS, TOKEN_MS,
    Witness, WitnessPlace,
};
pub use table::{Finding, Keys};

/// Where a node's daemon takes [`cluster_engine::admin`]'s requests.
pub fn socket() -> PathBuf {
    run_directory().join("cluster.sock")
}

/// Where it takes [`cluster_engine::dlm::status`]'s requests.
pub fn locks_socket() -> PathBuf {
    run_directory().join("locks.sock")
}

/// Where programs lock: [`cluster_engine::dlm::Order`] and [`cluster_engine::dlm::News`].
pub fn programs_socket() -> PathBuf {
    run_directory().join("dlm.sock")
}

/// Where it takes what is asked of its resource manager.
pub fn resources_socket() -> PathBuf {
    run_directory().join("resources.sock")
}
