//! `lockstep cluster`: the daemon's commands, and `explain` from the tools.

use std::ffi::OsString;
use std::process::ExitCode;

use clap::Command;

const EXPLAIN: &str = "explain";

pub fn command_line() -> Command {
    cluster_node::command_line().subcommand(cluster_tools::explain_command_line().name(EXPLAIN))
}

pub fn cluster(mut args: Vec<OsString>) -> ExitCode {
    // Help and usage errors come from the joined definition.
    match cli::matches(command_line(), args.clone(), 2).subcommand_name() {
        Some(EXPLAIN) => cluster_tools::explain(args.split_off(1)),
        _ => cluster_node::cluster(args),
    }
}
