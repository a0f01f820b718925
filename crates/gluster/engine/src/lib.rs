//! The replicated state machine of glusterd: the peers, volumes and options of a GlusterFS pool, and the
//! volfiles and store files generated from them.
//!
//! The crate does no I/O. Every server applies the same sequence of [`pool::Change`]s to its [`pool::Pool`]
//! and must get the same result, including the same refusals. The server that proposes a change therefore
//! resolves host names, inspects directories and draws random values beforehand.

#![forbid(unsafe_code)]

pub mod admin;
pub mod client_options;
pub mod findings;
pub mod options;
pub mod pool;
pub mod rebalance;
pub mod store;
pub mod volgen;

/// The reason for rejecting a command, as the CLI prints it. Uses upstream's wording where there is one,
/// because scripts match it.
#[derive(Clone, Debug, Eq, PartialEq, serde::Deserialize, serde::Serialize, thiserror::Error)]
#[error("{0}")]
pub struct Refusal(pub String);

impl Refusal {
    /// Returns `Err` with this reason.
    pub fn new<T>(reason: impl Into<String>) -> Result<T, Self> {
        Err(Self(reason.into()))
    }
}
