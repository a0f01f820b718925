//! The connection to the cluster daemon's sockets, and the ways in which a request fails.

use std::path::Path;

use cluster_cib::{EditError, NewFindings};
use control::{Client, ControlError};

use crate::CONNECT_TIMEOUT;

/// Why a request to the cluster daemon failed, or was not sent.
#[derive(Debug, thiserror::Error)]
pub enum RequestError {
    #[error("the cluster daemon is not running on this node: {0}")]
    NotRunning(ControlError),
    #[error(transparent)]
    Control(#[from] ControlError),
    #[error("{0}")]
    Refused(String),
    #[error("unexpected reply from the cluster daemon")]
    UnexpectedReply,
    #[error("the cluster is still forming: try again")]
    Forming,
    #[error(transparent)]
    Edit(#[from] EditError),
    #[error(transparent)]
    Findings(#[from] NewFindings),
}

pub fn connect(socket: &Path) -> Result<Client, RequestError> {
    Client::connect(socket, CONNECT_TIMEOUT).map_err(|why| match why {
        ControlError::NotRunning { .. } => RequestError::NotRunning(why),
        why => RequestError::Control(why),
    })
}
