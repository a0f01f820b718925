//! The tools' access to the CIB: through the local resource manager's socket, or in the file that the
//! environment names.

mod cib_file;
mod safeguard;
mod status_change;
mod ties;

use std::time::{Duration, Instant};

use cluster_cib::{EditError, Element, Reading, enter_node, read, repair, validate_change, write_status};
use cluster_manager_api::{Adjustment, Reply, Request, Status};
use jiff::ZonedDateTime;

use crate::daemon::{RequestError, connect};
use crate::display::{Snapshot, Source};
use cib_file::CibFile;
pub use cib_file::{file, shadow, shadow_file, use_file};
pub use safeguard::{check_safety, erases_running_resources, overrule_safeguard};
pub use status_change::attribute_request;

/// How long a change is repeated while other changes overtake it, or the cluster is forming.
const RETRY_TIMEOUT: Duration = Duration::from_secs(30);
const RETRY_PAUSE_MAX_MS: u64 = 200;

/// The attributes of `<cib>` that belong to its status, and are not stored.
const STATUS_ATTRIBUTES: [&str; 3] = ["have-quorum", "dc-uuid", "no-quorum-panic"];

/// Sends a request to the local resource manager and returns its reply.
///
/// # Errors
/// If the daemon is unreachable or refuses the request.
pub fn call(request: &Request) -> Result<Reply, RequestError> {
    let mut daemon = connect(&cluster_conf::resources_socket())?;
    let failure = match daemon.call(request) {
        Ok(Reply::Refused(why)) => RequestError::Refused(why),
        Ok(reply) => return Ok(reply),
        Err(why) => why.into(),
    };
    Err(failure.after_sending(request.way_to_check()))
}

/// Fetches the CIB and the resource states of all members.
///
/// # Errors
/// If the daemon or the coordinator does not answer.
pub fn status() -> Result<Status, RequestError> {
    match call(&Request::Status)? {
        Reply::Status(status) => Ok(*status),
        _ => Err(RequestError::UnexpectedReply),
    }
}

/// Parses the stored CIB in a status reply. Its status section is not current.
///
/// # Errors
/// If the coordinator has no CIB yet, because the cluster is still forming.
pub fn cib(status: &Status) -> Result<Element, RequestError> {
    Element::parse(&status.cib).map_err(|_| RequestError::Forming)
}

/// The CIB of a status reply with a current status section, and with every configured node in `<nodes>`.
///
/// # Errors
/// If the cluster is still forming.
pub fn cib_with_status(status: &Status) -> Result<Element, RequestError> {
    let mut cib = cib(status)?;
    let nodes = cib.child_mut("configuration").child_mut("nodes");
    let is_missing =
        |nodes: &Element, name: &str| nodes.all("node").all(|node| node.get("uname") != Some(name));
    if status.nodes.iter().any(|name| is_missing(nodes, name)) {
        for node in crate::status().map(|membership| membership.nodes).unwrap_or_default() {
            enter_node(&mut cib, node.id, &node.name);
        }
    }
    let section = status.section(&read(&cib, &ZonedDateTime::now()).configuration);
    write_status(&mut cib, &section);
    Ok(cib)
}

/// The CIB with its status section, from [`file()`] or else from the daemon.
///
/// # Errors
/// If the file is unreadable, or the daemon has no CIB to give.
pub fn query() -> Result<Element, RequestError> {
    cib_file::refuse_remote()?;
    match file() {
        Some(path) => cib_file::load(&path),
        None => cib_with_status(&status()?),
    }
}

/// Applies `edit` to the CIB of [`query`], and returns when every member has stored the result. Prints all
/// warnings about the result. `edit` runs again if another change was faster.
///
/// # Errors
/// If the edit fails or is rejected.
pub fn change(mut edit: impl FnMut(&mut Element) -> Result<(), EditError>) -> Result<(), RequestError> {
    commit(Warnings::All, |cib| Ok(edit(cib)?))
}

/// Like [`change`], for any result and error. Prints only the warnings that the edit causes.
///
/// # Errors
/// If the edit fails or is rejected.
pub fn transact<T, E: From<RequestError>>(edit: impl FnMut(&mut Element) -> Result<T, E>) -> Result<T, E> {
    commit(Warnings::New, edit)
}

/// Like [`transact`], but on the running cluster even if the environment names a file.
///
/// # Errors
/// If the edit fails or is rejected.
pub fn transact_live<T, E: From<RequestError>>(
    edit: impl FnMut(&mut Element) -> Result<T, E>,
) -> Result<T, E> {
    commit_live(Warnings::New, edit)
}

#[derive(Clone, Copy, Eq, PartialEq)]
enum Warnings {
    All,
    New,
}

fn commit<T, E: From<RequestError>>(
    shown: Warnings,
    mut edit: impl FnMut(&mut Element) -> Result<T, E>,
) -> Result<T, E> {
    cib_file::refuse_remote()?;
    if let Some(path) = file() {
        let file = CibFile::lock(&path)?;
        let mut changed = file.cib().clone();
        let result = edit(&mut changed)?;
        let warnings = check(file.cib(), &mut changed, shown)?;
        file.store(changed)?;
        print_warnings(&warnings);
        return Ok(result);
    }
    commit_live(shown, edit)
}

