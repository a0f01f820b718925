//! Threads, locks and clocks for code that also runs in a deterministic simulation.
//!
//! The signatures are those of `std`. Code that uses this crate must block, start threads and read clocks
//! through it alone.

#![forbid(unsafe_code)]

pub use std::sync::{Condvar, Mutex, MutexGuard, WaitTimeoutResult};
pub use std::thread::sleep;
pub use std::thread_local;
pub use std::time::Instant;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

pub use os::clock::boottime_ns;

/// Starts a detached thread.
pub fn spawn(work: impl FnOnce() + Send + 'static) {
    std::thread::spawn(work);
}

/// Starts a detached thread with a name, which a simulation's report of a hang shows.
pub fn spawn_named(name: &str, work: impl FnOnce() + Send + 'static) -> std::io::Result<()> {
    std::thread::Builder::new().name(name.to_owned()).spawn(work).map(drop)
}

/// The time since the Unix epoch.
pub fn system_time() -> Duration {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default()
}
