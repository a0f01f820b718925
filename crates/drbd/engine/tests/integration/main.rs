//! The crate's integration tests, in one binary to save link time.

mod fresh_disk;
mod permit;
mod proc_drbd;
mod two_nodes;
