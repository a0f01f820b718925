//! `corosync-cfgtool`: shows the state of the heartbeat links, and reloads corosync.conf.

use std::ffi::OsString;
use std::process::ExitCode;

use clap::{ArgGroup, CommandFactory, Parser};
use cluster_api::membership::{NodeStatus, Request, Status};

use crate::{CommandResult, corosync_original, daemon, exit_status, status};

const PROGRAM: &str = "corosync-cfgtool";

/// Show the state of this node's cluster links, or reload corosync.conf
#[derive(Parser)]
#[command(name = PROGRAM, args_override_self = true)]
#[command(group(ArgGroup::new("command")))]
#[command(after_help = "While Corosync provides the membership, its own tool does all but -s.")]
struct CommandLine {
    /// Show which nodes are connected on each link
    #[arg(short, group = "command")]
    status: bool,
    /// With -s, show a character for each node: `n` for this one, 3 if it is connected, else 1
    #[arg(short, requires = "status")]
    brief: bool,
    /// With -s, show only the link with this number or local address
    #[arg(short, requires = "status", value_name = "LINK")]
    interface: Option<String>,
    /// Show the reachable nodes and their links
    #[arg(short, group = "command")]
    nodes: bool,
    /// Print the addresses of a node
    #[arg(short, group = "command", value_name = "NODEID")]
    addresses: Option<u32>,
    /// Make all members read corosync.conf and the key again. Nothing changes unless all can
    #[arg(short = 'R', group = "command")]
    reload: bool,
    /// No effect: the daemon logs to the journal
    #[arg(short = 'L', group = "command")]
    reopen_logs: bool,
    /// Unsupported: use `stonith_admin --reboot`, or stop corosync.service on that node
    #[arg(short, group = "command", value_name = "NODEID")]
    kill: Option<u32>,
    /// Unsupported: use `systemctl stop corosync`
    #[arg(short = 'H', group = "command")]
    halt: bool,
    /// Unsupported, like -H
    #[arg(long, requires = "halt")]
    force: bool,
}

/// The clap definition of `corosync-cfgtool`, for manual pages and completions.
pub fn command_line() -> clap::Command {
    CommandLine::command()
}

pub fn corosync_cfgtool(args: Vec<OsString>) -> ExitCode {
    let options: CommandLine = cli::parse(args.clone(), 1);
    if args.is_empty() {
        print!("{}", command_line().render_help());
        return ExitCode::SUCCESS;
    }
    let status = status();
    if let Some(original) = corosync_original::find(PROGRAM, status.as_ref())
        && !options.status
    {
        return match corosync_original::run(&original, &args) {
            Ok(0) if options.reload && status.is_some() => {
                exit_status(PROGRAM, daemon::change_membership(&Request::Reload))
            }
            Ok(code) => code.into(),
            Err(why) => exit_status(PROGRAM, Err(why)),
        };
    }
    let Some(status) = status else {
        eprintln!("Could not initialize corosync configuration API error 2");
        return ExitCode::FAILURE;
    };
    exit_status(PROGRAM, options.execute(&status))
}

impl CommandLine {
    fn execute(&self, status: &Status) -> CommandResult {
        let find =
            |id| status.nodes.iter().find(|node| node.id == id).ok_or(format!("node {id} is not configured"));
        if self.halt {
            return Err("-H is unsupported; run `systemctl stop corosync`".into());
        } else if self.kill.is_some() {
            return Err(
                "-k is unsupported; run `stonith_admin --reboot`, or stop corosync.service on that node"
                    .into(),
            );
        } else if self.reload {
            println!("Reloading corosync.conf...");
            daemon::change_membership(&Request::Reload)?;
            println!("Done");
        } else if let Some(id) = self.addresses {
            println!(
                "{}",
                Vec::from_iter(find(id)?.links.iter().map(|(address, _)| address.as_str())).join(" ")
            );
        } else if self.status || self.nodes {
            println!("Local node ID {}, transport udpu", status.node);
            let own = find(status.node)?;
            if self.status { self.show_links(status, own)? } else { show_nodes(status, own) }
        }
        Ok(())
    }

    fn show_links(&self, status: &Status, own: &NodeStatus) -> CommandResult {
        let is_asked = |link: usize, address| {
            self.interface.as_ref().is_none_or(|it| it == address || it.parse() == Ok(link))
        };
        let links: Vec<_> =
            own.links.iter().enumerate().filter(|(link, (address, _))| is_asked(*link, address)).collect();
        for (link, (address, _)) in &links {
            let state = |node: &NodeStatus| match node.links.get(*link) {
                _ if node.id == status.node => ("n", "localhost"),
                Some((_, true)) => ("3", "connected"),
                _ => ("1", "disconnected"),
            };
            println!("LINK ID {link} udp\n\taddr\t= {address}");
            if self.brief {
                println!("\tstatus\t= {}", String::from_iter(status.nodes.iter().map(|node| state(node).0)));
            } else {
                println!("\tstatus:");
                status
                    .nodes
                    .iter()
                    .for_each(|node| println!("\t\tnodeid: {:>10}:\t{}", node.id, state(node).1));
            }
        }
        match &self.interface {
            Some(asked) if links.is_empty() => Err(format!("this node has no link `{asked}`").into()),
            _ => Ok(()),
        }
    }
}

fn show_nodes(status: &Status, own: &NodeStatus) {
    for node in status.nodes.iter().filter(|node| node.is_reachable && node.id != own.id) {
        println!("nodeid: {} reachable", node.id);
        for (link, ((local, _), (remote, is_up))) in own.links.iter().zip(&node.links).enumerate() {
            println!(
                "   LINK: {link} udp ({local}->{remote}) enabled{}",
                if *is_up { " connected" } else { "" }
            );
        }
        println!();
    }
}
