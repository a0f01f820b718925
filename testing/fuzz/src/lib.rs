//! Fuzz targets, with their corpus and their limits.
//!
//! The default tests run every input of the corpus, so past failures serve as regression tests. `cargo xtask fuzz`
//! gives the targets to libFuzzer.

pub mod corpus;
mod memory;
pub mod targets;
