//! `ocf:lockstep:drbd`: a resource agent (OCF API 1.1) that manages a DRBD resource as a promotable clone.

use std::process::{self, ExitCode, Stdio};
use std::time::{Duration, Instant};

use drbd_api::admin::Command;
use drbd_api::status::{DeviceStatus, ResourceStatus};
use drbd_format::names::{ConnectionState, DiskState, Role};

use crate::session::Session;

const SUCCESS: u8 = 0;
const GENERIC: u8 = 1;
const ARGS: u8 = 2;
const UNIMPLEMENTED: u8 = 3;
const NOT_RUNNING: u8 = 7;
const RUNNING_PROMOTED: u8 = 8;

/// How long `start` waits for the peer, because a disconnected node gets a lower promotion score.
const PEER_TIMEOUT: Duration = Duration::from_secs(5);

/// Interval at which the resource agent checks the DRBD status while it waits.
const INTERVAL: Duration = Duration::from_millis(50);

/// The promotion score of a Secondary that has UpToDate data but does not know its peer's state, as in
/// ocf:linbit:drbd's `adjust_master_score`.
const SCORE_ALONE: i32 = 1000;
/// The promotion score of a node with UpToDate data that is Primary or knows its peer's state.
const SCORE_CERTAIN: i32 = 10_000;

/// The XML that the agent prints for the `meta-data` action.
pub const META_DATA: &str = include_str!("ocf.xml");

/// Runs one action: `start`, `stop`, `promote`, `demote`, `monitor`, `notify`, `validate-all` or `meta-data`.
pub fn ocf(action: &str) -> ExitCode {
    if action == "meta-data" {
        print!("{META_DATA}");
        return ExitCode::SUCCESS;
    }
    let Some(resource) = std::env::var("OCF_RESKEY_drbd_resource").ok().filter(|name| !name.is_empty())
    else {
        eprintln!(
            "lockstep ocf drbd: the parameter drbd_resource is missing: a resource's name in drbd.conf"
        );
        return ExitCode::from(ARGS);
    };
    let status = match action {
        "start" => start(&resource),
        "stop" => stop(&resource),
        "promote" => promote(&resource),
        "demote" => demote(&resource),
        "monitor" => monitor(&resource),
        "notify" => notify(&resource),
        "validate-all" => run_drbdadm(&["sh-resource", &resource]).map_or(ARGS, |()| SUCCESS),
        _ => UNIMPLEMENTED,
    };
    ExitCode::from(status)
}

/// Runs drbdadm, passing its stderr through. Fails with `OCF_ERR_GENERIC`.
fn run_drbdadm(words: &[&str]) -> Result<(), u8> {
    let mut command = process::Command::new("/proc/self/exe");
    command.arg("drbdadm").args(words).stdin(Stdio::null()).stdout(Stdio::null());
    match command.status() {
        Ok(status) if status.success() => Ok(()),
        Ok(_) => Err(GENERIC),
        Err(why) => {
            eprintln!("lockstep ocf drbd: {why}");
            Err(GENERIC)
        }
    }
}

/// The resource's status, or `None` if it is not up or the daemon cannot be reached.
fn status(resource: &str) -> Option<ResourceStatus> {
    let found = Session::open().and_then(|session| match session {
        Some(mut session) => session.status(Some(resource)),
        None => Ok(Vec::new()),
    });
    match found {
        Ok(found) => found.into_iter().next().filter(|resource| !resource.devices.is_empty()),
        Err(why) => {
            eprintln!("lockstep ocf drbd: {why}");
            None
        }
    }
}

fn monitor(resource: &str) -> u8 {
    let status = status(resource);
    set_score(status.as_ref().and_then(score));
    match status {
        None => NOT_RUNNING,
        Some(status) if status.role == Role::Primary || is_recovering(&status) => RUNNING_PROMOTED,
        Some(_) => SUCCESS,
    }
}

