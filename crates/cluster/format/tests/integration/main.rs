//! The crate's integration tests, in one binary to save link time.

mod beats;
mod dlm;
#[path = "../captures/read.rs"]
mod read;
