//! The crate's integration tests, in one binary to save link time.

#[path = "../capture/mod.rs"]
mod capture;
mod captured;
mod classes;
