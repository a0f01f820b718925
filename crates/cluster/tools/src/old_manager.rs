//! The tools' client for the local resource manager's socket.

use cluster_cib::{EditError, Element, UnpackedCib, repair, unpack, validate_change};
use cluster_resources::admin::{Reply, Request, Status};
use cluster_resources::{Command, Operation, decide};

use crate::daemon::{RequestError, connect};

/// Sends a request to the local resource manager and returns its reply.
///
/// # Errors
/// If the daemon is unreachable or refuses the request.
pub fn call(request: &Request) -> Result<Reply, RequestError> {
    let mut daemon = connect(&cluster_conf::resources_socket())?;
    match daemon.call(request)? {
        Reply::Refused(why) => Err(RequestError::Refused(why)),
        reply => Ok(reply),
    }
}

/// Fetches the CIB and the resource states of all members.
///
/// # Errors
/// If the daemon or the coordinator does not answer.
pub fn status() -> Result<Status, RequestError> {
    match call(&Request::Status)? {
        Reply::Status(status) => Ok(status),
        _ => Err(RequestError::UnexpectedReply),
    }
}

/// Parses the CIB in a status reply.
///
/// # Errors
/// If the coordinator has no CIB yet, because the cluster is still forming.
pub fn cib(status: &Status) -> Result<Element, RequestError> {
    Element::parse(&status.cib).map_err(|_| RequestError::Forming)
}

/// Applies `change` to the current CIB, and returns when every member has stored the result.
///
/// # Errors
/// If the change fails or is rejected, or the CIB was changed concurrently.
pub fn change(change: impl FnOnce(&mut Element) -> Result<(), EditError>) -> Result<(), RequestError> {
    let status = status()?;
    let current: Element = cib(&status)?;
    let epoch = current.get("epoch").and_then(|epoch| epoch.parse().ok()).unwrap_or_default();
    let mut changed: Element = current.clone();
    change(&mut changed)?;
    let repairs: Vec<String> = repair(&mut changed);
    // The daemon validates too, but during an upgrade it may be an older one that does not.
    validate_change(&current, &changed)?;
    let unpacked: UnpackedCib = unpack(&changed);
    let warnings = repairs.into_iter().chain(unpacked.warnings.iter().cloned()).chain(findings(&unpacked));
    warnings.for_each(|warning| eprintln!("WARNING: {warning}"));
    call(&Request::Configure { epoch, cib: changed.to_string() }).map(drop)
}

/// One message for each unsupported or invalid CIB setting, naming any resources that are left untouched
/// because of it.
pub fn findings(unpacked: &UnpackedCib) -> impl Iterator<Item = String> {
    unpacked.findings.iter().map(|finding| match Vec::from_iter(finding.held().iter().cloned()).join(", ") {
        held if held.is_empty() => finding.to_string(),
        held => format!("{finding} (held as they are: {held})"),
    })
}

/// Whether the cluster is idle: it has a coordinator, no resource operation is running, and none is due,
/// apart from starts and promotions that wait for fencing.
pub fn is_settled(status: &Status) -> bool {
    let Ok(cib) = cib(status) else { return false };
    let is_idle =
        status.reports.values().flat_map(|report| report.values()).all(|instance| instance.running.is_none());
    let awaits_fencing = |command: &Command| {
        matches!(command.operation, Operation::Start | Operation::Promote)
            && status.awaiting_fencing.contains(&command.resource)
    };
    status.coordinator.is_some()
        && is_idle
        && decide(&unpack(&cib).configuration, &status.reports).commands.iter().all(awaits_fencing)
}
