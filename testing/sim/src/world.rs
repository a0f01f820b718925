//! The units of world time: the simulated time, in nanoseconds, from which the nodes' clocks drift.

pub const US: u64 = 1_000;
pub const MS: u64 = 1_000 * US;
pub const S: u64 = 1_000 * MS;
