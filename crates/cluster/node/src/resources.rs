//! The resource manager, which decides and controls which resources run on which node.
//!
//! Every node has a [`ResourceService`], which runs the local agents and reports their state. On one node of each
//! view, the [`Coordinator`] decides for all. It talks to every node's service, including its own, over a
//! [`channel`](crate::channel). The decisions are made in `cluster-controller`; this module does the I/O.

mod cib;
mod coordinator;
mod lock_manager;
mod message;
mod service;
mod store;
mod unshared;

pub use coordinator::Coordinator;
pub use lock_manager::with_lock_manager_flag;
pub use message::CoordinatorMessage;
pub use service::{ResourceObstacle, ResourceService, ServiceError};
pub use store::check_stored_cib;

use crate::clock;

/// Reads both clocks.
fn now() -> cluster_controller::Time {
    cluster_controller::Time { monotonic: clock::now(), unix_s: clock::timestamp().as_second() }
}
