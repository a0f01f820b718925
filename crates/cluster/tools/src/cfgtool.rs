//! `corosync-cfgtool`: shows the state of the heartbeat links.

use std::ffi::OsString;
use std::process::ExitCode;

use clap::{CommandFactory, Parser};

use crate::status;

/// Show the state of this node's cluster links
#[derive(Parser)]
#[command(name = "corosync-cfgtool", args_override_self = true)]
struct CommandLine {
    /// Show which nodes are connected on each link
    #[arg(short)]
    status: bool,
}

/// The clap definition of `corosync-cfgtool`, for manual pages and completions.
pub fn command_line() -> clap::Command {
    CommandLine::command()
}

pub fn corosync_cfgtool(args: Vec<OsString>) -> ExitCode {
    if !cli::parse::<CommandLine>(args, 1).status {
        print!("{}", command_line().render_help());
        return ExitCode::SUCCESS;
    }
    let Some(status) = status() else {
        eprintln!("Could not initialize corosync configuration API error 2");
        return ExitCode::FAILURE;
    };
    let own = status.nodes.iter().find(|node| node.id == status.node);
    println!("Local node ID {}, transport udpu", status.node);
    for (link, (address, _)) in own.iter().flat_map(|node| &node.links).enumerate() {
        println!("LINK ID {link} udp\n\taddr\t= {address}\n\tstatus:");
        for node in &status.nodes {
            let state = match node.links.get(link) {
                _ if node.id == status.node => "localhost",
                Some((_, true)) => "connected",
                _ => "disconnected",
            };
            println!("\t\tnodeid: {:>10}:\t{state}", node.id);
        }
    }
    ExitCode::SUCCESS
}
