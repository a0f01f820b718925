//! The crate's integration tests, in one binary to save link time.

mod fresh_disk;
mod two_nodes;
mod write_lease;
