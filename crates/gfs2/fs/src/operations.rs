//! The public operations of a mounted file system, roughly one for each system call.

mod data;
mod locking;
mod metadata;
