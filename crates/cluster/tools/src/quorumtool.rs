//! `corosync-quorumtool`: shows membership and quorum in Corosync's format.

use std::ffi::OsString;
use std::fmt::Write;
use std::process::ExitCode;

use clap::{CommandFactory, Parser};
use cluster_api::membership::Status;

use crate::status;

/// Show cluster membership and quorum
#[derive(Parser)]
#[command(name = "corosync-quorumtool", version = concat!("version: ", env!("CARGO_PKG_VERSION")))]
#[command(args_override_self = true, after_help = "Exit status: 0 with quorum, 2 without, 1 on error.")]
struct CommandLine {
    /// Show quorum status (the default)
    #[arg(short)]
    status: bool,
    /// List nodes
    #[arg(short)]
    list: bool,
    /// Show addresses instead of node names
    #[arg(short = 'i')]
    with_addresses: bool,
}

/// The clap definition of `corosync-quorumtool`, for manual pages and completions.
pub fn command_line() -> clap::Command {
    CommandLine::command()
}

/// The exit status when the partition has no quorum.
const NOT_QUORATE: u8 = 2;

pub fn corosync_quorumtool(args: Vec<OsString>) -> ExitCode {
    let options: CommandLine = cli::parse(args, 1);
    let Some(status) = status() else {
        eprintln!("Cannot initialize CMAP service");
        return ExitCode::FAILURE;
    };
    if options.list && !options.status {
        print!("\n{}", members(&status, options.with_addresses));
        return ExitCode::SUCCESS;
    }
    let date = jiff::Zoned::now().strftime("%a %b %e %H:%M:%S %Y").to_string();
    print!("{}\n{}", quorum(&status, &date), members(&status, options.with_addresses));
    if status.write_lease_ms.is_some() { ExitCode::SUCCESS } else { ExitCode::from(NOT_QUORATE) }
}

fn quorum(status: &Status, date: &str) -> String {
    let is_quorate = status.write_lease_ms.is_some();
    let members = || status.nodes.iter().filter(|node| node.is_member);
    let (total, quorum) = (status.total_votes(), status.needed_votes());
    let mut flags = String::new();
    for (is_set, flag) in [
        (status.two_node, "2Node "),
        (is_quorate, "Quorate "),
        (status.waits_for_all, "WaitForAll "),
        (status.witness_votes.is_some(), "Qdevice "),
    ] {
        flags += if is_set { flag } else { "" };
    }
    let (coordinator, number) = status.view;
    format!(
        "Quorum information\n------------------\n\
         Date:             {date}\n\
         Quorum provider:  corosync_votequorum\n\
         Nodes:            {}\n\
         Node ID:          {}\n\
         Ring ID:          {coordinator:x}.{number:x}\n\
         Quorate:          {}\n\n\
         Votequorum information\n----------------------\n\
         Expected votes:   {expected}\n\
         Highest expected: {expected}\n\
         Total votes:      {total}\n\
         Quorum:           {quorum} {}\n\
         Flags:            {flags}\n",
        members().count(),
        status.node,
        if is_quorate { "Yes" } else { "No" },
        if is_quorate { " " } else { "Activity blocked" },
        expected = status.expected_votes,
    )
}

fn members(status: &Status, with_addresses: bool) -> String {
    let mut text =
        format!("Membership information\n----------------------\n{:>10} {:>10} Name\n", "Nodeid", "Votes");
    for node in status.nodes.iter().filter(|node| node.is_member) {
        let name = if with_addresses { &node.links[0].0 } else { &node.name };
        let local = if node.id == status.node { " (local)" } else { "" };
        // Writing to a String does not fail.
        let _ = writeln!(text, "{:>10} {:>10} {name}{local}", node.id, node.votes);
    }
    if let Some(votes) = status.witness_votes.filter(|_| status.has_witness) {
        let _ = writeln!(text, "{:>10} {votes:>10} Qdevice", 0);
    }
    text
}

#[cfg(test)]
mod tests {
    use cluster_api::membership::{NodeStatus, NodeTimes, Status};

    use super::{members, quorum};

    /// The output of Corosync 3.1.7's `corosync-quorumtool` on the first of two nodes, when the second has
    /// never joined.
    const ALONE: &str = include_str!("../tests/alone.txt");

    #[test]
    fn output_matches_corosync() {
        let node = |id, name: &str, is_member| NodeStatus {
            id,
            name: name.into(),
            links: vec![(format!("10.0.0.{id}"), true)],
            votes: 1,
            is_member,
            is_reachable: is_member,
            times: NodeTimes::default(),
        };
        let status = Status {
            cluster: "lab".to_owned(),
            node: 1,
            view: (1, 5),
            nodes: vec![node(1, "alpha", true), node(2, "beta", false)],
            witness_votes: None,
            has_witness: false,
            expected_votes: 2,
            quorum: 2,
            write_lease_ms: None,
            two_node: true,
            waits_for_all: true,
        };
        let output = format!("{}\n{}", quorum(&status, "Mon Dec 21 12:31:15 2026"), members(&status, false));
        // The golden file has no trailing spaces.
        assert!(output.lines().map(str::trim_end).eq(ALONE.lines()), "{output}");
    }
}