/// Whether the DRBD worker was just restarted and is still restoring this resource. Its devices are still in
/// use, and it will soon be Primary again or fail.
fn is_recovering(status: &ResourceStatus) -> bool {
    status.devices.iter().any(|device| device.is_recovering)
}

/// The resource's promotion score: the lowest of its volumes. `None` if any volume lacks UpToDate data.
fn score(status: &ResourceStatus) -> Option<i32> {
    let of = |device: &DeviceStatus| match (device.disk, device.role, device.peer_disk) {
        _ if device.is_recovering => Some(SCORE_CERTAIN),
        (DiskState::UpToDate, Role::Primary, _) => Some(SCORE_CERTAIN),
        (DiskState::UpToDate, _, DiskState::DUnknown) => Some(SCORE_ALONE),
        (DiskState::UpToDate, ..) => Some(SCORE_CERTAIN),
        _ => None,
    };
    status.devices.iter().map(of).min().flatten()
}

/// Sets or deletes the promotion score with `crm_master`, which Lockstep and Pacemaker both provide.
fn set_score(score: Option<i32>) {
    let mut command = process::Command::new("crm_master");
    command.args(["-Q", "-l", "reboot"]);
    match score {
        Some(score) => command.args(["-v", &score.to_string()]),
        None => command.arg("-D"),
    };
    // When the agent is run by hand, there may be no cluster manager.
    let _ = command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null()).status();
}

fn start(resource: &str) -> u8 {
    if status(resource).is_none()
        && let Err(status) = run_drbdadm(&["up", resource])
    {
        return status;
    }
    let began = Instant::now();
    let waits = |status: &ResourceStatus| {
        status.connection < ConnectionState::Connected && status.connection != ConnectionState::StandAlone
    };
    while !is_alone(resource)
        && began.elapsed() < PEER_TIMEOUT
        && status(resource).as_ref().is_some_and(waits)
    {
        std::thread::sleep(INTERVAL);
    }
    success_if(monitor(resource), |status| status != NOT_RUNNING)
}

fn success_if(status: u8, is_right: impl Fn(u8) -> bool) -> u8 {
    if is_right(status) { SUCCESS } else { GENERIC }
}

fn stop(resource: &str) -> u8 {
    if status(resource).is_some()
        && let Err(status) = run_drbdadm(&["down", resource])
    {
        return status;
    }
    set_score(None);
    SUCCESS
}

/// The cluster's name for this node.
fn own_name() -> String {
    std::env::var("OCF_RESKEY_CRM_meta_on_node")
        .unwrap_or_else(|_| rustix::system::uname().nodename().to_string_lossy().into_owned())
}

/// The names of the resource's hosts in drbd.conf.
fn hosts(resource: &str) -> Vec<String> {
    let config = drbd_conf::load_default(None).ok();
    let hosts = config.as_ref().and_then(|config| Some(&config.resource(resource)?.hosts));
    hosts.into_iter().flatten().flat_map(|host| &host.names).map(|name| name.text.clone()).collect()
}

/// Whether the cluster manager reports that none of the resource's peers is active. That is reliable, because
/// a node that has left the cluster is fenced or has no write lease.
fn is_alone(resource: &str) -> bool {
    let meta = |name: &str| std::env::var(format!("OCF_RESKEY_CRM_meta_{name}")).ok();
    // Lockstep's daemon names the members. Pacemaker names the instances that are active or starting.
    let from_pacemaker =
        || Some(meta("notify_active_uname")? + " " + &meta("notify_start_uname").unwrap_or_default());
    let Some(present) = meta("members").or_else(from_pacemaker) else { return false };
    has_no_peer(&present, &own_name(), &hosts(resource))
}

/// Whether none of the cluster's nodes in `present` can be a peer of its node `own`.
fn has_no_peer(present: &str, own: &str, hosts: &[String]) -> bool {
    let is_host = |node: &str| hosts.iter().any(|host| os::host::is_same_host(host, node));
    // With `floating` sections, or if the cluster has names of its own, any other node may be the peer.
    present.split_whitespace().all(|node| node == own || is_host(own) && !is_host(node))
}

