//! The personality `gfs2`: what gfs2-utils has no program for, or not one that works here.

use std::ffi::OsString;
use std::path::PathBuf;
use std::process::ExitCode;

use block::FileDevice;
use clap::{CommandFactory, Parser, Subcommand};
use gfs2_fs::admin::Request;

use crate::show::show;
use crate::{
    mounted::{self, Place},
    quota,
};

/// Inspect blocks; manage quotas; freeze, thaw or upgrade a mount
#[derive(Debug, Parser)]
#[command(name = "lockstep gfs2", bin_name = "lockstep gfs2", no_binary_name = true)]
struct CommandLine {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Explain a block, also where it is damaged
    Show {
        /// The block device, or a file
        device: PathBuf,
        /// The block's number; or the path of a file, from the file system's root on; or one of its own: master, root,
        /// rindex, journal0, statfs, quota, … [default: superblock]
        what: Option<String>,
        /// Print JSON
        #[arg(long)]
        json: bool,
    },
    /// Manage the quotas of a mounted file system
    #[command(subcommand)]
    Quota(quota::Command),
    /// Write everything to the disk of a mounted file system, and let nothing change there until `thaw`
    Freeze(Place),
    /// Resume a frozen file system
    Thaw(Place),
    /// Replace the daemon of a mounted file system by the program that is installed now; nobody who uses it notices
    Upgrade(Place),
}

/// What parses the command line.
pub fn command_line() -> clap::Command {
    CommandLine::command()
}

/// The personality.
pub fn gfs2(args: Vec<OsString>) -> ExitCode {
    let command = match CommandLine::try_parse_from(args) {
        Ok(CommandLine { command }) => command,
        Err(error) => {
            // Help on a closed pipe is nobody's loss.
            let _ = error.print();
            return ExitCode::from(u8::try_from(error.exit_code()).unwrap_or(2));
        }
    };
    match carry_out(&command) {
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

/// What is to be printed.
fn carry_out(command: &Command) -> Result<String, String> {
    match command {
        Command::Show { device, what, json } => {
            let opened = FileDevice::open(device, false);
            let disk = opened.map_err(|error| format!("{}: {}", device.display(), crate::reason(&error)))?;
            let page = show(&disk, what.as_deref()).map_err(|trouble| trouble.to_string())?;
            Ok(if *json { format!("{:#}\n", page.json()) } else { page.text() })
        }
        Command::Quota(command) => quota::carry_out(command),
        Command::Freeze(Place { place }) => {
            mounted::write_back(place)?;
            mounted::ask(place, &Request::Freeze).map(|_| String::new())
        }
        Command::Thaw(Place { place }) => mounted::ask(place, &Request::Thaw).map(|_| String::new()),
        Command::Upgrade(Place { place }) => mounted::ask(place, &Request::Upgrade).map(|_| String::new()),
    }
}
