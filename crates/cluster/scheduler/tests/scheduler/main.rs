//! The scheduler's rules, each shown on a small cluster.

mod cluster;
mod decisions;
mod graphs;
mod limits;
mod pacemaker_3;
mod properties;
mod reasons;
mod shutdown_locks;
