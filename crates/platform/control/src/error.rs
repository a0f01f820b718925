//! Errors of the control protocol and its transport.

use std::io;
use std::path::PathBuf;
use std::time::Duration;

use crate::hello::Versions;
use crate::role::Role;

/// The prefix of every error message that says that the user's access role does not allow a request to a
/// daemon.
pub const PERMISSION_DENIED: &str = "permission denied";

/// A failure of the control connection itself. A daemon's refusal of a command is part of its response
/// instead.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ControlError {
    /// The socket does not exist, or no process listens on it.
    #[error("no daemon answers on {}: it is not running", path.display())]
    NotRunning { path: PathBuf },
    /// The control socket at `path` cannot be created, because another daemon already listens on it.
    #[error("{} is in use: another daemon listens on it", path.display())]
    AlreadyServed { path: PathBuf },
    /// An inherited descriptor is not a listening Unix stream socket.
    #[error("inherited descriptor is not a listening unix stream socket")]
    NotAListener,
    /// A system call on the socket or its path failed.
    #[error("{} {}: {source}", step, path.display())]
    System {
        /// The operation that failed, as a verb phrase for the error message.
        step: &'static str,
        path: PathBuf,
        source: io::Error,
    },
    /// The peer did not send or accept a message in time.
    #[error("peer did not finish its {awaited} within {} ms", timeout.as_millis())]
    Timeout {
        /// The message or step that was awaited, such as "greeting".
        awaited: &'static str,
        timeout: Duration,
    },
    /// The peer closed the connection before a message was complete.
    #[error("peer closed the connection before its {awaited} was complete")]
    Closed {
        /// The message that was awaited, such as "answer".
        awaited: &'static str,
    },
    /// A read or write failed for a reason other than a timeout or a closed connection.
    #[error("transfer of the {what} failed: {source}")]
    Transfer {
        /// The kind of control socket message that was being sent or received, such as "request", for the
        /// error text.
        what: &'static str,
        source: io::Error,
    },
    /// The peer's greeting has the wrong magic, so it does not speak Lockstep's control protocol.
    #[error("peer does not speak the control protocol (it greets with {magic:02x?})")]
    ForeignPeer {
        /// The first eight bytes that the peer sent.
        magic: [u8; 8],
    },
    /// The two sides have no protocol version in common.
    #[error("peer speaks control protocol {theirs}, this program {ours}: update the older of the two")]
    Version {
        /// The control protocol versions that the other side supports.
        theirs: Versions,
        ours: Versions,
    },
    /// The daemon refused the connection, because this user has no access role.
    #[error("{PERMISSION_DENIED}: this needs at least the view role; {}", Role::View.advice())]
    NotPermitted,
    /// This user's role is too low for the request.
    #[error("{PERMISSION_DENIED}: this needs the {needed} role and you have {held}; {}", needed.advice())]
    RoleRequired {
        /// The role that the request requires.
        needed: Role,
        /// The access role that the user has, which is too low for the request.
        held: Role,
    },
    /// The daemon has reached its limit of clients for this role.
    #[error("the daemon has too many clients; try again")]
    TooManyClients,
    /// A message on the control socket exceeds the size limit.
    #[error("{what} of {length_bytes} bytes exceeds the limit of {limit_bytes}")]
    TooLarge {
        /// The kind of message, such as "request" or "answer".
        what: &'static str,
        length_bytes: u64,
        limit_bytes: u32,
    },
    /// A message could not be serialized, which is a bug in this program.
    #[error("cannot encode the {what}: {source}")]
    Encode {
        /// The kind of control socket message, such as "request" or "answer", for the error text.
        what: &'static str,
        source: serde_json::Error,
    },
    /// The peer's JSON does not match the expected type, because of a bug or a version difference.
    #[error("peer's {what} is not understood: {source}")]
    Decode {
        /// The kind of message, such as "request" or "answer".
        what: &'static str,
        source: serde_json::Error,
    },
    /// The daemon could not decode the request.
    #[error("daemon does not understand the request: {0}")]
    NotUnderstood(String),
}

impl ControlError {
    /// Whether the error means that the user may not use the daemon: either the user's access role is too
    /// low, or the socket's file permissions deny access.
    pub fn is_permission_denied(&self) -> bool {
        match self {
            Self::NotPermitted | Self::RoleRequired { .. } => true,
            Self::System { source, .. } => source.kind() == io::ErrorKind::PermissionDenied,
            _ => false,
        }
    }

    /// Whether a request was sent and its answer has not arrived, so that the daemon may have carried it out, or may
    /// still do so.
    pub fn is_unanswered(&self) -> bool {
        matches!(
            self,
            Self::Timeout { awaited: message, .. } | Self::Closed { awaited: message } | Self::Transfer { what: message, .. }
                if matches!(*message, "request" | "answer")
        )
    }

    /// Classifies a read or write error as a timeout, a closed connection or another failure.
    pub(crate) fn transfer(what: &'static str, timeout: Option<Duration>, source: io::Error) -> Self {
        match (source.kind(), timeout) {
            (io::ErrorKind::WouldBlock | io::ErrorKind::TimedOut, Some(timeout)) => {
                Self::Timeout { awaited: what, timeout }
            }
            (
                io::ErrorKind::UnexpectedEof | io::ErrorKind::BrokenPipe | io::ErrorKind::ConnectionReset,
                _,
            ) => Self::Closed { awaited: what },
            _ => Self::Transfer { what, source },
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_failure_after_the_greeting_leaves_a_request_unanswered() {
        for kind in [io::ErrorKind::TimedOut, io::ErrorKind::UnexpectedEof, io::ErrorKind::OutOfMemory] {
            let during = |what| ControlError::transfer(what, Some(Duration::from_secs(1)), kind.into());
            assert!(during("answer").is_unanswered() && !during("greeting").is_unanswered(), "{kind}");
        }
        assert!(!ControlError::NotUnderstood("unknown variant".into()).is_unanswered());
    }
}
