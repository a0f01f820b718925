//! Online verify, on the source and on the target.

mod commands;
pub mod run;
pub mod session;
mod source;
mod target;
