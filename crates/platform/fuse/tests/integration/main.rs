//! The crate's integration tests, in one binary to save link time.

mod kernel;
mod mounted;
mod recorded;
mod served;
