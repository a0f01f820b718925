//! `drbdmeta`: inspects and changes the meta-data of a detached device, addressed by path rather than by
//! resource.

use std::ffi::OsString;
use std::io::{self, BufWriter};
use std::os::unix::fs::FileTypeExt;
use std::path::Path;
use std::process::ExitCode;

use clap::{Args, CommandFactory, Parser};
use cli::{Keyword, Keywords};
use drbd_format::meta::{AlSize, Placement};
use drbd_format::names::DiskState;

use crate::meta_disk::{self, EXIT_DEVICE, Failed, MetaDisk, NewMetaData, generations};
use crate::session::Session;

/// Inspect and change the metadata of a detached DRBD device
// The operands are optional here because `run` reports missing ones in the wording of drbd-utils.
#[derive(Parser)]
#[command(name = "drbdmeta", no_binary_name = true, args_override_self = true, allow_negative_numbers = true)]
#[command(override_usage = "drbdmeta [OPTIONS] <MINOR> <FORMAT> <DEVICE> <INDEX> <COMMAND> [ARGUMENTS]...")]
struct CommandLine {
    /// The DRBD device or its minor number; `-` for none
    minor: Option<String>,
    /// The metadata format: v08
    format: Option<String>,
    /// The device that holds the metadata
    device: Option<String>,
    /// internal, flex-external, or the number of a 128 MiB slot
    index: Option<String>,
    /// The operation to perform on the metadata
    #[arg(value_parser = Keywords::of(COMMANDS))]
    command: Option<String>,
    /// Arguments of the operation, such as the identifiers for set-gi
    arguments: Vec<String>,
    #[command(flatten)]
    options: Options,
}

/// The clap definition of drbdmeta, for the manual page and completions.
pub fn command_line() -> clap::Command {
    CommandLine::command()
}

/// Exit status for an invalid command line.
const EXIT_USAGE: u8 = 20;

/// Runs drbdmeta. `args` excludes the program name.
pub fn drbdmeta(args: Vec<OsString>) -> ExitCode {
    let usage_error = |wrong: &str| {
        eprintln!("drbdmeta: {wrong}\ntry 'drbdmeta --help'");
        ExitCode::from(EXIT_USAGE)
    };
    let CommandLine { minor, format, device, index, command, arguments, options } =
        match CommandLine::try_parse_from(args) {
            Ok(line) => line,
            Err(error) if error.use_stderr() => {
                return usage_error(&crate::command_line::usage_error_text(&error));
            }
            Err(help) => help.exit(),
        };
    if options.peer_max_bio_bytes > 1 << 20 {
        return usage_error("peer-max-bio-size out of range (0...1M)");
    }
    let operands = [minor, format, device, index, command];
    let words: Vec<&str> = operands.iter().flatten().chain(&arguments).map(String::as_str).collect();
    match run(&words, &options) {
        Ok(()) => ExitCode::SUCCESS,
        Err(failed) => ExitCode::from(failed.status),
    }
}

#[derive(Args, Clone, Copy, Debug)]
struct Options {
    /// Do not ask for confirmation, and accept a regular file as the device
    #[arg(short, long)]
    force: bool,
    /// Number of activity log stripes (create-md, restore-md)
    #[arg(long, value_name = "NUMBER")]
    al_stripes: Option<u32>,
    /// Size of an activity log stripe (create-md, restore-md)
    #[arg(long = "al-stripe-size-kB", value_name = "KIB")]
    al_stripe_size_kib: Option<u32>,
    /// Largest request the peer is assumed to accept; 0 is unknown (create-md)
    #[arg(long = "peer-max-bio-size", value_name = "BYTES", default_value_t = 0)]
    peer_max_bio_bytes: u32,
    /// Ignored: format v08 has one peer
    #[arg(long = "node-id", value_name = "NUMBER")]
    _node_id: Option<u32>,
}

impl Options {
    /// The requested activity log geometry, or `None` if neither option was given.
    fn al(self) -> Option<AlSize> {
        let stripe_size_4k = self.al_stripe_size_kib.map_or(AlSize::DEFAULT.stripe_size_4k, |kib| kib / 4);
        let stripes = self.al_stripes.unwrap_or(AlSize::DEFAULT.stripes);
        let is_given = self.al_stripes.is_some() || self.al_stripe_size_kib.is_some();
        is_given.then_some(AlSize { stripes, stripe_size_4k })
    }
}

/// The largest activity log, in 4 KiB blocks, that upstream's drbdmeta accepts (the size of its buffer).
const AL_BLOCKS_MAX: u64 = 1024;

fn check_al(options: &Options, command: &str) -> Result<(), Failed> {
    let Some(al) = options.al() else { return Ok(()) };
    let wrong = if !matches!(command, "create-md" | "restore-md") {
        "The --al-stripe* options are only allowed with create-md and restore-md"
    } else if al.blocks() > AL_BLOCKS_MAX {
        "invalid (too large) al-stripe* settings"
    } else if al.is_too_small() {
        "invalid (too small) al-stripe* settings"
    } else {
        return Ok(());
    };
    eprintln!("{wrong}");
    Err(Failed { status: 10 })
}

fn refuse(text: &str) -> Failed {
    eprintln!("{text}");
    Failed { status: EXIT_USAGE }
}