fn promote(resource: &str) -> u8 {
    let connected = |status: ResourceStatus| status.connection >= ConnectionState::Connected;
    let has_stale_connection = is_alone(resource) && status(resource).is_some_and(connected);
    // Otherwise DRBD would wait for its ping timeout to notice that the peer is gone.
    if has_stale_connection {
        let _ = run_drbdadm(&["disconnect", "--force", resource]);
    }
    let promoted = run_drbdadm(&["primary", resource]);
    if has_stale_connection {
        let _ = run_drbdadm(&["connect", resource]);
    }
    promoted.err().unwrap_or_else(|| success_if(monitor(resource), |status| status == RUNNING_PROMOTED))
}

fn notify(resource: &str) -> u8 {
    let notify_variable =
        |what: &str| std::env::var(format!("OCF_RESKEY_CRM_meta_notify_{what}")).unwrap_or_default();
    let is_about = |operation: &str, node: &str| {
        notify_variable(&format!("{operation}_uname")).split_whitespace().any(|other| other == node)
    };
    let is_about_peer = |operation: &str| {
        !has_no_peer(&notify_variable(&format!("{operation}_uname")), &own_name(), &hosts(resource))
    };
    let what = (notify_variable("type"), notify_variable("operation"));
    // Two primaries that connected have gone StandAlone. The restarted peer is now Secondary, so reconnect.
    let is_standalone =
        || status(resource).is_some_and(|status| status.connection == ConnectionState::StandAlone);
    if what == ("post".into(), "start".into()) && is_about_peer("start") && is_standalone() {
        let _ = run_drbdadm(&["connect", resource]);
    }
    // A Primary whose peer has stopped would wait for its ping timeout.
    let is_waiting = || {
        status(resource).is_some_and(|status| {
            status.role == Role::Primary && status.connection >= ConnectionState::Connected
        })
    };
    if what == ("post".into(), "stop".into()) && is_about_peer("stop") && is_waiting() {
        let _ = run_drbdadm(&["disconnect", "--force", resource]);
        let _ = run_drbdadm(&["connect", resource]);
    }
    // The device's users must be able to stop, even if its I/O is waiting for the peer. Lockstep's daemon says when
    // that may be so. A planned demotion can still be called off, and the Primary must then not fail its I/O.
    let is_planned: bool =
        std::env::var_os("OCF_RESKEY_CRM_meta_members").is_some() && notify_variable("is_halt").is_empty();
    if what == ("pre".into(), "demote".into()) && is_about("demote", &own_name()) && !is_planned {
        let minor = status(resource).and_then(|status| Some(status.devices.first()?.minor));
        let given = minor.zip(Session::open().ok().flatten());
        if let Some(Err(why)) = given.map(|(minor, mut session)| session.command(&Command::GiveUp { minor }))
        {
            eprintln!("lockstep ocf drbd: {why}");
        }
    }
    SUCCESS
}

fn demote(resource: &str) -> u8 {
    if status(resource).is_none() {
        return NOT_RUNNING;
    }
    run_drbdadm(&["secondary", resource])
        .err()
        .unwrap_or_else(|| success_if(monitor(resource), |status| status == SUCCESS))
}

#[cfg(test)]
mod tests {
    use super::has_no_peer;

    #[test]
    fn a_node_with_another_name_in_the_cluster_may_be_the_peer() {
        let hosts = ["a", "b"].map(str::to_owned);
        assert!(has_no_peer("a witness", "a", &hosts) && !has_no_peer("a b", "a", &hosts));
        assert!(
            has_no_peer("a-ring0", "a-ring0", &hosts) && !has_no_peer("a-ring0 b-ring0", "a-ring0", &hosts)
        );
        assert!(!has_no_peer("a b", "a", &[]) && !has_no_peer("a b.example.org", "a", &hosts));
    }
}
