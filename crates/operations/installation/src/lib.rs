//! The life cycle of an installation: claiming the originals' names, keeping the configuration when their packages go,
//! backing it up, upgrading running daemons, and stopping them in order. docs/install.md, docs/backup.md and
//! docs/upgrade.md describe it for administrators.
//!
//! Each public module implements the `lockstep` command of its name. The administrator, the package's scripts and the
//! systemd units run them; there is no daemon.
//!
//! *Invariants:* `links` records what it creates, and removes nothing else. `upgrade` restarts a daemon only if
//! applications see no more than a pause, and reports the others.

#![forbid(unsafe_code)]

pub mod backup;
mod daemons;
mod diversion;
mod glusterd;
pub mod guard;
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
