//! The command line of `fsck.gfs2`.

use std::ffi::OsString;
use std::path::PathBuf;

use clap::{Arg, ArgAction, Command, ValueHint, value_parser};

use super::{Failure, Status};
use crate::getopt::{self, flag};

const USAGE: &str =
    "Usage: fsck.gfs2 [-afhnpqvVy] [--confirm-off] [--is-copy] [--undo-file <file> | --undo <file>] <device>";

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Mode {
    Ask,
    No,
    Yes,
    Preen,
}

pub struct Options {
    pub device: PathBuf,
    pub mode: Mode,
    pub is_forced: bool,
    /// The administrator has confirmed that every other node is off, or has the file system unmounted.
    pub are_others_off: bool,
    /// The device is a copy, so a mount with its lock table is one of the original.
    pub is_copy: bool,
    /// The number of `-v`, less that of `-q`.
    pub verbosity: i16,
    pub undo_file: Option<PathBuf>,
    pub undo: Option<PathBuf>,
}

pub fn command_line() -> Command {
    let path = |name: &'static str| {
        Arg::new(name).value_parser(value_parser!(PathBuf)).value_hint(ValueHint::AnyPath)
    };
    let file = |name: &'static str, help: &'static str| path(name).long(name).value_name("file").help(help);
    let switch = |name: &'static str, help: &'static str| {
        Arg::new(name).long(name).action(ArgAction::SetTrue).help(help)
    };
    getopt::program("fsck.gfs2")
        .about("Check and repair a file system that no node has mounted")
        .after_help(
            "Exit status: 0 no problem, 1 repaired, 4 not repaired, 8 the check failed, 16 wrong usage or a busy device, 32 canceled.",
        )
        .arg(flag("a", "The same as -p"))
        .arg(flag("f", "With -p, check even if the journals are clean or the file system is shared. With --undo, restore blocks that have changed"))
        .arg(flag("h", "Print a usage line"))
        .arg(flag("n", "Only list the problems, and never write"))
        .arg(flag("p", "Repair without asking, but only a lock_nolock file system that is not clean"))
        .arg(flag("q", "Print only problems; twice, not even those").action(ArgAction::Count))
        .arg(flag("v", "Print each step of the check").action(ArgAction::Count))
        .arg(flag("V", "Print the version"))
        .arg(flag("y", "Repair without asking"))
        .arg(switch("confirm-off", "Confirm that every other node is off, or has it unmounted. If one has not, a repair destroys the file system"))
        .arg(switch("is-copy", "Confirm that the device is a copy or a snapshot that no node has mounted, although its original may be"))
        .arg(file("undo-file", "Save what the repair overwrites in this new file").conflicts_with("n"))
        .arg(file("undo", "Take back the repair that has made this file").conflicts_with_all(["undo-file", "a", "n", "p"]))
        .arg(path("device").help("The block device or image file"))
}

impl Options {
    /// Returns `None` after it has printed the usage or the version.
    pub fn parse(args: Vec<OsString>) -> Result<Option<Self>, Failure> {
        let usage = |text: &str| (Status::Usage, text.to_owned());
        let matches = getopt::parse(command_line(), args).map_err(|wrong| {
            usage(&format!(
                "{}\nPlease use '-h' for help.",
                wrong.as_deref().unwrap_or("fsck.gfs2: give only one device")
            ))
        })?;
        if matches.get_flag("h") {
            println!("{USAGE}");
            return Ok(None);
        }
        if matches.get_flag("V") {
            print!("{}", crate::version("fsck.gfs2"));
            return Ok(None);
        }
        let mode = match (
            matches.get_flag("a") || matches.get_flag("p"),
            matches.get_flag("y"),
            matches.get_flag("n"),
        ) {
            (false, false, false) => Mode::Ask,
            (true, false, false) => Mode::Preen,
            (false, true, false) => Mode::Yes,
            (false, false, true) => Mode::No,
            _ => return Err(usage("Options -p/-a, -y and -n may not be used together")),
        };
        let path = |name: &str| matches.get_one::<PathBuf>(name).cloned();
        Ok(Some(Self {
            device: path("device").ok_or_else(|| usage("No device specified (Please use '-h' for help)"))?,
            mode,
            is_forced: matches.get_flag("f"),
            are_others_off: matches.get_flag("confirm-off"),
            is_copy: matches.get_flag("is-copy"),
            verbosity: i16::from(matches.get_count("v")) - i16::from(matches.get_count("q")),
            undo_file: path("undo-file"),
            undo: path("undo"),
        }))
    }
}
