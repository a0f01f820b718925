//! The crate's integration tests, in one binary to save link time.

mod conf_errors;
mod dump;
mod invalidate;
mod meta;
mod meta_copies;
mod meta_moves;
mod programs;
mod rate;
mod version_9;