fn commit_live<T, E: From<RequestError>>(
    shown: Warnings,
    mut edit: impl FnMut(&mut Element) -> Result<T, E>,
) -> Result<T, E> {
    let (result, warnings) = with_retries(|| {
        let status = status()?;
        let current = cib_with_status(&status)?;
        let mut changed = current.clone();
        match edit(&mut changed) {
            Ok(result) => Ok((Ok(result), submit(status, &current, changed, shown)?)),
            failed => Ok((failed, Vec::new())),
        }
    })?;
    print_warnings(&warnings);
    result
}

/// Has the coordinator change the CIB, and returns when every member has stored the result.
///
/// # Errors
/// If the change is rejected.
pub fn adjust(adjustment: Adjustment) -> Result<(), RequestError> {
    let request = Request::Adjust(adjustment);
    with_retries(|| call(&request)).map(drop)
}

fn with_retries<T>(mut attempt: impl FnMut() -> Result<T, RequestError>) -> Result<T, RequestError> {
    let began = Instant::now();
    let mut pause_ms: u64 = 10;
    loop {
        match attempt() {
            Err(why) if why.is_temporary() && began.elapsed() < RETRY_TIMEOUT => {
                // A random pause keeps the same writers from colliding again.
                std::thread::sleep(Duration::from_millis(fastrand::u64(..=pause_ms)));
                pause_ms = (pause_ms * 2).min(RETRY_PAUSE_MAX_MS);
            }
            outcome => return outcome,
        }
    }
}

fn snapshot_of(status: Status) -> Result<Snapshot, RequestError> {
    Source::from_daemon(status)
        .read(&ZonedDateTime::now())
        .map_err(|why| RequestError::Refused(why.to_string()))
}

/// Sends the daemon the requests that turn `current` into `changed`. Returns the warnings.
fn submit(
    status: Status,
    current: &Element,
    mut changed: Element,
    shown: Warnings,
) -> Result<Vec<String>, RequestError> {
    let requests = status_change::requests(current, &changed)?;
    if stored(current) != stored(&changed) {
        check_safety(&snapshot_of(status)?, &changed)?;
    }
    let warnings = check(current, &mut changed, shown)?;
    let before = stored(current).to_string();
    let after = stored(&changed).to_string();
    let configure = (before != after).then(|| Request::Configure { epoch: version(current)[1], cib: after });
    let mut requests = configure.iter().chain(&requests);
    if let Some(first) = requests.next() {
        call(first)?;
    }
    for request in requests {
        with_retries(|| call(request))
            .map_err(|why| why.after("a part of the change was made; see `cibadmin --query`"))?;
    }
    Ok(warnings)
}

/// Repairs and validates a changed CIB. Returns the warnings.
fn check(current: &Element, changed: &mut Element, shown: Warnings) -> Result<Vec<String>, RequestError> {
    if version(changed)[0] < version(current)[0] {
        return Err(RequestError::Older);
    }
    if shown == Warnings::New && stored(current) == stored(changed) {
        return Ok(Vec::new());
    }
    let mut warnings = repair(changed);
    // The daemon validates too, but during an upgrade it may be an older one that does not.
    validate_change(current, changed)?;
    let remarks = |cib: &Element| {
        let reading = read(cib, &ZonedDateTime::now());
        Vec::from_iter(reading.warnings.iter().cloned().chain(findings(&reading)))
    };
    let known = if shown == Warnings::New { remarks(current) } else { Vec::new() };
    warnings.extend(remarks(changed).into_iter().filter(|remark| !known.contains(remark)));
    Ok(warnings)
}

fn print_warnings(warnings: &[String]) {
    warnings.iter().for_each(|warning| eprintln!("WARNING: {warning}"));
}

/// A CIB without its status.
fn stored(cib: &Element) -> Element {
    let is_kept = |(name, _): &&(String, String)| !STATUS_ATTRIBUTES.contains(&name.as_str());
    let emptied =
        |child: &Element| if child.name == "status" { Element::new("status") } else { child.clone() };
    Element {
        attributes: cib.attributes.iter().filter(is_kept).cloned().collect(),
        children: cib.children.iter().map(emptied).collect(),
        comments: cib.comments.clone(),
        ..Element::new(&cib.name)
    }
}

/// The attributes of `<cib>` that order its versions, from the most significant.
pub const VERSION_ATTRIBUTES: [&str; 3] = ["admin_epoch", "epoch", "num_updates"];

/// The values of an element's [`VERSION_ATTRIBUTES`].
pub fn version(cib: &Element) -> [u64; 3] {
    VERSION_ATTRIBUTES.map(|name| cib.get(name).and_then(|number| number.parse().ok()).unwrap_or_default())
}

/// One message for each unsupported or invalid CIB setting, naming any resources that are left untouched
/// because of it.
pub fn findings(reading: &Reading) -> impl Iterator<Item = String> {
    reading.findings.iter().map(|finding| match Vec::from_iter(finding.held().iter().cloned()).join(", ") {
        held if held.is_empty() => finding.to_string(),
        held => format!("{finding} (held as they are: {held})"),
    })
}

/// Whether the cluster is idle: it has a coordinator, no resource operation is running, and none is due,
/// apart from those that wait for fencing.
pub fn is_settled(status: &Status) -> bool {
    let is_running = status.reports.values().flatten().any(|(_, instance)| instance.running.is_some());
    status.coordinator.is_some() && !status.cib.is_empty() && !status.is_in_transition && !is_running
}
