//! Decides whether the DRBD daemon may be restarted.

use anyhow::{bail, ensure};
use drbd_api::admin::{Command, Response, SOCKET};
use drbd_api::status::ResourceStatus;
use drbd_format::names::{DiskState, Role};

use crate::system;

fn call_daemon(command: &Command) -> anyhow::Result<Response> {
    system::call(&control::run_directory().join(SOCKET), command)
}

/// Fetches the state of all resources from the DRBD daemon.
pub fn status() -> anyhow::Result<Vec<ResourceStatus>> {
    match call_daemon(&Command::Status { resource: None })? {
        Response::Status(resources) => Ok(resources),
        _ => bail!("the daemon does not report its state"),
    }
}

/// Fails if restarting the DRBD daemon would now cost applications more than a pause.
pub fn check_restart() -> anyhow::Result<()> {
    match call_daemon(&Command::CheckUpgrade) {
        Ok(Response::Done { .. }) => Ok(()),
        Ok(Response::Refused(refusal)) => bail!("{}", refusal.detail),
        _ => check_abrupt_restart(),
    }
}

/// The check for the daemon of release 0.1.0, which does not know the request above, and drops its connections without
/// telling the peers.
fn check_abrupt_restart() -> anyhow::Result<()> {
    for ResourceStatus { name, devices, .. } in status()? {
        for device in devices {
            let sides = [(device.role, device.disk), (device.peer_role, device.peer_disk)];
            ensure!(
                sides.iter().any(|&(role, _)| role != Role::Primary),
                "{name} has two primaries: a reconnect would cause fencing or a split brain"
            );
            ensure!(
                sides.iter().all(|&(role, disk)| role != Role::Primary || disk == DiskState::UpToDate),
                "the primary of {name} has no up-to-date disk and needs the connection"
            );
        }
    }
    let Response::Configuration(resources) = call_daemon(&Command::Show { resource: None })? else {
        bail!("the daemon does not report its configuration");
    };
    for resource in resources {
        let mut disks = resource.minors.iter().filter_map(|minor| minor.disk.as_ref());
        ensure!(
            disks.all(|disk| disk.options.fencing == 0),
            "{} has a fencing policy, which a reconnect would trigger",
            resource.name
        );
    }
    Ok(())
}
