//! `ocf:lockstep:drbd`: a resource agent (OCF API 1.1) that manages a DRBD resource as a promotable clone.

use std::process::{self, ExitCode, Stdio};
use std::time::{Duration, Instant};

use drbd_api::admin::Command;
use drbd_api::status::{DeviceStatus, ResourceStatus};
use drbd_format::names::{ConnectionState, DiskState, Role};

use crate::cluster_identity::{ClusterTools, LocalNode, host_name};
use crate::session::Session;

const SUCCESS: u8 = 0;
const GENERIC: u8 = 1;
const ARGS: u8 = 2;
const UNIMPLEMENTED: u8 = 3;
const NOT_RUNNING: u8 = 7;
const RUNNING_PROMOTED: u8 = 8;

/// The variable in which the cluster manager passes its name for this node.
const ON_NODE: &str = "OCF_RESKEY_CRM_meta_on_node";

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
    if matches!(action, "start" | "monitor") {
        record_identity(&resource, action == "start");
    }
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
    let is_alone = is_alone(resource);
    while !is_alone && began.elapsed() < PEER_TIMEOUT && status(resource).as_ref().is_some_and(waits) {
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
    std::env::var(ON_NODE).unwrap_or_else(|_| host_name())
}

fn local_node(resource: &str) -> LocalNode {
    let config = drbd_conf::load_default(None).ok();
    LocalNode::new(own_name(), host_name(), config.as_ref().and_then(|config| config.resource(resource)))
}

/// Lets the peer's fence-peer handler find this node, also after it has failed. A start corrects the record of a host
/// that has been renamed, even if its new name needs none.
fn record_identity(resource: &str, is_start: bool) {
    if std::env::var_os(ON_NODE).is_none() {
        return;
    }
    let node = local_node(resource);
    if (is_start || node.needs_record()) && !node.record(&ClusterTools::default()) && node.needs_record() {
        eprintln!(
            "lockstep ocf drbd: cannot record in the CIB which DRBD host this node is, so {resource} cannot fail over \
             from here; the next monitor tries again"
        );
    }
}

/// Whether the resource's peer may be among the space-separated node names in `listed`.
fn may_have_peer_in(resource: &str, listed: &str) -> bool {
    local_node(resource).may_have_peer_in(listed, || ClusterTools::default().nodes())
}

/// Whether the cluster manager reports that none of the resource's peers is active. That is reliable, because
/// a node that has left the cluster is fenced or has no write lease.
fn is_alone(resource: &str) -> bool {
    let meta = |name: &str| std::env::var(format!("OCF_RESKEY_CRM_meta_{name}")).ok();
    // Lockstep's daemon names the members. Pacemaker names the instances that are active or starting.
    let from_pacemaker =
        || Some(meta("notify_active_uname")? + " " + &meta("notify_start_uname").unwrap_or_default());
    let Some(present) = meta("members").or_else(from_pacemaker) else { return false };
    !may_have_peer_in(resource, &present)
}

fn promote(resource: &str) -> u8 {
    let connected = |status: ResourceStatus| status.connection >= ConnectionState::Connected;
    let has_stale_connection = status(resource).is_some_and(connected) && is_alone(resource);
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
    let is_about_peer =
        |operation: &str| may_have_peer_in(resource, &notify_variable(&format!("{operation}_uname")));
    let what = (notify_variable("type"), notify_variable("operation"));
    // Two primaries that connected have gone StandAlone. The restarted peer is now Secondary, so reconnect.
    let is_standalone =
        || status(resource).is_some_and(|status| status.connection == ConnectionState::StandAlone);
    if what == ("post".into(), "start".into()) && is_standalone() && is_about_peer("start") {
        let _ = run_drbdadm(&["connect", resource]);
    }
    // A Primary whose peer has stopped would wait for its ping timeout.
    let is_waiting = || {
        status(resource).is_some_and(|status| {
            status.role == Role::Primary && status.connection >= ConnectionState::Connected
        })
    };
    if what == ("post".into(), "stop".into()) && is_waiting() && is_about_peer("stop") {
        let _ = run_drbdadm(&["disconnect", "--force", resource]);
        let _ = run_drbdadm(&["connect", resource]);
    }
    // The device's users must be able to stop, even if its I/O is waiting for the peer. Lockstep's daemon says when
    // that may be so. A planned demotion can still be called off, and the Primary must then not fail its I/O.
    let is_planned =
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
