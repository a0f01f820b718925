//! Has no code. Its manifest lists every third-party dependency of the workspace.
//!
//! Cargo enables only the features that the selected packages need. `cargo build -p A` and `cargo build --workspace`
//! would therefore compile serde, rustix and everything above them twice. xtask selects this crate beside any other,
//! so that the demo, the tests and `cargo xtask test -p CRATE` share one build. `cargo xtask tidy` checks the list.

#![forbid(unsafe_code)]
