//! The crate's integration tests, in one binary to save link time.

mod cluster;
mod daemon;
mod drbd;
mod gfs2;
mod gluster;
mod glusterd;
