//! The connection to the cluster daemon's sockets, and the ways in which a request fails.

use std::path::{Path, PathBuf};

use cluster_api::membership;
use cluster_cib::{EditError, NewFindings};
use cluster_manager_api::OUTCOME_UNKNOWN;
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
    /// The request may have taken effect.
    #[error("{why}. {way_to_check}")]
    Unknown { why: String, way_to_check: &'static str },
    /// A command of several requests has failed after its first.
    #[error("{why}\nBefore that, {done}")]
    Partial { done: String, why: Box<RequestError> },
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
    #[error("{0}, or give --force to crm, cibadmin or crm_resource")]
    Unsafe(String),
    #[error("Update was older than existing configuration")]
    Older,
}

impl RequestError {
    /// Marks the failure of a request that was sent as unknown, unless the daemon has refused it. `way_to_check` is `None`
    /// for a request without an effect.
    pub fn after_sending(self, way_to_check: Option<&'static str>) -> Self {
        let Some(way_to_check) = way_to_check else { return self };
        let why = match self {
            Self::Refused(why) if why.starts_with(OUTCOME_UNKNOWN) => why,
            Self::Control(why) if why.is_unanswered() => {
                format!("{OUTCOME_UNKNOWN}: the cluster daemon has not answered: {why}")
            }
            refusal => return refusal,
        };
        Self::Unknown { why, way_to_check }
    }

    /// Adds what the command has done before this failure.
    pub fn after(self, done: impl Into<String>) -> Self {
        Self::Partial { done: done.into(), why: Box::new(self) }
    }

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
    let reply = connect(&cluster_conf::socket())?.call(request);
    match reply.map_err(|why| RequestError::from(why).after_sending(Some("Check with `lockstep status`")))? {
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

#[cfg(test)]
mod tests {
    use cluster_manager_api::Reply;

    use super::*;

    #[test]
    fn only_an_unanswered_request_with_an_effect_has_an_unknown_outcome() {
        let closed = || RequestError::Control(ControlError::Closed { awaited: "answer" });
        let Reply::Refused(lost) = Reply::unknown("the cluster is still forming") else { unreachable!() };
        for unanswered in [closed(), RequestError::Refused(lost)] {
            let error = unanswered.after_sending(Some("Look"));
            let text = error.to_string();
            assert!(
                text.starts_with(OUTCOME_UNKNOWN) && text.ends_with(". Look") && !error.is_temporary(),
                "{text}"
            );
        }
        assert!(matches!(closed().after_sending(None), RequestError::Control(_)));
        let refused = RequestError::Refused("no quorum".to_owned());
        assert_eq!(refused.after_sending(Some("Look")).to_string(), "no quorum");
        assert!(!RequestError::Forming.after("a is stopped").is_temporary());
    }
}
