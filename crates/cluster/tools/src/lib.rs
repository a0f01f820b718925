//! The command-line tools of Corosync, Pacemaker and the DLM, and Lockstep's resource and fence agents.
//!
//! The tools send requests to the cluster daemon's sockets, and print the replies in the formats of Corosync
//! 3.1, Pacemaker 2.1 and dlm 4.2.

mod attrd_updater;
mod cfgtool;
mod cibadmin;
mod cman_tool;
mod cmapctl;
mod corosync_original;
mod crm;
mod crm_attribute;
mod crm_failcount;
mod crm_mon;
mod crm_node;
mod crm_resource;
mod crm_shadow;
mod crm_simulate;
mod crm_ticket;
mod crm_verify;
mod crmadmin;
mod daemon;
mod display;
mod dlm;
mod dlm_tool;
mod explain;
mod fence_openstack;
mod fencing;
mod manager;
pub mod ocf;
mod quorumtool;
mod refused_options;
mod restarting;
mod simulation;
mod stonith_admin;
mod tool;
mod unconfirmed;

use std::error::Error;
use std::fmt::Display;
use std::process::ExitCode;
use std::time::Duration;

use cluster_api::membership::{Reply, Request, Status};
use control::Client;

pub use attrd_updater::{attrd_updater, command_line as attrd_updater_command_line};
pub use cfgtool::{command_line as cfgtool_command_line, corosync_cfgtool};
pub use cibadmin::{cibadmin, command_line as cibadmin_command_line};
pub use cman_tool::{cman_tool, command_line as cman_tool_command_line};
pub use cmapctl::{command_line as cmapctl_command_line, corosync_cmapctl};
pub use crm::{command_line as crm_command_line, crm};
pub use crm_attribute::{
    command_line as crm_attribute_command_line, crm_attribute, crm_master, crm_standby,
    master_command_line as crm_master_command_line, standby_command_line as crm_standby_command_line,
};
pub use crm_failcount::{command_line as crm_failcount_command_line, crm_failcount};
pub use crm_mon::{command_line as crm_mon_command_line, crm_mon};
pub use crm_node::{command_line as crm_node_command_line, crm_node};
pub use crm_resource::{command_line as crm_resource_command_line, crm_resource};
pub use crm_shadow::{command_line as crm_shadow_command_line, crm_shadow};
pub use crm_simulate::{command_line as crm_simulate_command_line, crm_simulate};
pub use crm_ticket::{command_line as crm_ticket_command_line, crm_ticket};
pub use crm_verify::{command_line as crm_verify_command_line, crm_verify};
pub use crmadmin::{command_line as crmadmin_command_line, crmadmin};
pub use dlm_tool::{command_line as dlm_tool_command_line, dlm_tool};
pub use explain::{command_line as explain_command_line, explain};
pub use fence_openstack::{command_line as fence_openstack_command_line, fence_openstack};
pub use quorumtool::{command_line as quorumtool_command_line, corosync_quorumtool};
pub use stonith_admin::{command_line as stonith_admin_command_line, stonith_admin};

/// The result of a command-line tool's action. Its error is only printed, so it needs no specific type.
type CommandResult<T = ()> = Result<T, Box<dyn Error>>;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);

/// Asks the local cluster daemon for the membership status. Returns `None` if it does not answer. A
/// permission error is printed here, because the upstream tools' messages do not explain it.
fn status() -> Option<Status> {
    let daemon = Client::connect(&cluster_conf::socket(), CONNECT_TIMEOUT);
    if let Err(why) = &daemon
        && why.is_permission_denied()
    {
        eprintln!("{why}");
    }
    match daemon.ok()?.call(&Request::Status) {
        Ok(Reply::Status(status)) => Some(status),
        _ => None,
    }
}

fn exit_status(program: &str, result: Result<(), impl Display>) -> ExitCode {
    match result {
        Ok(()) => ExitCode::SUCCESS,
        Err(why) => {
            eprintln!("{program}: {}", why.to_string().trim_end());
            ExitCode::FAILURE
        }
    }
}
