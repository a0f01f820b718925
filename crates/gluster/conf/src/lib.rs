//! The settings of GlusterFS 10.3 and 11.1: volume options, translators, and the keys and files of glusterd's store.
//!
//! The crate consists of tables and does no I/O. Every setting has a [`support::Support`] class, from which
//! `glusterd`, mounts and `lockstep lint` all decide whether Lockstep implements it, can ignore it, or must refuse it.

#![forbid(unsafe_code)]

pub mod client_options;
pub mod findings;
pub mod groups;
pub mod options;
pub mod store;

/// The reason for rejecting a command, as the CLI prints it. Uses upstream's wording where there is one,
/// because scripts match it.
#[derive(Clone, Debug, Eq, PartialEq, serde::Deserialize, serde::Serialize, thiserror::Error)]
#[error("{0}")]
pub struct Refusal(pub String);

impl Refusal {
    /// Returns an `Err` that rejects a `gluster` command, with `reason` as the message for the user.
    pub fn new<T>(reason: impl Into<String>) -> Result<T, Self> {
        Err(Self(reason.into()))
    }
}
