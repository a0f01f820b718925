//! The scheduler's rules, each shown on a small cluster.

mod cluster;
mod decisions;
mod graphs;
mod limits;
mod reasons;
mod shutdown_locks;
