//! Threads, locks and clocks for code that also runs in a deterministic simulation.
//!
//! The signatures are those of `std`, without poisoning. They use real threads, unless the calling thread has a
//! [`simulation::Scheduler`]. Then threads are that scheduler's tasks, and clocks show its virtual time. Code
//! that uses this crate must block, start threads, read clocks and make random decisions through it alone.
//! It must not use thread-local variables, which all tasks of a simulation would share.

mod clock;
mod condvar;
mod join;
pub mod mpsc;
mod mutex;
mod pool;
pub mod simulation;

use std::io;
use std::time::Duration;

pub use clock::{Instant, boottime_ns, system_time};
pub use condvar::{Condvar, WaitTimeoutResult};
pub use join::{JoinHandle, spawn_joinable};
pub use mutex::{Mutex, MutexGuard};
pub use pool::ThreadPool;

use simulation::{state, task};

/// Starts a detached thread.
pub fn spawn(work: impl FnOnce() + Send + 'static) {
    if state::is_simulated() {
        simulation::spawn("unnamed", work);
    } else {
        std::thread::spawn(work);
    }
}

/// Starts a detached thread with a name, which a simulation's report of a hang shows.
///
/// # Errors
/// If the system cannot create a thread.
pub fn spawn_named(name: &str, work: impl FnOnce() + Send + 'static) -> io::Result<()> {
    spawn_with(std::thread::Builder::new(), name, work)
}

fn spawn_with(
    thread: std::thread::Builder,
    name: &str,
    work: impl FnOnce() + Send + 'static,
) -> io::Result<()> {
    if state::is_simulated() {
        simulation::spawn(name, work);
        return Ok(());
    }
    thread.name(name.to_owned()).spawn(work).map(drop)
}

/// A number from the kernel's generator, or from the simulation's seed.
pub fn random() -> u64 {
    if state::is_simulated() {
        state::with(state::State::random)
    } else {
        getrandom::u64().expect("the kernel has random numbers")
    }
}

/// Blocks the calling thread for at least `duration`.
#[track_caller]
pub fn sleep(duration: Duration) {
    if state::is_simulated() {
        task::block(state::Wait::Sleep, Some(duration));
    } else {
        std::thread::sleep(duration);
    }
}
