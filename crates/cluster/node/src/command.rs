//! The command lines of `lockstep cluster` and `lockstep witness`.

use std::ffi::OsString;
use std::fmt::Display;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use clap::{CommandFactory, Parser, Subcommand};
use cluster_api::membership::{Reply, Request};
use cluster_conf::AUTHKEY;
use cluster_manager_api::OUTCOME_UNKNOWN;

use crate::client::{CallError, call_daemon};
use crate::configured::Configured;
use crate::daemon::{Mode, OpenError};
use crate::host::System;
use crate::witness_disk::WitnessDisk;
use crate::{fence_peer, key, process, upgrade};

/// Run the cluster daemon; manage its key and fencing
#[derive(Debug, Parser)]
#[command(name = "lockstep cluster", bin_name = "lockstep cluster", no_binary_name = true)]
struct CommandLine {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Run this node's cluster daemon, configured by /etc/corosync/corosync.conf, until SIGTERM
    Daemon {
        /// Take membership and quorum from a running Corosync 3
        #[arg(long)]
        corosync: bool,
        /// Run the lock manager with dlm_controld's protocol and /etc/dlm/dlm.conf. All nodes must agree in this
        #[arg(long, requires = "corosync")]
        dlm_controld: bool,
    },
    /// Confirm that absent nodes are powered off. Check first: if one is not, it may still write
    ///
    /// Once all absent nodes are confirmed, this partition continues even without quorum. Start them only where they can
    /// reach it, unless the cluster has fence devices or `wait_for_all`.
    ConfirmOff {
        /// The name or `nodeid` of each node
        #[arg(required = true, value_name = "NODE")]
        nodes: Vec<String>,
    },
    /// DRBD's fence-peer handler: exit with 7 as soon as the peer can no longer write
    ///
    /// In drbd.conf: `handlers { fence-peer "/usr/local/bin/lockstep cluster fence-peer"; }`
    FencePeer,
    /// Format a small shared disk as the cluster's witness (`quorum { device { disk { device: … } } }` in
    /// corosync.conf)
    MakeWitness {
        /// The shared block device; its first 4096 bytes are used
        device: PathBuf,
        /// Format the device even if it is a quorum disk already, or has unknown contents
        #[arg(long)]
        force: bool,
    },
    /// Switch the running daemon to the installed binary; no resource moves, and no node sees a change
    ///
    /// `lockstep upgrade` runs this. Shared GFS2 file systems stay mounted.
    Upgrade,
    /// Generate the cluster's key; copy it to all nodes and the witness
    Keygen {
        /// The key file to create, which must not exist yet
        #[arg(default_value = AUTHKEY)]
        file: PathBuf,
    },
}

/// Run a quorum witness on a machine outside the cluster
#[derive(Debug, Parser)]
#[command(name = "lockstep witness", bin_name = "lockstep witness", no_binary_name = true)]
struct WitnessCommandLine {
    /// The directory that contains etc/corosync, with copies of the nodes' corosync.conf and authkey
    #[arg(long, value_name = "DIR", default_value = "/")]
    root: PathBuf,
}

/// The clap definition of `lockstep cluster`, for manual pages and completions.
pub fn command_line() -> clap::Command {
    CommandLine::command()
}

/// The clap definition of `lockstep witness`, for manual pages and completions.
pub fn witness_command_line() -> clap::Command {
    WitnessCommandLine::command()
}

fn parse<T: Parser>(args: Vec<OsString>) -> Result<T, ExitCode> {
    T::try_parse_from(args).map_err(|error| {
        // Failing to print help to a closed pipe is harmless.
        let _ = error.print();
        ExitCode::from(u8::try_from(error.exit_code()).unwrap_or(2))
    })
}

fn exit_status(name: &str, result: Result<(), impl Display>) -> ExitCode {
    match result {
        Ok(()) => ExitCode::SUCCESS,
        Err(why) => {
            eprintln!("lockstep {name}: {}", why.to_string().trim_end());
            ExitCode::FAILURE
        }
    }
}

/// Confirms nothing unless all of `nodes` are configured. Whether a node is silent shows only in its turn.
fn confirm_off(nodes: &[String]) -> Result<(), CallError> {
    let Reply::Status(status) = call_daemon(&Request::Status)? else {
        return Err(CallError::UnexpectedReply);
    };
    let names: Vec<&str> = status.nodes.iter().map(|node| &*node.name).collect();
    let id = |node: &String| {
        let unknown =
            || CallError::Refused(format!("`{node}` is not configured; the nodes are {}", names.join(", ")));
        status.find(node).map(|found| found.id).ok_or_else(unknown)
    };
    let ids: Vec<u32> = nodes.iter().map(id).collect::<Result<_, _>>()?;
    for (count, id) in ids.into_iter().enumerate() {
        let mut text = match call_daemon(&Request::Fenced(id)) {
            Ok(_) => continue,
            Err(CallError::Control(why)) if why.is_unanswered() => {
                format!(
                    "{OUTCOME_UNKNOWN}: the cluster daemon has not answered: {why}. Check with `lockstep status`"
                )
            }
            Err(why) => why.to_string(),
        };
        if count > 0 {
            text += &format!("\nBefore that, these nodes were confirmed: {}", nodes[..count].join(", "));
        }
        return Err(CallError::Refused(text));
    }
    Ok(())
}

/// Runs `lockstep cluster` with the arguments that follow the command name.
pub fn cluster(args: Vec<OsString>) -> ExitCode {
    match parse(args) {
        Ok(CommandLine { command: Command::Daemon { corosync, dlm_controld } }) => {
            let mode = match (corosync, dlm_controld) {
                (false, _) => Mode::Builtin,
                (true, false) => Mode::Corosync,
                (true, true) => Mode::CorosyncWithControld,
            };
            exit_status("cluster", process::run_node(mode))
        }
        Ok(CommandLine { command: Command::FencePeer }) => {
            fence_peer::run().unwrap_or_else(|why| exit_status("cluster", Err(why)))
        }
        Ok(CommandLine { command: Command::ConfirmOff { nodes } }) => {
            exit_status("cluster", confirm_off(&nodes))
        }
        Ok(CommandLine { command: Command::MakeWitness { device, force } }) => {
            let made = Configured::read(&System::default(), Path::new("/"))
                .map_err(OpenError::from)
                .and_then(|files| Ok(WitnessDisk::format(&device, files.settings.digest(), force)?));
            exit_status("cluster", made)
        }
        Ok(CommandLine { command: Command::Upgrade }) => exit_status("cluster", upgrade::request()),
        Ok(CommandLine { command: Command::Keygen { file } }) => {
            let made = key::generate(&file).map_err(|why| format!("{}: {why}", file.display()));
            exit_status("cluster", made)
        }
        Err(status) => status,
    }
}

/// Runs `lockstep witness` with the arguments that follow the command name.
pub fn witness(args: Vec<OsString>) -> ExitCode {
    let root = match parse(args) {
        Ok(WitnessCommandLine { root }) => root,
        Err(status) => return status,
    };
    exit_status("witness", process::run_witness(&root))
}
