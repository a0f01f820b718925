//! What the servers of a GlusterFS pool agree on: peers, volumes, their options, and the graphs and files made of them. Pure: a change
//! comes in, and is applied or refused alike on every server; names are resolved and folders looked at by whoever asks for it.

pub mod admin;
pub mod client_options;
pub mod findings;
pub mod graph;
pub mod options;
pub mod pool;
pub mod rebalance;
pub mod store;

/// Why something is not done, in upstream's words where it has them: scripts match them.
#[derive(Clone, Debug, Eq, PartialEq, serde::Deserialize, serde::Serialize, thiserror::Error)]
#[error("{0}")]
pub struct Refusal(pub String);

impl Refusal {
    /// Refuses with this reason.
    pub fn new<T>(reason: impl Into<String>) -> Result<T, Self> {
        Err(Self(reason.into()))
    }
}
