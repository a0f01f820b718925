//! `gfs2_grow`, compatible with gfs2-utils 3.5. Asks the mount's daemon to extend the file system to the end
//! of its device.

use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use block::mountinfo::Mount;
use block::{FileDevice, Topology};
use clap::{ArgAction, Command};
use gfs2_format::rgrp_plan::Stripe;
use gfs2_fs::admin::{Reply, Request};

use crate::error::CommandError;
use crate::getopt::{self, flag, option};
use crate::mounted;

/// The exit status of `gfs2_grow` if the file system did not grow; upstream returns -1.
const NOT_GROWN: u8 = 255;

/// The lowest verbosity level at which errors are printed. The levels are those of gfs2-utils (`MSG_*`).
const ERROR: i32 = 3;
const NOTICE: i32 = 5;
const INFO: i32 = 6;

/// The command-line definition of `gfs2_grow`.
pub fn command_line() -> Command {
    getopt::program("gfs2_grow")
        .about("Grow a GFS2 file system to fill its device")
        .long_about(
            "Expands a GFS2 file system after the device containing the file system has been expanded",
        )
        .arg(option("D", "megabytes", "Ignored; accepted for compatibility with gfs2-utils").hide(true))
        .arg(flag("h", "Display this usage information"))
        .arg(flag("q", "Quiet, reduce verbosity").action(ArgAction::Count))
        .arg(flag("T", "Do everything except update file system"))
        .arg(flag("V", "Display version information"))
        .arg(flag("v", "Increase verbosity").action(ArgAction::Count))
        .arg(mounted::places())
}

fn usage() -> String {
    let command = command_line();
    let about = command.get_long_about().map(ToString::to_string).unwrap_or_default();
    format!(
        "Usage:\n    gfs2_grow [options] <device>\n\n{about}\n\nOptions:\n{}",
        getopt::option_lines(&command, 15)
    )
}

/// Runs `gfs2_grow` with the arguments after the program name.
pub fn gfs2_grow(args: Vec<OsString>) -> ExitCode {
    let matches = match getopt::parse(command_line(), args) {
        Ok(matches) => matches,
        Err(message) => {
            eprintln!("{}\nPlease use '-h' for help.", message.unwrap_or_default());
            return ExitCode::FAILURE;
        }
    };
    if matches.get_flag("V") {
        print!("{}", crate::version("gfs2_grow"));
        return ExitCode::SUCCESS;
    }
    if matches.get_flag("h") {
        print!("{}", usage());
        return ExitCode::SUCCESS;
    }
    let is_test = matches.get_flag("T");
    if is_test {
        println!("(Test mode - file system will not be changed)");
    }
    let places: Vec<&PathBuf> = matches.get_many("place").into_iter().flatten().collect();
    if places.is_empty() {
        print!("{}", usage());
        return ExitCode::FAILURE;
    }
    let level = NOTICE + i32::from(matches.get_count("v")) - i32::from(matches.get_count("q"));
    let mut status = 0;
    for place in places {
        status = 0;
        let mount = match mounted::find(place) {
            Ok(Some(mount)) => mount,
            Ok(None) => {
                eprintln!("{}", CommandError::NotGfs2(place.clone()));
                continue;
            }
            Err(why) => {
                eprintln!("{}", CommandError::MountLookup(place.clone(), why));
                return ExitCode::FAILURE;
            }
        };
        match grow(place, &mount, is_test, level) {
            Ok(true) => {}
            Ok(false) => status = NOT_GROWN,
            Err(why) => {
                eprintln!("{why}");
                return ExitCode::FAILURE;
            }
        }
    }
    if level >= NOTICE {
        println!("gfs2_grow complete.");
    }
    ExitCode::from(status)
}

/// Grows one mounted file system, or only reports the growth if `is_test` is set. Returns false if no new
/// resource group fits.
fn grow(place: &Path, mount: &Mount, is_test: bool, level: i32) -> Result<bool, CommandError> {
    let failed = |why: std::io::Error| CommandError::Io(PathBuf::from(&mount.source), why);
    let status = rustix::fs::statfs(&mount.point).map_err(|errno| failed(errno.into()))?;
    let block = mounted::block_size(mount, &status)?;
    let topology = FileDevice::open(Path::new(&mount.source), false).and_then(|device| device.topology());
    let stripe = topology
        .map_err(failed)?
        .map_or(Ok(Stripe::default()), |topology: Topology| crate::stripe::from_topology(topology, block))?;
    if level >= INFO {
        println!("Gathering resource group information for {}", place.display());
    }
    let request = |is_dry_run| {
        let stripe_width = stripe.width;
        let stripe_unit = stripe.unit;
        mounted::call(place, &Request::Grow { stripe_width, stripe_unit, is_dry_run })
    };
    let Reply::Growth { begin, device, groups } = request(true)? else {
        return Err(CommandError::UnexpectedReply(place.into()));
    };
    if groups == 0 {
        if level >= ERROR {
            eprintln!("The calculated resource group size is too small.\n{} has not grown.", place.display());
        }
        return Ok(false);
    }
    if level >= NOTICE {
        println!("Mount point: {}\nDevice: {}", mount.point, mount.source);
        println!("Size: {begin} blocks\nLength: {device} blocks");
        println!("The file system will grow by {}MB.", ((device - begin) << block.shift()) >> 20);
    }
    if level >= INFO {
        println!("{groups} new rindex entries.");
    }
    if !is_test {
        request(false)?;
    }
    Ok(true)
}
