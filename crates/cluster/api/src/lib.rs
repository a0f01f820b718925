//! The protocols between the cluster daemon and its local clients, as JSON frames on Unix sockets.
//!
//! | Socket | Protocol |
//! |---|---|
//! | `cluster.sock` | [`membership`] and [`fencing`] |
//! | `dlm.sock` | [`dlm::ClientRequest`] and [`dlm::ClientEvent`] |
//! | `locks.sock` | [`dlm::admin`] |
//! | `resources.sock` | [`resources`], for clients that do not interpret the CIB |
//!
//! During an upgrade, a client and the daemon may be of different releases. Serialized names therefore never
//! change, and a new field needs a default.

#![forbid(unsafe_code)]

pub mod dlm;
pub mod fencing;
pub mod membership;
pub mod resources;
