//! The crate's integration tests, in one binary to save link time.

mod controld;
mod dlm;
mod heartbeat;
#[path = "../captures/read.rs"]
mod read;
