//! How long the suite waits for an emulated guest.

use std::time::{Duration, Instant};

/// The limit of one command, and of one wait. Emulation is some twenty times slower than the host.
pub const LIMIT: Duration = Duration::from_secs(420);

/// After this, a wait is reported once, because it may well fail.
const USUAL: Duration = Duration::from_secs(120);

const PAUSE_MIN: Duration = Duration::from_millis(100);
const PAUSE_MAX: Duration = Duration::from_secs(8);

/// Repeats `attempt` until it succeeds. The pauses grow, because attempts take processor time from the guests.
pub fn until<T>(what: &str, mut attempt: impl FnMut() -> anyhow::Result<T>) -> anyhow::Result<T> {
    let started = Instant::now();
    let mut is_reported = false;
    loop {
        match attempt() {
            Ok(value) => return Ok(value),
            Err(error) if started.elapsed() > LIMIT => {
                return Err(error.context(format!("waited {} s for {what}", LIMIT.as_secs())));
            }
            Err(error) if started.elapsed() > USUAL && !is_reported => {
                is_reported = true;
                eprintln!("still waiting for {what}: {error:#}");
            }
            Err(_) => std::thread::sleep((started.elapsed() / 4).clamp(PAUSE_MIN, PAUSE_MAX)),
        }
    }
}
