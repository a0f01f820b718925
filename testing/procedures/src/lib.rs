//! What an administrator does, as data. The drills turn it into shell commands on lab servers, and the simulation of
//! `glusterd` into requests, so that a seed means the same sequence in both.

#![forbid(unsafe_code)]

mod sequence;
pub mod volume;

pub use sequence::{Episode, Fault, Kind, Mistake, Sequence, pick};
