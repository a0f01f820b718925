//! The client of the local daemon's membership socket, for the subcommands of `lockstep cluster`.

use std::time::Duration;

use cluster_api::membership::{Reply, Request};
use control::{Client, ControlError};

pub const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);

/// Why a request to the cluster daemon failed.
#[derive(Debug, thiserror::Error)]
pub enum CallError {
    #[error(transparent)]
    Control(#[from] ControlError),
    #[error("{0}")]
    Refused(String),
    #[error("unexpected reply from the cluster daemon")]
    UnexpectedReply,
}

/// Sends a request to the local cluster daemon. A refusal is returned as an error.
pub fn call_daemon(request: &Request) -> Result<Reply, CallError> {
    match Client::connect(&cluster_conf::socket(), CONNECT_TIMEOUT)?.call(request)? {
        Reply::Refused(why) => Err(CallError::Refused(why)),
        reply => Ok(reply),
    }
}
