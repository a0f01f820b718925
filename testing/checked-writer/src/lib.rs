//! The checks of what the program `checked-writer` has written.
//!
//! The program runs inside a server, and prints a line for each acknowledged write. A test keeps those lines where
//! its faults do not reach them. Afterwards it compares them with the storage: [`Reports`] for numbered records,
//! and [`Ledger`] for blocks that are overwritten at random.

#![forbid(unsafe_code)]

pub mod contents;
mod ledger;
mod reports;

pub use ledger::Ledger;
pub use reports::Reports;
