//! Tests Lockstep against the upstream implementations, which are the reference for every format and
//! protocol.
//!
//! A suite is a table of scenarios. It prints one line per scenario, `ok|FAIL|skip NAME seconds`, with the
//! details of a failure indented below, and ends with a summary line.
//!
//! The benchmarks reuse this crate's nodes and network segments.

pub mod drbd_node;
pub mod file_lock;
mod gfs2_fsck;
pub mod kernel_locks;
pub mod kernel_reader;
mod lockstep;
pub mod lockstep_node;
pub mod loop_device;
pub mod qemu;
mod relay;
pub mod scenario;
pub mod suites;
pub mod tutorial;
pub mod uml;
mod versions;
