//! `corosync-cmapctl`: the keys of Corosync's configuration map that describe the members and the quorum.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::os::unix::process::CommandExt;
use std::process::{Command, ExitCode};

use clap::{CommandFactory, Parser};
use cluster_api::membership::{Request, Status};

use crate::{CommandResult, corosync_original, daemon, exit_status, status};

const PROGRAM: &str = "corosync-cmapctl";

const SWITCHES: [&str; 5] = [
    "quorum.two_node",
    "quorum.wait_for_all",
    "quorum.auto_tie_breaker",
    "quorum.last_man_standing",
    "quorum.allow_downscale",
];

const CANCEL_WAIT_FOR_ALL: [&str; 3] = ["quorum.cancel_wait_for_all", "u8", "1"];

/// Show the members, the quorum and their settings as Corosync's keys
#[derive(Parser)]
#[command(name = PROGRAM, args_override_self = true)]
#[command(after_help = "While Corosync provides the membership, its own tool runs instead. \
    Without it, -C, -D, -T, -d, -p, -t and `-m stats` are unsupported.")]
struct CommandLine {
    /// Get these keys, instead of all that begin so
    #[arg(short, conflicts_with = "set", requires = "keys")]
    get: bool,
    /// With -g, print only the values
    #[arg(short)]
    quiet: bool,
    /// Set a key. Only `quorum.cancel_wait_for_all u8 1` is supported
    #[arg(short)]
    set: bool,
    /// No effect: there are no binary values
    #[arg(short)]
    binary: bool,
    /// The map
    #[arg(short, value_parser = ["icmap"])]
    map: Option<String>,
    /// Keys, or their beginnings. With -s: a key, its type and its value
    keys: Vec<String>,
}

/// The type and the value of each key.
type Keys = BTreeMap<String, (&'static str, String)>;

/// The clap definition of `corosync-cmapctl`, for manual pages and completions.
pub fn command_line() -> clap::Command {
    CommandLine::command()
}

pub fn corosync_cmapctl(args: Vec<OsString>) -> ExitCode {
    let status = status();
    if let Some(original) = corosync_original::find(PROGRAM, status.as_ref()) {
        return exit_status(PROGRAM, Err(Command::new(original).args(args).exec()));
    }
    let options: CommandLine = cli::parse(args, 1);
    let Some(status) = status else {
        eprintln!("Failed to initialize the cmap API. Error CS_ERR_LIBRARY");
        return ExitCode::FAILURE;
    };
    if options.set {
        return exit_status(PROGRAM, set(&options.keys));
    }
    if show(&options, &keys(&status)) { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

fn set(words: &[String]) -> CommandResult {
    if words != CANCEL_WAIT_FOR_ALL {
        let supported = CANCEL_WAIT_FOR_ALL.join(" ");
        return Err(format!("cannot set `{}`: only `{supported}` is supported", words.join(" ")).into());
    }
    Ok(daemon::change_membership(&Request::CancelWaitForAll)?)
}

/// Returns whether all that was asked for exists.
fn show(options: &CommandLine, keys: &Keys) -> bool {
    let everything = [String::new()];
    let asked: &[String] = if options.keys.is_empty() { &everything } else { &options.keys };
    asked.iter().all(|wanted| {
        let matches = |key: &String| if options.get { key == wanted } else { key.starts_with(wanted) };
        let found: Vec<_> = keys.iter().filter(|(key, _)| matches(key)).collect();
        for (key, (kind, value)) in &found {
            if options.quiet && options.get {
                println!("{value}")
            } else {
                println!("{key} ({kind}) = {value}")
            }
        }
        if found.is_empty() && options.get {
            eprintln!("Can't get key {wanted}. Error CS_ERR_NOT_EXIST");
        }
        !found.is_empty()
    })
}

fn keys(status: &Status) -> Keys {
    let mut keys = Keys::new();
    let mut add =
        |key: &str, kind, value: &dyn ToString| drop(keys.insert(key.to_owned(), (kind, value.to_string())));
    for (key, value) in &status.settings {
        let kind = match value.parse::<u32>() {
            Ok(_) if SWITCHES.contains(&key.as_str()) => "u8",
            Ok(_) => "u32",
            Err(_) => "str",
        };
        add(key, kind, value);
    }
    add("totem.cluster_name", "str", &status.cluster);
    add("totem.version", "u32", &2);
    for (name, value) in [("token", status.token_ms), ("consensus", status.consensus_ms)] {
        value.iter().for_each(|ms| add(&format!("runtime.config.totem.{name}"), "u32", ms));
    }
    add("quorum.provider", "str", &"corosync_votequorum");
    status.two_node.then(|| add("quorum.two_node", "u8", &1));
    add("runtime.votequorum.ev_barrier", "u32", &status.expected_votes);
    add("runtime.votequorum.this_node_id", "u32", &status.node);
    add("runtime.votequorum.two_node", "u8", &u8::from(status.two_node));
    if status.waits_for_all || status.is_waiting_for_all {
        add("runtime.votequorum.wait_for_all_status", "u8", &u8::from(status.is_waiting_for_all));
    }
    for (position, node) in status.nodes.iter().enumerate() {
        (node.id == status.node).then(|| add("nodelist.local_node_pos", "u32", &position));
        add(&format!("nodelist.node.{position}.name"), "str", &node.name);
        add(&format!("nodelist.node.{position}.nodeid"), "u32", &node.id);
        let mut addresses = String::new();
        for (link, (address, _)) in node.links.iter().enumerate() {
            add(&format!("nodelist.node.{position}.ring{link}_addr"), "str", address);
            addresses += &format!("r({link}) ip({address}) ");
        }
        if node.is_member || node.times.gone_s != 0 {
            add(&format!("runtime.members.{}.ip", node.id), "str", &addresses);
            add(
                &format!("runtime.members.{}.status", node.id),
                "str",
                &if node.is_member { "joined" } else { "left" },
            );
        }
    }
    keys
}
