//! Online verify, on the source and on the target.

pub mod commands;
pub mod run;
pub mod session;
mod source;
mod target;
