//! The on-disk and wire formats of DRBD 8.4.
//!
//! This crate performs no I/O, and defines each layout in one place. Decoders accept arbitrary bytes and
//! return [`Malformed`] instead of panicking.

#![forbid(unsafe_code)]

pub mod activity_log;
pub mod auth;
pub mod bitmap;
mod malformed;
pub mod meta;
pub mod names;
pub mod wire;

pub use malformed::Malformed;
