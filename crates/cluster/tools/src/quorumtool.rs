//! `corosync-quorumtool`: shows membership and quorum in Corosync's format, and lowers the expected votes.

use std::ffi::OsString;
use std::fmt::Write;
use std::process::ExitCode;
use std::time::Duration;

use clap::{CommandFactory, Parser, ValueEnum};
use cluster_api::membership::{NodeStatus, Request, Status};

use crate::{corosync_original, daemon, exit_status, status};

const POLL_INTERVAL: Duration = Duration::from_millis(200);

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
    /// With -i, show the addresses of all links
    #[arg(short = 'a')]
    with_all_links: bool,
    /// Always show the column of the quorum device, for parsers
    #[arg(short = 'p')]
    is_parsable: bool,
    /// Show node ids in hexadecimal
    #[arg(short = 'H')]
    is_hexadecimal: bool,
    /// The order of the nodes
    #[arg(short = 'o', default_value = "a")]
    order: SortKey,
    /// Show the status again whenever it changes
    #[arg(short = 'm', conflicts_with = "list")]
    monitors: bool,
    /// Let a partition without quorum continue, because the absent nodes are off. Those that can be fenced are fenced first
    #[arg(short = 'e', value_name = "VOTES", value_parser = clap::value_parser!(u32).range(1..))]
    expected_votes: Option<u32>,
    /// Unsupported: votes change only in corosync.conf
    #[arg(short = 'v', value_name = "VOTES", value_parser = refuse_votes)]
    votes: Option<u32>,
    /// Unsupported, like -v
    #[arg(short = 'n', value_name = "NODEID", value_parser = refuse_votes)]
    node: Option<u32>,
    /// Unsupported: remove the witness from corosync.conf instead
    #[arg(short = 'f')]
    unregisters_device: bool,
}

#[derive(Clone, Copy, Eq, PartialEq, ValueEnum)]
enum SortKey {
    /// The membership's own, which is by id
    #[value(name = "a")]
    Membership,
    #[value(name = "n")]
    Name,
    #[value(name = "i")]
    Id,
}

fn refuse_votes(_: &str) -> Result<u32, &'static str> {
    Err("changing a node's votes is unsupported; set quorum_votes in corosync.conf")
}

impl CommandLine {
    fn id(&self, node: u32) -> String {
        if self.is_hexadecimal { format!("{node:#010x}") } else { node.to_string() }
    }
}

/// The clap definition of `corosync-quorumtool`, for manual pages and completions.
pub fn command_line() -> clap::Command {
    CommandLine::command()
}

const PROGRAM: &str = "corosync-quorumtool";

/// The exit status when the partition has no quorum.
const NOT_QUORATE: u8 = 2;

pub fn corosync_quorumtool(args: Vec<OsString>) -> ExitCode {
    let options: CommandLine = cli::parse(args.clone(), 1);
    if options.unregisters_device {
        return exit_status(PROGRAM, Err("-f is unsupported; remove the quorum device from corosync.conf"));
    }
    if let Some(votes) = options.expected_votes {
        if let Some(original) = corosync_original::find(PROGRAM, status().as_ref()) {
            let ran = corosync_original::run(&original, &args);
            return ran.map_or_else(|why| exit_status(PROGRAM, Err(why)), ExitCode::from);
        }
        return exit_status(PROGRAM, daemon::change_membership(&Request::ExpectVotes(votes)));
    }
    let mut shown = String::new();
    while let Some(status) = status() {
        if options.list && !options.status {
            print!("\n{}", members(&status, &options));
            return ExitCode::SUCCESS;
        }
        let report =
            |date: &str| format!("{}\n{}", quorum(&status, date, &options), members(&status, &options));
        if std::mem::replace(&mut shown, report("")) != shown {
            print!("{}", report(&jiff::ZonedDateTime::now().strftime("%a %b %e %H:%M:%S %Y").to_string()));
        }
        if !options.monitors {
            return if status.is_quorate() { ExitCode::SUCCESS } else { ExitCode::from(NOT_QUORATE) };
        }
        std::thread::sleep(POLL_INTERVAL);
    }
    eprintln!("Cannot initialize CMAP service");
    ExitCode::FAILURE
}

fn quorum(status: &Status, date: &str, options: &CommandLine) -> String {
    let is_quorate = status.is_quorate();
    let members = || status.nodes.iter().filter(|node| node.is_member);
    let total = status.total_votes();
    let quorum = status.needed_votes();
    let mut flags = String::new();
    for (is_set, flag) in [
        (status.two_node, "2Node "),
        (is_quorate, "Quorate "),
        (status.waits_for_all, "WaitForAll "),
        (status.last_man_standing, "LastManStanding "),
        (status.tie_breaker.is_some(), "AutoTieBreaker "),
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
        options.id(status.node),
        if is_quorate { "Yes" } else { "No" },
        if is_quorate { " " } else { "Activity blocked" },
        expected = status.expected_votes,
    )
}

fn members(status: &Status, options: &CommandLine) -> String {
    let column = |text: &str| if options.is_parsable { format!("{text:>10} ") } else { String::new() };
    let mut text = format!(
        "Membership information\n----------------------\n{:>10} {:>10} {}Name\n",
        "Nodeid",
        "Votes",
        column("Qdevice")
    );
    let device = match (status.witness_votes, status.has_witness) {
        (None, _) => "NR",
        (Some(_), true) => "A,V,NMW",
        (Some(_), false) => "NA,NV,NMW",
    };
    let mut nodes: Vec<&NodeStatus> = status.nodes.iter().filter(|node| node.is_member).collect();
    if options.order == SortKey::Name {
        nodes.sort_by_key(|node| &node.name);
    }
    for node in nodes {
        let shown: usize = if options.with_all_links { node.links.len() } else { 1 };
        let addresses: Vec<&str> = node.links.iter().take(shown).map(|(address, _)| &**address).collect();
        let name = if options.with_addresses { addresses.join(",") } else { node.name.clone() };
        let local = if node.id == status.node { " (local)" } else { "" };
        // Writing to a String does not fail.
        let _ =
            writeln!(text, "{:>10} {:>10} {}{name}{local}", options.id(node.id), node.votes, column(device));
    }
    if let Some(votes) = status.witness_votes
        && status.has_witness
    {
        let _ = writeln!(text, "{:>10} {votes:>10} {}Qdevice", options.id(0), column(""));
    }
    text
}

#[cfg(test)]
mod tests {
    use cluster_api::membership::{NodeStatus, NodeTimes, Status};

    use super::{CommandLine, members, quorum};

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
            ..Status::default()
        };
        let options = |line: &str| <CommandLine as clap::Parser>::parse_from(line.split(' '));
        let parsable =
            "    Nodeid      Votes    Qdevice Name\n0x00000001          1         NR alpha (local)\n";
        assert!(members(&status, &options("tool -pH")).ends_with(parsable));
        let plain = options("tool");
        let output =
            format!("{}\n{}", quorum(&status, "Mon Dec 21 12:31:15 2026", &plain), members(&status, &plain));
        // The golden file has no trailing spaces.
        assert!(output.lines().map(str::trim_end).eq(ALONE.lines()), "{output}");
    }
}
