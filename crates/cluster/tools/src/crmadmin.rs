//! `crmadmin`: the coordinator's name and state, for which crmsh and `crm-fence-peer.sh` wait.

use std::ffi::OsString;
use std::process::ExitCode;
use std::time::Duration;

use clap::{ArgAction, ArgGroup, Parser};
use cluster_cib::Element;

use crate::manager;
use crate::tool::{self, Failure, Output, OutputOptions, exit};

/// Print the coordinator (DC), a node's state, or the nodes
#[derive(Debug, Parser)]
#[command(name = "crmadmin", no_binary_name = true)]
#[command(group(ArgGroup::new("command").required(true)))]
struct CommandLine {
    /// Print the state of this node's resource manager; the coordinator's is S_IDLE when nothing is left to do
    #[arg(short = 'S', long, group = "command", value_name = "NODE")]
    status: Option<String>,
    /// Print the coordinator's name
    #[arg(short = 'D', long = "dc_lookup", group = "command")]
    dc_lookup: bool,
    /// Print the nodes; there are none of the types guest and remote
    #[arg(short = 'N', long, group = "command", value_name = "TYPE", num_args = 0..=1, default_missing_value = "all")]
    #[arg(value_delimiter = ',', value_parser = ["all", "cluster", "guest", "remote"])]
    nodes: Vec<String>,
    /// Unsupported
    #[arg(short = 'P', long, group = "command")]
    pacemakerd: bool,
    /// Print the nodes as shell assignments
    #[arg(short = 'B', long)]
    bash_export: bool,
    /// Give up after this time
    #[arg(short = 't', long, value_name = "DURATION", value_parser = tool::duration)]
    timeout: Option<Duration>,
    /// No effect
    #[arg(short = 'i', long, value_name = "NAME")]
    ipc_name: Option<String>,
    /// Print only names or the state
    #[arg(short = 'q', long)]
    quiet: bool,
    /// No effect
    #[arg(short = 'V', long, action = ArgAction::Count)]
    verbose: u8,
    #[command(flatten)]
    output: OutputOptions,
}

/// The clap definition of `crmadmin`, for manual pages and completions.
pub fn command_line() -> clap::Command {
    tool::command::<CommandLine>()
}

pub fn crmadmin(args: Vec<OsString>) -> ExitCode {
    let line: CommandLine = tool::parse(&args);
    if let Some(timeout) = line.timeout.filter(|timeout| !timeout.is_zero()) {
        tool::give_up_after("crmadmin", timeout);
    }
    tool::run("crmadmin", &args, &line.output, |output| match &line.status {
        Some(node) => line.print_state(node, output),
        None if line.dc_lookup => line.print_coordinator(output),
        None if line.pacemakerd => Err(Failure::unsupported("--pacemakerd")),
        None => line.print_nodes(output),
    })
}

impl CommandLine {
    fn print_state(&self, node: &str, output: &mut Output) -> Result<(), Failure> {
        let status = manager::status()?;
        // A lost node stays a member until its token times out, but does not answer.
        let is_reachable = tool::cluster_node(&tool::membership()?, Some(node))?.is_reachable;
        if !status.reports.contains_key(node) || !is_reachable && tool::node_name(None)? != node {
            return Err(Failure::new(exit::TIMEOUT, format!("no reply from {node}")));
        }
        let state = match status.coordinator.as_deref() {
            None => "S_ELECTION",
            Some(coordinator) if coordinator != node => "S_NOT_DC",
            Some(_) if manager::is_settled(&status) => "S_IDLE",
            Some(_) => "S_TRANSITION_ENGINE",
        };
        output.line(if self.quiet {
            state.to_owned()
        } else {
            format!("Controller on {node} in state {state}: ok")
        });
        output
            .element(Element::new("crmd").with("node_name", node).with("state", state).with("result", "ok"));
        Ok(())
    }

    fn print_coordinator(&self, output: &mut Output) -> Result<(), Failure> {
        let name = manager::status()?
            .coordinator
            .ok_or_else(|| Failure::new(exit::TIMEOUT, "there is no coordinator yet"))?;
        output.line(if self.quiet { name.clone() } else { format!("Designated Controller is: {name}") });
        output.element(Element::new("dc").with("node_name", name));
        Ok(())
    }

    fn print_nodes(&self, output: &mut Output) -> Result<(), Failure> {
        let mut cib = manager::query()?;
        let is_wanted = self.nodes.iter().any(|kind| kind == "all" || kind == "cluster");
        let mut list = Element::new("nodes");
        if is_wanted {
            for node in cib.child_mut("configuration").child_mut("nodes").all("node") {
                let name = node.get("uname").unwrap_or_default();
                let id = node.id();
                output.line(match (self.quiet, self.bash_export) {
                    (true, _) => name.to_owned(),
                    (false, true) => format!("export {name}={id}"),
                    (false, false) => format!("cluster node: {name} ({id})"),
                });
                list.children
                    .push(Element::new("node").with("type", "cluster").with("name", name).with("id", id));
            }
        }
        output.element(list);
        Ok(())
    }
}
