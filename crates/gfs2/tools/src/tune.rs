//! `tunegfs2`: shows and changes a superblock, with the options, output and exit statuses of gfs2-utils 3.5.
//!
//! Where upstream silently ignores input, this tool applies it or reports an error: several mount options in
//! one `-o`, `-l` together with a change, and a malformed UUID.

use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use block::{Device, FileDevice};
use clap::{Arg, ArgAction, ArgMatches, Command, ValueHint, value_parser};
use gfs2_format::{BlockKind, LOCK_NAME_BYTES, SUPERBLOCK_OFFSET, Superblock};
use uuid::Uuid;
use zerocopy::{FromZeros, IntoBytes};

use crate::getopt::{self, flag, option, value};
use crate::other_nodes::{self, Use};
use crate::{device_file, lock_table, strerror};

const USAGE: &str =
    "Usage: tunegfs2 [-hlV] [-L <label>] [-U <UUID>] [-o <mount options>] [-r <version>] <device>\n";

const LOCK_PROTOCOLS: [&str; 2] = ["lock_dlm", "lock_nolock"];

/// The exit status for a usage error (`EX_USAGE`).
const WRONG_USAGE: u8 = 64;
/// The exit status for an invalid value (`EX_DATAERR`).
const WRONG_VALUE: u8 = 65;
/// The exit status for an unusable device (`EX_IOERR`).
const DEVICE: u8 = 74;
/// The exit status for a malformed UUID; upstream returns -1.
const WRONG_UUID: u8 = 255;

/// A failure: the text for standard error, and the exit status.
type Failure = (String, u8);

pub fn command_line() -> Command {
    getopt::program("tunegfs2")
        .about("Show or change the superblock of an unmounted file system")
        .arg(flag("h", "Print a usage line"))
        .arg(flag("l", "List the superblock's fields"))
        .arg(option("L", "label", "Change the label, which is the name of the lock table"))
        .arg(
            option(
                "o",
                "mount options",
                "Change the lock protocol (lockproto=NAME) or table (locktable=NAME)",
            )
            .action(ArgAction::Append),
        )
        .arg(option("U", "UUID", "Change the UUID"))
        .arg(option("r", "version", "Upgrade the on-disk format version"))
        .arg(flag("V", "Print the version"))
        .arg(
            Arg::new("device")
                .value_parser(value_parser!(PathBuf))
                .value_hint(ValueHint::AnyPath)
                .num_args(0..)
                .help("The block device or image file"),
        )
}

/// Runs `tunegfs2` with the arguments after the program name.
pub fn tunegfs2(args: Vec<OsString>) -> ExitCode {
    let result = getopt::parse(command_line(), args).map_err(|wrong| {
        let wrong = wrong.unwrap_or_default();
        (format!("{wrong}\nInvalid option: ?"), WRONG_USAGE)
    });
    match result.and_then(|matches| run(&matches)) {
        Ok(text) => {
            print!("{text}");
            ExitCode::SUCCESS
        }
        Err((text, status)) => {
            eprintln!("{text}");
            if status == WRONG_USAGE {
                print!("{USAGE}");
            }
            ExitCode::from(status)
        }
    }
}

/// Executes the command and returns the text for standard output.
fn run(matches: &ArgMatches) -> Result<String, Failure> {
    if matches.get_flag("h") {
        return Ok(USAGE.to_owned());
    }
    if matches.get_flag("V") {
        return Ok("tunegfs2\n".to_owned());
    }
    let devices: Vec<&PathBuf> = matches.get_many("device").into_iter().flatten().collect();
    let [path] = devices[..] else {
        return Err(("Incorrect number of arguments".to_owned(), WRONG_USAGE));
    };
    let changes = Changes::read(matches)?;
    let failed = |error: std::io::Error| (format!("{}: {}", path.display(), strerror(&error)), DEVICE);
    let device = open(path, changes != Changes::default())?;
    let mut superblock = Superblock::new_zeroed();
    // Treat a device that is too short like one without a superblock.
    let is_read = device.read_at(superblock.as_mut_bytes(), SUPERBLOCK_OFFSET).is_ok();
    if !is_read || BlockKind::Superblock.check(superblock.as_bytes()).is_err() {
        return Err(("Device does not contain a GFS or GFS2 file system".to_owned(), DEVICE));
    }
    if changes != Changes::default() {
        changes.apply(&mut superblock)?;
        ensure_unused(&device, path)?;
        device.write_at(superblock.as_bytes(), SUPERBLOCK_OFFSET).map_err(failed)?;
        device.flush().map_err(failed)?;
    }
    Ok(if matches.get_flag("l") { list(&superblock) } else { String::new() })
}

