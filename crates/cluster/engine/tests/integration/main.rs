//! The crate's integration tests, in one binary to save link time.

mod dlm_line;
mod dlm_lockspace;
mod dlm_manager;
mod dlm_ranges;
mod dlm_resource;
mod lease;
#[path = "../../../format/tests/captures/read.rs"]
mod read;
