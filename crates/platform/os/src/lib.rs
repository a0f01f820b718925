//! Operating system services that several daemons need: the clock of leases, host names, atomic replacement of files, and
//! the search for processes of obsolete releases.
//!
//! *Invariants:* [`clock`] never goes back, and keeps running while the host is suspended. A reader of a file
//! that [`atomic_file`] replaces sees all of the old contents or all of the new ones, provided that the caller
//! serialises the writers.

#![forbid(unsafe_code)]

pub mod atomic_file;
pub mod clock;
pub mod host;
pub mod release;