fn run(words: &[&str], options: &Options) -> Result<(), Failed> {
    let &[minor, format, ref rest @ ..] = words else {
        eprint!("{}", command_line().render_long_help());
        return Err(Failed { status: EXIT_USAGE });
    };
    match format {
        "v08" => {}
        "v06" | "v07" | "v09" => {
            return Err(refuse(&format!("Format '{format}' is not supported; use v08.")));
        }
        _ => return Err(refuse(&format!("Unknown format '{format}'."))),
    }
    let &[device, index, ref rest @ ..] = rest else { return Err(refuse("Too few arguments for format")) };
    let placement = match index {
        "internal" | "flex-internal" => Placement::Internal,
        "flex-external" | "flexible" => Placement::FlexExternal,
        number => match number.parse() {
            Ok(number) => Placement::Indexed(number),
            Err(_) => return Err(refuse(&format!("'{index}' is not a valid index number."))),
        },
    };
    let &[command, ref arguments @ ..] = rest else { return Err(refuse("command missing")) };
    let Some(row) = cli::find(COMMANDS, command) else {
        return Err(refuse(&format!("Unknown command '{command}'.")));
    };
    check_al(options, command)?;
    // DRBD 9's `create-md` takes a number of peers, which is ignored for format v08, as in drbd-utils.
    if arguments.len() > usize::from(row.takes_value()) {
        eprintln!("Ignoring additional arguments");
    }
    let path = Path::new(device);
    let is_block = std::fs::metadata(path).map(|found| found.file_type().is_block_device());
    if matches!(is_block, Ok(false)) && !options.force {
        return Err(refuse(&format!("'{device}' is not a block device!")));
    }
    refuse_if_attached(minor)?;
    let disk = MetaDisk::open(path, placement, None)?.with_minor(crate::minor_of(minor));
    (row.action)(&disk, &Call { line: format!("drbdmeta {}", words.join(" ")), arguments, options })
}

/// The arguments and options of one drbdmeta command.
struct Call<'w> {
    line: String,
    arguments: &'w [&'w str],
    options: &'w Options,
}

impl Call<'_> {
    fn argument(&self) -> Result<&str, Failed> {
        self.arguments.first().copied().ok_or_else(|| {
            eprintln!("Required Argument missing");
            Failed { status: 10 }
        })
    }

    /// Opens the input of a drbdmeta command: the file named by the command's first argument, or stdin if
    /// there is no argument.
    fn source(&self) -> Result<Box<dyn io::Read>, Failed> {
        let Some(path) = self.arguments.first() else { return Ok(Box::new(io::stdin().lock())) };
        let file = std::fs::File::open(path).map_err(|error| {
            eprintln!("open of '{path}' failed: {error}");
            Failed { status: EXIT_USAGE }
        })?;
        Ok(Box::new(file))
    }
}

type Row = Keyword<fn(&MetaDisk, &Call<'_>) -> Result<(), Failed>>;

const COMMANDS: &[Row] = &[
    Row::new("get-gi", "Print the generation identifiers", |disk, _| generations::get_gi(disk)),
    Row::new("show-gi", "Print the generation identifiers with explanations", |disk, _| {
        generations::show_gi(disk)
    }),
    Row::new("dstate", "Print the disk state", |disk, _| meta_disk::dstate(disk)),
    Row::new("apply-al", "Apply the activity log to the bitmap", |disk, _| meta_disk::apply_al(disk)),
    Row::new("outdate", "Mark the data Outdated", |disk, _| generations::outdate(disk)),
    Row::new("invalidate", "Mark the data Inconsistent, forcing a full resync", |disk, _| {
        generations::invalidate(disk)
    }),
    Row::new("wipe-md", "Erase the metadata", |disk, call| generations::wipe_md(disk, call.options.force)),
    Row::new("create-md", "Create metadata", |disk, call| {
        let Options { force, peer_max_bio_bytes, .. } = *call.options;
        let al = call.options.al().unwrap_or(AlSize::DEFAULT);
        NewMetaData { force, era2013: crate::is_era_2013(), al, peer_max_bio_bytes }.create(disk)
    }),
    Row::new("restore-md [FILE]", "Restore metadata from a dump", |disk, call| {
        meta_disk::restore_md(disk, &mut call.source()?, call.options.al(), call.options.force)
    }),
    Row::new("verify-dump [FILE]", "Check that a dump can be parsed", |disk, call| {
        meta_disk::verify_dump(disk, &mut call.source()?)
    }),
    Row::new("check-resize", "Move internal metadata to the end of a grown device", |disk, call| {
        meta_disk::check_resize(disk, call.options.force)
    }),
    Row::new("read-dev-uuid", "Print the device UUID", |disk, _| generations::read_dev_uuid(disk)),
    Row::new("write-dev-uuid UUID", "Set the device UUID", |disk, call| {
        generations::write_dev_uuid(disk, call.argument()?)
    }),
    Row::new(
        "set-gi CURRENT:BITMAP:HISTORY:HISTORY:FLAG:...",
        "Set the generation identifiers",
        |disk, call| generations::set_gi(disk, call.argument()?, call.options.force),
    ),
    Row::new("dump-md", "Print the metadata as text", |disk, call| {
        let node = rustix::system::uname().nodename().to_string_lossy().into_owned();
        let mut out = BufWriter::new(io::stdout().lock());
        meta_disk::dump_md(&mut out, disk, &node, &call.line, call.options.force)
    }),
];

/// Fails if the minor is attached, because the daemon then owns its meta-data.
fn refuse_if_attached(word: &str) -> Result<(), Failed> {
    // `-` means that the disk belongs to no DRBD device.
    let Some(minor) = crate::minor_of(word) else { return Ok(()) };
    let found = Session::open().and_then(|session| session.map_or(Ok(None), |mut s| s.minor(minor)));
    match found {
        Ok(Some((_, device))) if device.disk != DiskState::Diskless => {
            eprintln!("Device '{word}' is configured!");
            Err(Failed { status: EXIT_DEVICE })
        }
        Ok(_) => Ok(()),
        Err(error) => Err(refuse(&format!("drbdmeta: {error}"))),
    }
}
