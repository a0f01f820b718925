//! The CPU's time stamp counter, as a common clock for User Mode Linux nodes, whose system clocks differ.

use std::time::{Duration, Instant};

#[cfg(target_arch = "x86_64")]
fn ticks() -> u64 {
    // SAFETY: every x86-64 processor supports `rdtsc`.
    unsafe { core::arch::x86_64::_rdtsc() }
}

/// Stands in for reading the time stamp counter on other architectures, and returns 0. Only User Mode Linux
/// nodes need that counter, and they run only on x86.
#[cfg(not(target_arch = "x86_64"))]
fn ticks() -> u64 {
    0
}

/// Measures the frequency of the CPU's time stamp counter in kHz, by reading it before and after sleeping for
/// `watched`.
pub fn khz(watched: Duration) -> u64 {
    let begun = Instant::now();
    let before = ticks();
    std::thread::sleep(watched);
    let elapsed = begun.elapsed();
    let after = ticks();
    (u128::from(after - before) * 1_000_000 / elapsed.as_nanos()) as u64
}

/// Reads the CPU's time stamp counter and converts it to nanoseconds. `khz` is the counter's frequency.
pub(crate) fn ns(khz: u64) -> u64 {
    (u128::from(ticks()) * 1_000_000 / u128::from(khz.max(1))) as u64
}
