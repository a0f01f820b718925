//! Runs resource agents and fence agents as Pacemaker does, and reads their metadata.
//!
//! [`run`] takes an action of any class, and answers with an OCF exit code. [`fence`] is the interface through
//! which nodes are fenced.
//!
//! *Invariant:* an agent's name selects a file in its class's directory, and never one outside it.

#![forbid(unsafe_code)]

pub mod alerts;
mod catalogue;
mod check;
pub mod fence;
mod lsb;
mod metadata;
mod ocf;
pub mod orphans;
mod outcome;
mod stonith;
mod subprocess;
mod systemd;
mod tools;

use std::time::Duration;

use cluster_model::{Agent, Call, ExecutionStatus, Outcome, exit_code};

use catalogue::Implementation;
pub use catalogue::{CLASSES, installed, is_installed, providers};
pub use check::{Mistake, check};
pub use metadata::{Action, Metadata, MetadataError, Parameter, metadata};
pub use orphans::Orphans;
pub use subprocess::{Output, ProcessResult, run_to_completion};
pub use systemd::{has_shutdown_dependencies, is_shutting_down};
pub use tools::install_tools;

/// Runs one action of an agent, and blocks until it has ended or timed out.
pub fn run(call: &Call) -> Outcome {
    run_with_output(call).0
}

/// Like [`run`], with what an OCF agent or an init script printed.
pub fn run_with_output(call: &Call) -> (Outcome, Output) {
    match Implementation::of(&call.agent) {
        Some(Implementation::Own) => ocf::run(ocf::own_command(&call.agent), call),
        Some(Implementation::Ocf(path)) => {
            let (outcome, output) = ocf::run(std::process::Command::new(path), call);
            (Outcome { restart_parameters: restart_parameters(call, &outcome), ..outcome }, output)
        }
        Some(Implementation::InitScript(path)) => lsb::run(&path, call),
        Some(Implementation::Unit) => (systemd::run(call), Output::default()),
        Some(Implementation::Fence(program)) => (stonith::run(Some(&program), call), Output::default()),
        Some(Implementation::NoFence) => (stonith::run(None, call), Output::default()),
        None => (outcome::not_installed(&call.agent), Output::default()),
    }
}

/// Whether a resource of this agent is a systemd unit on this node.
pub fn is_unit(agent: &Agent) -> bool {
    matches!(Implementation::of(agent), Some(Implementation::Unit))
}

fn restart_parameters(call: &Call, outcome: &Outcome) -> Option<Vec<String>> {
    let is_probe = call.action == "monitor" && call.interval.is_zero();
    let starts = ["start", "migrate_from", "reload", "reload-agent"].contains(&call.action.as_str());
    if !(is_probe || starts) || outcome.execution != ExecutionStatus::Done {
        return None;
    }
    // Every probe fills the cache, so that a start during a failover does not have to.
    let metadata = metadata(&call.agent).ok()?;
    let is_active = [exit_code::SUCCESS, exit_code::RUNNING_PROMOTED].contains(&outcome.exit_code);
    metadata.restart_parameters().filter(|_| starts || is_active)
}

/// Sends a gratuitous ARP for the address of an `IPaddr` or `IPaddr2` resource that is active here. `call` is any
/// call of that resource.
///
/// A node that hung while it had the address may have used it since, which redirects the neighbours to that node.
pub fn announce(call: &Call) {
    // Lockstep's own agent takes the same parameters, and announces the address in every monitor.
    let agent =
        Agent { class: "ocf".to_owned(), provider: Some("lockstep".to_owned()), name: "IPaddr2".to_owned() };
    run(&Call { agent, action: "monitor".to_owned(), interval: Duration::ZERO, ..call.clone() });
}
