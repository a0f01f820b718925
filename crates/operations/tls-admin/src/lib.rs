//! `lockstep tls`: creates a cluster's certificates, installs them on a node, and shows which links use them.
//!
//! *Invariant:* nodes that are at most one step of a rotation apart accept each other.

#![forbid(unsafe_code)]

mod authority;
mod files;
mod install;
mod issue;
mod links;
#[cfg(test)]
mod tests;

use std::ffi::OsString;
use std::path::PathBuf;
use std::process::ExitCode;

use clap::{CommandFactory, Parser};
use tls::NodeTls;

/// The exit status for an invalid command line.
const USAGE: u8 = 2;

/// Create, install and rotate the certificates that encrypt links between nodes
///
/// Two nodes that have certificates use TLS for the cluster, the lock manager and glusterd, without a restart. A DRBD
/// resource also needs `tls yes` in its net section.
#[derive(Parser)]
#[command(name = "lockstep tls", after_help = "Exit status: 0 on success, 1 on an error.")]
enum Command {
    /// Create an authority in DIRECTORY unless it has one, and new certificates in DIRECTORY/NODE
    Create {
        /// Where to keep the authority's keys; no node needs them
        directory: PathBuf,
        /// The nodes' host names
        #[arg(required = true, value_name = "NODE")]
        nodes: Vec<String>,
        #[command(flatten)]
        validity: Validity,
    },
    /// Take the next of the three steps that replace the authority and all certificates
    ///
    /// Install the files on every node after each step. A node whose directory you have deleted is excluded by the last.
    Rotate {
        /// The directory that `create` has made
        directory: PathBuf,
        #[command(flatten)]
        validity: Validity,
    },
    /// Copy this node's files into /etc/lockstep/tls
    Install {
        /// A copy of DIRECTORY/NODE
        source: PathBuf,
        /// Install even if nodes with the present certificates would refuse this one
        #[arg(long)]
        force: bool,
    },
    /// Refuse DRBD, cluster, DLM and glusterd peers without TLS on this node
    Require {
        /// Do so even if that breaks a link that is in use
        #[arg(long)]
        force: bool,
    },
    /// Allow links without TLS again, with peers that have no certificate
    Prefer,
    /// Show this node's mode, certificate and links
    Status,
}

#[derive(clap::Args)]
struct Validity {
    /// How long new certificates are valid
    #[arg(long, default_value_t = 3650, value_parser = clap::value_parser!(u16).range(1..=7300))]
    days: u16,
}

/// The clap definition of `lockstep tls`, from which the manual page and shell completions are generated.
pub fn command_line() -> clap::Command {
    Command::command()
}

pub fn main(args: Vec<OsString>) -> ExitCode {
    let node = NodeTls::system();
    let result = match cli::parse(args, USAGE) {
        Command::Create { directory, nodes, validity } => issue::create(&directory, &nodes, validity.days),
        Command::Rotate { directory, validity } => issue::rotate(&directory, validity.days),
        Command::Install { source, force } => install::install(&source, node, force),
        Command::Require { force } => install::require(node, force),
        Command::Prefer => install::prefer(node),
        Command::Status => Ok(links::describe(node)),
    };
    match result {
        Ok(text) => {
            println!("{text}");
            ExitCode::SUCCESS
        }
        Err(error) => {
            eprintln!("lockstep tls: {error:#}");
            ExitCode::FAILURE
        }
    }
}
