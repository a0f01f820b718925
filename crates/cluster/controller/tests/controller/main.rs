//! The controller and the executors, driven call by call.

mod executor;
mod harness;
mod properties;
mod transitions;
