//! The command line of `mkfs.gfs2`.

use std::ffi::OsString;
use std::path::PathBuf;

use clap::{Arg, ArgAction, ArgMatches, Command, ValueHint, value_parser};
use gfs2_format::rgrp_plan::{GROUP_MIB_MAX, GROUP_MIB_MIN};
use uuid::Uuid;

use super::Exit;
use super::extended::{self, Extended};
use crate::getopt::{self, flag, number, option, value};
use crate::lock_table;
use crate::make::JOURNAL_MIB_MIN;

/// Maximum journal size in MiB (`LGFS2_MAX_JSIZE`).
const JOURNAL_MIB_MAX: u32 = 1024;
const QUOTA_CHANGE_MIB_MAX: u32 = 64;
/// The block size if `-b` is not given.
const BLOCK_BYTES: u32 = 4096;

/// The parsed and validated arguments of `mkfs.gfs2`.
#[derive(Clone, Debug)]
pub struct Options {
    /// The block device or image file to format.
    pub device: PathBuf,
    /// Size of the file system in blocks, or `None` for the whole device.
    pub blocks: Option<u64>,
    /// The block size (`-b`).
    pub block_bytes: u32,
    /// The size of each `quota_change` file (`-c`).
    pub quota_change_mib: u32,
    /// Print debugging output (`-D`).
    pub is_verbose: bool,
    /// The size of each journal (`-J`), or `None` to derive it from the device size.
    pub journal_mib: Option<u32>,
    /// The number of journals (`-j`).
    pub journals: u32,
    /// Discard the device's contents first; false with `-K`.
    pub discards: bool,
    /// Do not ask for confirmation (`-O`).
    pub skips_confirmation: bool,
    /// The extended options (`-o`).
    pub extended: Extended,
    /// The lock protocol (`-p`).
    pub lock_proto: String,
    /// Suppress progress and the summary (`-q`).
    pub is_quiet: bool,
    /// The resource group size (`-r`).
    pub group_mib: u32,
    /// The lock table name (`-t`), or an empty string.
    pub lock_table: String,
    /// The UUID as given with `-U`, not yet parsed.
    pub uuid: Option<String>,
}

/// The command-line definition of `mkfs.gfs2`.
pub fn command_line() -> Command {
    getopt::program("mkfs.gfs2")
        .about("Create a GFS2 file system")
        .arg(option("b", "size", "File system block size, in bytes"))
        .arg(option("c", "size", "Size of quota change file, in megabytes"))
        .arg(flag("D", "Enable debugging code"))
        .arg(flag("h", "Display this help, then exit"))
        .arg(option("J", "size", "Size of journals, in megabytes"))
        .arg(option("j", "number", "Number of journals"))
        .arg(flag("K", "Don't try to discard unused blocks"))
        .arg(flag("O", "Don't ask for confirmation"))
        .arg(
            option("o", "key[=value][,...]", "Specify extended options. See '-o help'.")
                .value_parser(cli::Keywords::of(extended::OPTIONS))
                .action(ArgAction::Append),
        )
        .arg(option("p", "name", "Name of the locking protocol"))
        .arg(flag("q", "Don't print anything"))
        .arg(option("r", "size", "Size of resource groups, in megabytes"))
        .arg(option("t", "name", "Name of the lock table"))
        .arg(option("U", "UUID", "The UUID of the file system"))
        .arg(flag("V", "Display program version information, then exit"))
        .arg(
            Arg::new("device")
                .value_parser(value_parser!(PathBuf))
                .value_hint(ValueHint::AnyPath)
                .help("The block device or image file"),
        )
        .arg(Arg::new("size").help("Size of the file system in blocks [default: the whole device]"))
}

/// The output of `-h`.
fn usage() -> String {
    let text = "Usage:\nmkfs.gfs2 [options] <device> [size]\n\n\
                Create a gfs2 file system on a device. If a size, in blocks, is not specified, the whole device will \
                be used.\n\nOptions:\n";
    text.to_owned() + &getopt::option_lines(&command_line(), 22)
}

