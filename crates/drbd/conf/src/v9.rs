//! DRBD 9's syntax, as far as it describes two nodes.
//!
//! The parser keeps its statements for `dump`, and [`lower`] translates them to the sections of DRBD 8.4.

pub(crate) mod dump;
mod lower;
pub mod model;
pub mod options;
mod parse;
mod resolve;
#[cfg(test)]
mod tests;

pub use lower::lower;
