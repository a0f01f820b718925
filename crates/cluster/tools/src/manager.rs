//! The resource manager of this node, as the tools ask it.

use cluster_cib::{Element, Told, judge, meaning, repair};
use cluster_resources::admin::{Reply, Request, Status};
use cluster_resources::{Command, Operation, decide};

/// Asks it.
///
/// # Errors
/// What it refuses, and why.
pub fn ask(request: &Request) -> Result<Reply, String> {
    let mut daemon = crate::connect(&cluster_conf::resources_socket())?;
    match daemon.call(request) {
        Ok(Reply::Refused(why)) => Err(why),
        Ok(reply) => Ok(reply),
        Err(why) => Err(why.to_string()),
    }
}

/// How things are.
///
/// # Errors
/// There is no daemon.
pub fn status() -> Result<Status, String> {
    match ask(&Request::Status)? {
        Reply::Status(status) => Ok(status),
        _ => Err("the daemon answers something else".to_owned()),
    }
}

/// The configuration of a status.
///
/// # Errors
/// It has none yet.
pub fn cib(status: &Status) -> Result<Element, String> {
    Element::parse(&status.cib).map_err(|_| "the cluster is just forming: try again".to_owned())
}

/// Changes the configuration, and returns when every member has it.
///
/// # Errors
/// Why it is not changed.
pub fn change(change: impl FnOnce(&mut Element) -> Result<(), String>) -> Result<(), String> {
    let status = status()?;
    let current: Element = cib(&status)?;
    let epoch = current.get("epoch").and_then(|epoch| epoch.parse().ok()).unwrap_or_default();
    let mut changed: Element = current.clone();
    change(&mut changed)?;
    let repairs: Vec<String> = repair(&mut changed);
    // The daemon judges, too, but during an upgrade it may be one that does not.
    judge(&current, &changed)?;
    let told: Told = meaning(&changed);
    let warnings = repairs.into_iter().chain(told.warnings.iter().cloned()).chain(findings(&told));
    warnings.for_each(|warning| eprintln!("WARNING: {warning}"));
    ask(&Request::Configure { epoch, cib: changed.to_string() }).map(drop)
}

/// A sentence for each unsupported or invalid setting, with the resources that it holds.
pub fn findings(told: &Told) -> impl Iterator<Item = String> {
    told.findings.iter().map(|finding| match Vec::from_iter(finding.held().iter().cloned()).join(", ") {
        held if held.is_empty() => finding.to_string(),
        held => format!("{finding} (held as they are: {held})"),
    })
}

/// Nothing is being done, and nothing is to be done.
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
        && decide(&meaning(&cib).configuration, &status.reports).commands.iter().all(awaits_fencing)
}
