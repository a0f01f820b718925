//! The life cycle of an installation: claiming the originals' names, upgrading running daemons, and stopping them in
//! order. docs/install.md describes it for administrators.

#![forbid(unsafe_code)]

mod daemons;
mod diversion;
pub mod links;
mod mounts;
pub mod stop;
mod system;
pub mod upgrade;

use std::ffi::OsString;
use std::process::ExitCode;

use clap::Parser;

/// The exit status for an invalid command line.
const USAGE: u8 = 2;

/// Parses the arguments and runs the command; an error is printed and gives exit status 1.
fn run<P: Parser>(args: Vec<OsString>, command: fn(P) -> anyhow::Result<ExitCode>) -> ExitCode {
    command(cli::parse(args, USAGE)).unwrap_or_else(|error| {
        eprintln!("{}: {error:#}", P::command().get_name());
        ExitCode::FAILURE
    })
}
