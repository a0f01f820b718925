//! The replicated state machine of glusterd: the peers, volumes and options of a GlusterFS pool, and the
//! volfiles and store files generated from them.
//!
//! The crate does no I/O. Every server applies the same sequence of [`pool::Change`]s to its [`pool::Pool`]
//! and must get the same result, including the same refusals. The server that proposes a change therefore
//! resolves host names, inspects directories and draws random values beforehand.

#![forbid(unsafe_code)]

pub mod pool;
pub mod store;
pub mod volgen;