impl Options {
    /// Parses and validates the arguments after the program name.
    ///
    /// # Errors
    /// If they are invalid, or only asked for help or the version, which has then been printed.
    pub fn parse(args: Vec<OsString>) -> Result<Self, Exit> {
        let matches = getopt::parse(command_line(), args).map_err(|message| {
            Exit::invalid(match message {
                Some(message) => format!("{message}\nPlease use '-h' for help."),
                None => TOO_MANY.to_owned(),
            })
        })?;
        if matches.get_flag("h") {
            return Err(Exit::print(&usage()));
        }
        if matches.get_flag("V") {
            return Err(Exit::print(&crate::version("mkfs.gfs2")));
        }
        let block_bytes = number(&matches, "b", BLOCK_BYTES);
        let extended = read_extended(&matches, block_bytes)?;
        let size = matches.get_one::<String>("size");
        let size = size.map(|size| size.parse().map_err(|_| Exit::invalid(TOO_MANY))).transpose()?;
        let device = matches.get_one::<PathBuf>("device").cloned();
        let options = Self {
            device: device.ok_or_else(|| Exit::invalid("No device specified. Use -h for help"))?,
            blocks: size,
            block_bytes,
            quota_change_mib: number(&matches, "c", 1),
            is_verbose: matches.get_flag("D"),
            journal_mib: value(&matches, "J").map(|_| number(&matches, "J", 0)),
            journals: number(&matches, "j", 1),
            discards: !matches.get_flag("K"),
            skips_confirmation: matches.get_flag("O"),
            extended,
            lock_proto: value(&matches, "p").unwrap_or("lock_dlm").to_owned(),
            is_quiet: matches.get_flag("q"),
            group_mib: number(&matches, "r", 256),
            lock_table: value(&matches, "t").unwrap_or_default().to_owned(),
            uuid: value(&matches, "U").map(str::to_owned),
        };
        check_locking(&options.lock_proto, value(&matches, "t"))?;
        options.check(value(&matches, "j"))?;
        Ok(options)
    }

    fn check(&self, journals: Option<&str>) -> Result<(), Exit> {
        let is_negative = journals.and_then(|text| text.parse::<i64>().ok()).is_some_and(|number| number < 0);
        let stripe = (self.extended.stripe_unit_bytes, self.extended.stripe_width_bytes);
        let message = if !(GROUP_MIB_MIN..=GROUP_MIB_MAX).contains(&self.group_mib) {
            "Bad resource group size"
        } else if is_negative {
            let journals = journals.unwrap_or_default();
            return Err(Exit::invalid(format!("Number of journals cannot be negative: {journals}")));
        } else if self.journals == 0 {
            "No journals specified"
        } else if self.journal_mib.is_some_and(|mib| !(JOURNAL_MIB_MIN..=JOURNAL_MIB_MAX).contains(&mib)) {
            "Bad journal size"
        } else if !(1..=QUOTA_CHANGE_MIB_MAX).contains(&self.quota_change_mib) {
            "Bad quota change size"
        } else if stripe.0.is_some() != stripe.1.is_some() {
            "Stripe unit and stripe width must be specified together"
        } else {
            return Ok(());
        };
        Err(Exit::invalid(message))
    }

    /// Returns the UUID given with `-U`, or a random one.
    ///
    /// # Errors
    /// If the given UUID is malformed.
    pub fn uuid(&self) -> Result<Uuid, Exit> {
        let Some(text) = &self.uuid else { return Ok(Uuid::new_v4()) };
        let uuid = crate::parse_uuid(text);
        // Upstream's message has no trailing newline either.
        uuid.ok_or_else(|| Exit::Failed("Failed to parse UUID option.".to_owned(), Exit::REFUSED))
    }
}

/// Checks that the lock protocol is known, and has a valid lock table if it needs one.
fn check_locking(proto: &str, table: Option<&str>) -> Result<(), Exit> {
    match table {
        _ if !lock_table::is_needed(proto) && proto != "lock_nolock" => {
            Err(Exit::invalid(format!("Invalid lock protocol: {proto}")))
        }
        None if lock_table::is_needed(proto) => Err(Exit::invalid("No lock table specified.")),
        None => Ok(()),
        Some("") => Err(Exit::invalid("Lock table is empty.")),
        Some(table) => lock_table::check(table).map_err(|why| Exit::invalid(why.to_string())),
    }
}

const TOO_MANY: &str = "More than one device specified (try -h for help)";

fn read_extended(matches: &ArgMatches, block_bytes: u32) -> Result<Extended, Exit> {
    let mut extended = Extended::default();
    for options in matches.get_many::<String>("o").into_iter().flatten() {
        extended.apply(options, block_bytes).map_err(|stop| match stop {
            extended::ParseError::Help => Exit::print(&extended::help()),
            extended::ParseError::Unknown(text) => {
                print!("{}", extended::help());
                Exit::invalid(text)
            }
            extended::ParseError::Invalid(text) => Exit::invalid(text),
        })?;
    }
    Ok(extended)
}
