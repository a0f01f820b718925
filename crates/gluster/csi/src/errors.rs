//! Turns errors of the operating system into messages and gRPC statuses.

use std::fmt::Display;
use std::io::{self, ErrorKind};

use tonic::{Code, Status};

/// For `map_err`: says what has failed.
pub fn about<E: Into<io::Error>>(what: impl Display) -> impl FnOnce(E) -> io::Error {
    move |why| {
        let why = why.into();
        io::Error::new(why.kind(), format!("{what}: {why}"))
    }
}

/// For `map_err`: the status of a call that has failed at `what`.
///
/// After most errors some steps may have taken effect. UNAVAILABLE makes Kubernetes repeat the call until they are
/// completed or undone, even if the claim is deleted meanwhile.
pub fn failed<E: Into<io::Error>>(what: impl Display) -> impl FnOnce(E) -> Status {
    move |why| {
        let why = why.into();
        let code = match why.kind() {
            ErrorKind::StorageFull | ErrorKind::QuotaExceeded => Code::ResourceExhausted,
            ErrorKind::PermissionDenied => Code::PermissionDenied,
            ErrorKind::ReadOnlyFilesystem | ErrorKind::NotADirectory | ErrorKind::InvalidData => {
                Code::FailedPrecondition
            }
            _ => Code::Unavailable,
        };
        Status::new(code, format!("{what}: {why}"))
    }
}

/// Checks a field that the specification requires.
pub fn require(field: &str, is_present: bool) -> Result<(), Status> {
    if is_present { Ok(()) } else { Err(missing(field)) }
}

pub fn missing(field: &str) -> Status {
    Status::invalid_argument(format!("the request has no {field}"))
}
