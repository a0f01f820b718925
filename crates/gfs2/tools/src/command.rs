//! `lockstep gfs2`: the commands for which gfs2-utils has no tool, or none that works over FUSE.

use std::ffi::OsString;
use std::path::PathBuf;
use std::process::ExitCode;

use clap::{CommandFactory, Parser, Subcommand};
use gfs2_fs::admin::Request;

use crate::error::CommandError;
use crate::mounted::{self, MountArgument};
use crate::show::show;
use crate::{device_file, quota};

/// Inspect blocks; manage quotas; freeze, thaw or upgrade a mount
#[derive(Debug, Parser)]
#[command(name = "lockstep gfs2", bin_name = "lockstep gfs2", no_binary_name = true)]
struct CommandLine {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Decode and check one block, even on a damaged file system
    Show {
        /// The block device or image file
        device: PathBuf,
        /// A block number, an absolute path in the file system, or a system file: master, root, rindex,
        /// journal0, statfs, quota, … [default: superblock]
        what: Option<String>,
        /// Print the decoded block as JSON instead of text
        #[arg(long)]
        json: bool,
    },
    /// Manage the quotas of a mounted file system
    #[command(subcommand)]
    Quota(quota::Command),
    /// Flush a mounted file system to disk and block all changes until `thaw`
    Freeze(MountArgument),
    /// Resume a frozen file system
    Thaw(MountArgument),
    /// Replace a mount's daemon with the installed version, without interrupting applications
    Upgrade(MountArgument),
}

/// The command-line definition of `lockstep gfs2`, for help and the manual page.
pub fn command_line() -> clap::Command {
    CommandLine::command()
}

/// Runs `lockstep gfs2` with the arguments after the subcommand name.
pub fn gfs2(args: Vec<OsString>) -> ExitCode {
    let command = match CommandLine::try_parse_from(args) {
        Ok(CommandLine { command }) => command,
        Err(error) => {
            // Ignore a closed pipe while printing help.
            let _ = error.print();
            return ExitCode::from(u8::try_from(error.exit_code()).unwrap_or(2));
        }
    };
    match execute(&command) {
        Ok(text) => {
            print!("{text}");
            ExitCode::SUCCESS
        }
        Err(why) => {
            eprintln!("lockstep gfs2: {why}");
            ExitCode::FAILURE
        }
    }
}

/// Executes a `lockstep gfs2` subcommand and returns the text for standard output.
fn execute(command: &Command) -> Result<String, CommandError> {
    match command {
        Command::Show { device, what, json } => {
            let opened = device_file::open_to_read(device);
            let disk = opened.map_err(|error| CommandError::Io(device.clone(), error))?;
            let page = show(&disk, what.as_deref())?;
            Ok(if *json { format!("{:#}\n", page.json()) } else { page.text() })
        }
        Command::Quota(command) => quota::execute(command),
        Command::Freeze(MountArgument { place }) => {
            mounted::write_back(place)?;
            mounted::call(place, &Request::Freeze).map(|_| String::new())
        }
        Command::Thaw(MountArgument { place }) => mounted::call(place, &Request::Thaw).map(|_| String::new()),
        Command::Upgrade(MountArgument { place }) => {
            os::release::require_supported_release()
                .map_err(|obsolete| CommandError::Refused(place.into(), obsolete.to_string()))?;
            mounted::call(place, &Request::Upgrade).map(|_| String::new())
        }
    }
}
