//! A small OpenStack-like cloud on one machine, for trying and testing storage clusters.
//!
//! A server is a container over the host's root file system ([`root`]), a network is a bridge in the lab's
//! own network namespace ([`fabric`]), and a volume is a sparse file behind a loop device ([`disk`]). Most
//! volumes pass through the lab's FUSE daemon ([`store`]), so that a power cut ([`power`]) loses what a real
//! disk would lose.
//!
//! The entry points are [`nova`], a subset of python-novaclient, and [`lab`], which adds fault injection,
//! recording and removal. Each command takes the lab's lock ([`layout`]), updates the persistent
//! configuration ([`state`]) and the runtime records below /run ([`incarnation`]), and exits. One supervisor
//! per running server and one store per lab keep running.
//!
//! A server is not a security boundary: root in a server is root on the host.

pub mod addresses;
mod api;
pub mod bandwidth;
pub mod catalog;
pub mod cgroup;
pub mod clock;
pub mod disk;
pub mod down;
mod entry;
pub mod era;
pub mod error;
pub mod events;
pub mod fabric;
pub mod fault;
pub mod forward;
mod fstab;
pub mod incarnation;
pub mod init;
pub mod interfaces;
pub mod inventory;
mod lab_command;
pub mod layout;
pub mod link_emulation;
pub mod loopdev;
pub mod netns;
pub mod networks;
mod nova_command;
pub mod partition;
pub mod power;
pub mod process;
pub mod random;
pub mod record;
pub mod root;
pub mod scenario;
pub mod servers;
pub mod snapshots;
mod sparse_copy;
pub mod ssh;
pub mod state;
pub mod store;
pub mod supervisor;
pub mod systemd;
pub mod table;
mod terminal;
pub mod topology;
mod udev;
pub mod volume_fault;
pub mod volumes;

use std::ffi::OsString;
use std::process::ExitCode;

use clap::{CommandFactory, Parser};

/// Exit status of a command that was refused or failed.
const EXIT_FAILED: u8 = 1;

/// Exit status of an invalid command line.
const EXIT_USAGE: u8 = 2;

/// Runs `nova`, which manages the lab's servers, networks and volumes. `args` are the arguments after its
/// name.
pub fn nova(args: Vec<OsString>) -> ExitCode {
    run("nova", args, nova_command::run)
}

/// Runs `lockstep lab`, which inspects labs and injects faults. `args` are the arguments after `lab`.
pub fn lab(args: Vec<OsString>) -> ExitCode {
    run("lockstep lab", args, lab_command::run)
}

/// The description of the scenario language, for lockstep-scenario(5).
pub const SCENARIO_MANUAL: &str = scenario::MANUAL;

/// The command line of `nova`, for its manual page.
pub fn nova_command_line() -> clap::Command {
    nova_command::Nova::command()
}

/// The command line of `lockstep lab`, for its manual page.
pub fn lab_command_line() -> clap::Command {
    lab_command::LabCommand::command()
}

fn run<P: Parser>(name: &str, args: Vec<OsString>, command: fn(P) -> error::Result<ExitCode>) -> ExitCode {
    let words = [OsString::from(name)].into_iter().chain(args);
    match P::try_parse_from(words) {
        Ok(parsed) => command(parsed).unwrap_or_else(|error| {
            eprintln!("{name}: {error}");
            ExitCode::from(EXIT_FAILED)
        }),
        Err(error) => {
            // Printing fails only if the stream is closed, and then the error cannot be reported either.
            let _ = error.print();
            if error.use_stderr() { ExitCode::from(EXIT_USAGE) } else { ExitCode::SUCCESS }
        }
    }
}
