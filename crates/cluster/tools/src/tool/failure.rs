//! Why a tool failed, with Pacemaker's exit status for it.

use cluster_cib::EditError;

use super::exit;
use crate::daemon::RequestError;

#[derive(Debug, thiserror::Error)]
#[error("{message}")]
pub struct Failure {
    pub status: u8,
    pub message: String,
}

impl Failure {
    pub fn new(status: u8, message: impl Into<String>) -> Self {
        Self { status, message: message.into() }
    }

    pub fn usage(message: impl Into<String>) -> Self {
        Self::new(exit::USAGE, message)
    }

    pub fn not_found(message: impl Into<String>) -> Self {
        Self::new(exit::NO_SUCH_OBJECT, message)
    }

    pub fn no_node(name: &str) -> Self {
        Self::not_found(format!("Could not map name={name} to a UUID"))
    }

    pub fn unsupported(what: &str) -> Self {
        RequestError::Unsupported(what.to_owned()).into()
    }

    /// For a command that must be confirmed with `--force`.
    pub fn dangerous() -> Self {
        Self::new(exit::UNSAFE, "this command can destroy the configuration: repeat it with --force")
    }
}

impl From<RequestError> for Failure {
    fn from(error: RequestError) -> Self {
        let message = error.to_string();
        let status = match error {
            _ if message.starts_with(control::PERMISSION_DENIED) => exit::INSUFFICIENT_PRIVILEGES,
            RequestError::NotRunning(_) | RequestError::Control(_) | RequestError::Forming => {
                exit::NOT_CONNECTED
            }
            RequestError::Refused(_) | RequestError::Partial { .. } | RequestError::UnexpectedReply => {
                exit::ERROR
            }
            RequestError::Unknown { .. } => exit::TIMEOUT,
            RequestError::Edit(EditError::NoResource(_) | EditError::NoNode(_) | EditError::NoObject(_)) => {
                exit::NO_SUCH_OBJECT
            }
            RequestError::Edit(_) | RequestError::Findings(_) | RequestError::File { .. } => exit::CONFIG,
            RequestError::Unsupported(_) => exit::UNIMPLEMENTED,
            RequestError::Unsafe(_) => exit::UNSAFE,
            RequestError::Older => exit::OLD,
        };
        Self { status, message }
    }
}

impl From<EditError> for Failure {
    fn from(error: EditError) -> Self {
        RequestError::from(error).into()
    }
}
