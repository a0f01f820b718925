//! Operating system services that several daemons need: the clock of leases, and atomic replacement of files.

#![forbid(unsafe_code)]

pub mod atomic_file;
pub mod clock;
