//! The status section of a CIB.

mod read;
mod write;

use cluster_model::{ExecutionStatus, Join};

use crate::element::Element;
pub use read::read_status;
pub use write::write_status;

const JOINS: [(Join, &str); 4] =
    [(Join::Down, "down"), (Join::Pending, "pending"), (Join::Member, "member"), (Join::Banned, "banned")];

const EXECUTIONS: [ExecutionStatus; 13] = [
    ExecutionStatus::Pending,
    ExecutionStatus::Done,
    ExecutionStatus::Cancelled,
    ExecutionStatus::Timeout,
    ExecutionStatus::NotSupported,
    ExecutionStatus::Error,
    ExecutionStatus::HardError,
    ExecutionStatus::FatalError,
    ExecutionStatus::NotInstalled,
    ExecutionStatus::NotConnected,
    ExecutionStatus::Invalid,
    ExecutionStatus::NoFenceDevice,
    ExecutionStatus::NoSecrets,
];

/// Why the state of a cluster cannot be derived from its CIB.
#[derive(Clone, Debug, Eq, PartialEq, thiserror::Error)]
pub enum StatusError {
    #[error("the {kind} `{name}` is unsupported: run this cluster under Pacemaker itself")]
    Unsupported { kind: &'static str, name: String },
    #[error("{element} `{id}` in the status section is invalid: `{attribute}` must be {expected}")]
    Invalid { element: String, id: String, attribute: &'static str, expected: &'static str },
}

/// Checks that the scheduler can decide for this CIB as Pacemaker would.
///
/// # Errors
/// It has a bundle, a remote or guest node, or a ticket constraint.
pub fn check_schedulable(cib: &Element) -> Result<(), StatusError> {
    for element in cib.descendants() {
        let is_remote = element.get("type") == Some("remote");
        let (kind, name) = match element.name.as_str() {
            "bundle" => ("bundle", element.get("id")),
            "rsc_ticket" => ("ticket", element.get("ticket")),
            "node" if is_remote => ("remote node", element.get("uname")),
            "primitive" | "template" | "lrm_resource" if is_remote => ("remote node", element.get("id")),
            "nvpair" if element.get("name") == Some("remote-node") => ("guest node", element.get("value")),
            _ => continue,
        };
        return Err(StatusError::Unsupported { kind, name: name.unwrap_or(element.id()).to_owned() });
    }
    Ok(())
}
