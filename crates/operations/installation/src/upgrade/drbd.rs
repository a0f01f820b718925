//! Decides whether the DRBD daemon may be restarted.

use anyhow::bail;
use drbd_api::admin::{Command, Response, SOCKET};
use drbd_api::status::ResourceStatus;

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
    match call_daemon(&Command::CheckUpgrade)? {
        Response::Done { .. } => Ok(()),
        Response::Refused(refusal) => bail!("{}", refusal.detail),
        _ => bail!("the daemon does not say whether it can be replaced"),
    }
}
