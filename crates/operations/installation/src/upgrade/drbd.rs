//! Decides whether the DRBD daemon may be restarted. Its peers see a restart as a lost connection.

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

/// Fails if restarting the DRBD daemon is unsafe, because it drops the peer connections: a resource has two
/// primaries, or a primary without an up-to-date disk.
pub fn check_restart() -> anyhow::Result<()> {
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
