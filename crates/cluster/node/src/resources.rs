//! The resource manager, which decides and controls which resources run on which node.
//!
//! Every node has an [`Executor`], which runs the local agents and reports their state. On one node of each
//! view, the [`Coordinator`] decides for all. It talks to every executor, including its own, over a
//! [`channel`](crate::channel).

mod agent;
mod coordinator;
mod executor;
mod lock_manager;
mod message;
mod store;
mod unclean;

pub use coordinator::Coordinator;
pub use executor::{Executor, ExecutorError};
pub use lock_manager::with_lock_manager_flag;
pub use message::CoordinatorMessage;
