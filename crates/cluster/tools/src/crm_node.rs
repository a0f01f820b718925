//! `crm_node`: the names, ids and quorum of the cluster's nodes.

use std::ffi::OsString;
use std::process::ExitCode;

use clap::{ArgAction, ArgGroup, Parser};
use cluster_api::membership::{NodeStatus, Status};

use crate::manager;
use crate::tool::{self, Failure, Output, OutputOptions, exit};

/// Print the names, ids and quorum of the cluster's nodes
#[derive(Debug, Parser)]
#[command(name = "crm_node", no_binary_name = true)]
#[command(group(ArgGroup::new("command").required(true).multiple(true)))]
struct CommandLine {
    /// Print the local node's id
    #[arg(short = 'i', long, group = "command")]
    cluster_id: bool,
    /// Print the id, name and state of every node
    #[arg(short = 'l', long, group = "command", overrides_with = "partition")]
    list: bool,
    /// Print the local node's name
    #[arg(short = 'n', long, group = "command")]
    name: bool,
    /// Print the names of the members
    #[arg(short = 'p', long, group = "command")]
    partition: bool,
    /// Print 1 if the partition has quorum, else 0
    #[arg(short = 'q', long, group = "command")]
    quorum: bool,
    /// Print the name of the node with this id
    #[arg(short = 'N', long, group = "command", value_name = "ID")]
    name_for_id: Option<u32>,
    /// Remove a node from the CIB, after its removal from corosync.conf; needs --force
    #[arg(short = 'R', long, group = "command", value_name = "NODE")]
    remove: Option<String>,
    /// Confirm --remove
    #[arg(short = 'f', long)]
    force: bool,
    /// No effect
    #[arg(short = 'Q', long)]
    quiet: bool,
    /// No effect
    #[arg(short = 'V', long, action = ArgAction::Count)]
    verbose: u8,
}

/// The clap definition of `crm_node`, for manual pages and completions.
pub fn command_line() -> clap::Command {
    tool::command::<CommandLine>()
}

pub fn crm_node(args: Vec<OsString>) -> ExitCode {
    let line: CommandLine = tool::parse(&args);
    tool::run("crm_node", &args, &OutputOptions::default(), |output| line.execute(output))
}

impl CommandLine {
    fn execute(&self, output: &mut Output) -> Result<(), Failure> {
        let status = tool::membership()?;
        if let Some(node) = &self.remove {
            return if self.force { remove(&status, node) } else { Err(Failure::dangerous()) };
        }
        if self.list {
            let state = |node: &NodeStatus| if node.is_member { "member" } else { "lost" };
            status
                .nodes
                .iter()
                .for_each(|node| output.line(format!("{} {} {}", node.id, node.name, state(node))));
        } else if self.partition {
            let members = status.nodes.iter().filter(|node| node.is_member);
            output.line(String::from_iter(members.map(|node| format!("{} ", node.name))));
        } else if self.quorum {
            output.line(
                u8::from(status.is_quorate() || status.total_votes() >= status.needed_votes()).to_string(),
            );
        } else if self.cluster_id {
            output.line(status.node.to_string());
        } else {
            let id = self.name_for_id.unwrap_or(status.node);
            let node = status.nodes.iter().find(|node| node.id == id);
            output.line(
                &node
                    .ok_or_else(|| Failure::new(exit::NO_HOST, format!("there is no node with the id {id}")))?
                    .name,
            );
        }
        Ok(())
    }
}

fn remove(status: &Status, name: &str) -> Result<(), Failure> {
    if status.nodes.iter().any(|node| node.name.eq_ignore_ascii_case(name) || node.id.to_string() == name) {
        return Err(Failure::new(
            exit::ERROR,
            format!("{name} is still in the membership configuration: remove it there first"),
        ));
    }
    manager::transact(|cib| {
        let nodes = &mut cib.child_mut("configuration").child_mut("nodes").children;
        nodes.retain(|node| {
            node.id() != name && node.get("uname").is_none_or(|own| !own.eq_ignore_ascii_case(name))
        });
        Ok(())
    })
}
