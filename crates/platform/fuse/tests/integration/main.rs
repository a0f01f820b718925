//! The crate's integration tests, in one binary to save link time.

mod handover;
mod kernel;
mod mounted;
mod recorded;
mod served;
