//! The one item that `raft` 0.7 needs from the unmaintained `fxhash` (RUSTSEC-2025-0057). No hash is stored or sent.

#![forbid(unsafe_code)]

pub use rustc_hash::FxHasher;