/// A new lock table would hide another node's mount from later ones. A mount of the same name alone is no obstacle,
/// because this is how a copy gets a name of its own.
fn ensure_unused(device: &FileDevice, path: &Path) -> Result<(), Failure> {
    if !other_nodes::is_peer_primary(path) {
        return Ok(());
    }
    match other_nodes::find_use(device, path) {
        Use::Mounted(evidence) => {
            let name = path.display();
            let unless = evidence.misleads_if();
            Err((
                format!("{name}: {evidence}. Unmount it there first. If {unless}, make the peer Secondary"),
                DEVICE,
            ))
        }
        Use::Dirty { .. } | Use::None => Ok(()),
    }
}

fn open(path: &Path, writes: bool) -> Result<FileDevice, Failure> {
    let opened =
        if writes { device_file::open_exclusively(path, true) } else { device_file::open_to_read(path) };
    opened
        .map_err(|error| (format!("Unable to open device {}: {}", path.display(), strerror(&error)), DEVICE))
}

fn list(superblock: &Superblock) -> String {
    let table = superblock.lock_table();
    let format = superblock.fs_format.get();
    let is_newest = format == *Superblock::FORMATS.end();
    [
        ("File system volume name", table.clone()),
        ("File system UUID", Uuid::from_bytes(superblock.uuid).to_string()),
        ("File system magic number", format!("{:#X}", superblock.header.magic).replace("0X", "0x")),
        ("File system format version", format.to_string()),
        ("Block size", superblock.block_bytes.to_string()),
        ("Block shift", superblock.block_shift.to_string()),
        ("Root inode", superblock.root_dir.addr.to_string()),
        ("Master inode", superblock.master_dir.addr.to_string()),
        ("Lock protocol", superblock.lock_proto()),
        ("Lock table", table),
    ]
    .iter()
    // Upstream omits this line for the older format.
    .filter(|(what, _)| *what != "Master inode" || is_newest)
    .map(|(what, value)| format!("{what}: {value}\n"))
    .collect()
}

/// The superblock fields to change, as given on the command line.
#[derive(Debug, Default, Eq, PartialEq)]
struct Changes {
    uuid: Option<String>,
    lock_proto: Option<String>,
    lock_table: Option<String>,
    format: Option<String>,
}

impl Changes {
    fn read(matches: &ArgMatches) -> Result<Self, Failure> {
        let owned = |letter| value(matches, letter).map(str::to_owned);
        let mut changes =
            Self { uuid: owned("U"), lock_proto: None, lock_table: owned("L"), format: owned("r") };
        let options = matches.get_many::<String>("o").into_iter().flatten();
        for option in options.flat_map(|options| options.split(',')) {
            match option.split_once('=') {
                Some(("lockproto", proto)) => changes.lock_proto = Some(proto.to_owned()),
                Some(("locktable", _)) if value(matches, "L").is_some() => {
                    let text = "The -L argument cannot be used with the 'locktable' option";
                    return Err((text.to_owned(), WRONG_USAGE));
                }
                Some(("locktable", table)) => changes.lock_table = Some(table.to_owned()),
                _ => {
                    let text = format!("Invalid mount option '{option}': lockproto=NAME or locktable=NAME");
                    return Err((text, WRONG_USAGE));
                }
            }
        }
        Ok(changes)
    }

    fn apply(&self, superblock: &mut Superblock) -> Result<(), Failure> {
        let wrong = |text: String| (text, WRONG_VALUE);
        if let Some(text) = &self.uuid {
            let uuid =
                crate::parse_uuid(text).ok_or_else(|| (format!("Invalid UUID: {text}"), WRONG_UUID))?;
            superblock.uuid = uuid.into_bytes();
        }
        if let Some(proto) = &self.lock_proto {
            if !LOCK_PROTOCOLS.contains(&&**proto) {
                return Err(wrong(format!("Invalid lock protocol: {proto}")));
            }
            superblock.set_lock_proto(proto);
        }
        if let Some(table) = &self.lock_table {
            let checked = if table.len() >= LOCK_NAME_BYTES {
                Err(lock_table::LockTableError::TooLong)
            } else if lock_table::is_needed(&superblock.lock_proto()) {
                lock_table::check(table)
            } else {
                Ok(())
            };
            checked.map_err(|why| wrong(why.to_string()))?;
            superblock.set_lock_table(table);
        }
        if let Some(text) = &self.format {
            let format = text.parse().ok().filter(|format| Superblock::FORMATS.contains(format));
            let format = format.ok_or_else(|| wrong(format!("Invalid format option '{text}'")))?;
            if format < superblock.fs_format.get() {
                return Err(wrong("Regressing the filesystem format is not supported".to_owned()));
            }
            superblock.fs_format = format.into();
        }
        Ok(())
    }
}
