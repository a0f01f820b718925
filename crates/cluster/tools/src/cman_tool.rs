//! `cman_tool`: shows membership in the format of cman, which ran on top of Corosync 1.

use std::ffi::OsString;
use std::process::ExitCode;

use clap::{CommandFactory, Parser};
use cluster_api::membership::{NodeStatus, Status};

use crate::status;

/// Show cluster membership in cman's format
#[derive(Parser)]
#[command(name = "cman_tool")]
enum CommandLine {
    /// Show the cluster as this node sees it
    Status,
    /// List all nodes: M is a member, X is not
    Nodes,
}

/// The clap definition of `cman_tool`, for manual pages and completions.
pub fn command_line() -> clap::Command {
    CommandLine::command()
}

pub fn cman_tool(args: Vec<OsString>) -> ExitCode {
    let show = match cli::parse(args, 1) {
        CommandLine::Status => show_status,
        CommandLine::Nodes => show_nodes,
    };
    let Some(status) = status() else {
        eprintln!("cman_tool: Cannot open connection to cman, is it running ?");
        return ExitCode::FAILURE;
    };
    print!("{}", show(&status));
    ExitCode::SUCCESS
}

fn addresses(node: &NodeStatus) -> String {
    node.links.iter().map(|(address, _)| address.as_str()).collect::<Vec<_>>().join(" ")
}

fn show_status(status: &Status) -> String {
    let members: Vec<_> = status.nodes.iter().filter(|node| node.is_member).collect();
    let own = status.nodes.iter().find(|node| node.id == status.node);
    let votes: u32 = members.iter().map(|node| node.votes).sum();
    let lines = [
        ("Cluster Name", status.cluster.clone()),
        ("Cluster Member", "Yes".to_owned()),
        ("Cluster Generation", status.view.1.to_string()),
        ("Membership state", "Cluster-Member".to_owned()),
        ("Nodes", members.len().to_string()),
        ("Expected votes", status.expected_votes.to_string()),
        ("Total votes", votes.to_string()),
        ("Node votes", own.map_or(0, |node| node.votes).to_string()),
        (
            "Quorum",
            format!("{}{}", status.quorum, if status.is_quorate() { "" } else { " Activity blocked" }),
        ),
        ("Flags", if status.two_node { "2node".to_owned() } else { String::new() }),
        ("Node name", own.map(|node| node.name.clone()).unwrap_or_default()),
        ("Node ID", status.node.to_string()),
        ("Node addresses", own.map(addresses).unwrap_or_default()),
    ];
    lines.iter().map(|(name, value)| format!("{name}: {value}\n")).collect()
}

fn show_nodes(status: &Status) -> String {
    let line = |node: &NodeStatus| {
        format!("{:4}   {}  {}\n", node.id, if node.is_member { 'M' } else { 'X' }, node.name)
    };
    "Node  Sts  Name\n".to_owned() + &status.nodes.iter().map(line).collect::<String>()
}
