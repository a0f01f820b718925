//! The public operations of a mounted file system, roughly one for each system call.

pub(crate) mod data;
mod locking;
mod metadata;
