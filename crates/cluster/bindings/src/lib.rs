//! Safe interfaces to the C code that the cluster daemon calls: the client libraries of [`corosync`], Pacemaker's
//! [`stonith`] library, and the [`linux`] calls that have no safe wrapper elsewhere.
//!
//! *Invariant:* Corosync's and Pacemaker's libraries are loaded on first use, so a node that uses neither needs neither.

pub mod corosync;
pub mod linux;
mod shared_library;
pub mod stonith;

pub use shared_library::LoadError;
