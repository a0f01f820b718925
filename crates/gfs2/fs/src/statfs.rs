//! The statfs counters. Each node accumulates its changes locally, and adds them to the shared `statfs` file
//! from time to time.

pub(crate) mod counters;
pub(crate) mod sync;
