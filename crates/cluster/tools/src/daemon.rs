//! The connection to the cluster daemon's sockets, and the ways in which a request fails.

use std::path::{Path, PathBuf};

use cluster_api::membership;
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
    #[error("{}: {reason}", path.display())]
    File { path: PathBuf, reason: String },
    #[error("{0} is unsupported")]
    Unsupported(String),
    #[error("Update was older than existing configuration")]
    Older,
}

impl RequestError {
    /// Whether nothing was changed, and the same change may succeed in a moment. The daemon's refusals carry only text.
    pub fn is_temporary(&self) -> bool {
        match self {
            Self::Forming => true,
            Self::Refused(why) => why.contains("changed concurrently") || why.contains("still forming"),
            _ => false,
        }
    }
}

/// Sends a request that returns nothing to the membership socket.
pub fn change_membership(request: &membership::Request) -> Result<(), RequestError> {
    match connect(&cluster_conf::socket())?.call(request)? {
        membership::Reply::Done => Ok(()),
        membership::Reply::Refused(why) => Err(RequestError::Refused(why)),
        _ => Err(RequestError::UnexpectedReply),
    }
}

pub fn connect(socket: &Path) -> Result<Client, RequestError> {
    Client::connect(socket, CONNECT_TIMEOUT).map_err(|why| match why {
        ControlError::NotRunning { .. } => RequestError::NotRunning(why),
        why => RequestError::Control(why),
    })
}
