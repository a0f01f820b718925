//! `glfsheal`: the part of `gluster volume heal` that talks to bricks. Arguments, output and exit status are those of upstream's program.

mod info;
mod resolve;

use std::error::Error;
use std::ffi::OsString;
use std::io;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::net::UnixStream;
use std::process::ExitCode;
use std::sync::Arc;

use clap::{CommandFactory, Parser};
use cli::{Keyword, Keywords};
use futures_executor::block_on;
use gluster_client::{Errno, Volume};
use gluster_connections::connections::BrickConnections;
use gluster_connections::management::fetch_volfile;
use gluster_connections::tcp::IO_TIMEOUT;
use gluster_connections::volfile::{Overrides, Volfile, load};
use gluster_format::management::GLUSTERD_SOCKET;
use gluster_repair::{BrickPosition, Resolution, SelfHeal};

use info::Listing;

/// List pending heals and resolve split brain
#[derive(Parser)]
#[command(name = "lockstep glfsheal", args_override_self = true)]
struct CommandLine {
    /// The name of the replicated volume to inspect or heal
    #[arg(value_name = "VOLNAME")]
    volume: String,
    /// The heal operation to perform. Without one, list the entries that need healing, brick by brick
    #[arg(value_parser = Keywords::of(OPERATIONS))]
    operation: Option<String>,
    /// The operands, then optionally `volfile-path FILE` or `glusterd-sock PATH`. A FILE to heal is a path from the
    /// volume's root, or gfid:UUID
    arguments: Vec<OsString>,
    /// Print the list of entries that need healing as XML
    #[arg(long)]
    xml: bool,
    /// Accepted for compatibility with upstream's glfsheal, and ignored
    #[arg(long)]
    nolog: bool,
}

/// The command-line definition of `glfsheal`, for help and the manual page.
pub fn command_line() -> clap::Command {
    CommandLine::command()
}

/// A `glfsheal` operation keyword with the function that parses its operands. The function returns `None` if
/// their number is wrong.
type Row = Keyword<for<'a> fn(&[&'a [u8]]) -> Option<Operation<'a>>>;

const OPERATIONS: &[Row] = &[
    Row::new("info-summary", "Count the entries that need healing", |words| {
        words.is_empty().then_some(Operation::List(Listing::Summary))
    }),
    Row::new("split-brain-info", "List the entries in split brain", |words| {
        words.is_empty().then_some(Operation::List(Listing::SplitBrain))
    }),
    Row::new("bigger-file FILE", "Keep the largest copy", |words| {
        (words.len() == 1).then(|| Operation::Resolve(Resolution::BiggerFile, words[0]))
    }),
    Row::new("latest-mtime FILE", "Keep the copy that was modified last", |words| {
        (words.len() == 1).then(|| Operation::Resolve(Resolution::LatestMtime, words[0]))
    }),
    Row::new("source-brick HOST:PATH [FILE]", "Keep this brick's copy, of one file or of all", |words| {
        matches!(words.len(), 1 | 2).then(|| Operation::SourceBrick(words[0], words.get(1).copied()))
    }),
    Row::new("granular-entry-heal-op", "Fail unless all bricks are up and healed", |words| {
        words.is_empty().then_some(Operation::CheckHealed)
    }),
    Row::new("empty-brick HOST:PATH", "Mark a new brick as needing a full heal", |words| {
        (words.len() == 1).then(|| Operation::MarkEmpty(words[0]))
    }),
];

enum Operation<'a> {
    List(Listing),
    Resolve(Resolution<'static>, &'a [u8]),
    SourceBrick(&'a [u8], Option<&'a [u8]>),
    CheckHealed,
    MarkEmpty(&'a [u8]),
}

/// Where the volfile comes from: a file, or the `glusterd` on a Unix socket.
#[derive(Clone, Copy)]
enum Source<'a> {
    File(&'a [u8]),
    Glusterd(&'a [u8]),
}

struct Arguments<'a> {
    volume: &'a str,
    operation: Operation<'a>,
    source: Source<'a>,
    is_xml: bool,
}

impl<'a> Arguments<'a> {
    fn parse(line: &'a CommandLine) -> Option<Self> {
        let first = line.operation.iter().map(String::as_bytes);
        let words: Vec<&[u8]> = first.chain(line.arguments.iter().map(|word| word.as_bytes())).collect();
        let (words, source) = match &words[..] {
            [words @ .., b"volfile-path", path] => (words, Source::File(path)),
            [words @ .., b"glusterd-sock", path] => (words, Source::Glusterd(path)),
            words => (words, Source::Glusterd(GLUSTERD_SOCKET.as_bytes())),
        };
        let operation = match words {
            [] => Operation::List(Listing::All),
            [name, operands @ ..] => (cli::find(OPERATIONS, str::from_utf8(name).ok()?)?.action)(operands)?,
        };
        let is_valid = !line.xml || matches!(operation, Operation::List(_));
        is_valid.then_some(Self { volume: &line.volume, operation, source, is_xml: line.xml })
    }
}

/// A brick of a replica set, with the names by which commands refer to it.
struct Brick {
    position: BrickPosition,
    /// The brick as `HOST:PATH`.
    name: String,
    /// The name of the brick's `protocol/client` translator.
    child: String,
}

/// A failed `glfsheal` operation: the errno that determines the exit status, and the last line to print.
struct Failure(Errno, String);

impl Failure {
    /// A `glfsheal` failure that prints `message` and exits with status 1.
    const fn plain(message: String) -> Self {
        Self(Errno(1), message)
    }
}

fn print_line(line: impl AsRef<[u8]>) {
    cli::print([line.as_ref(), b"\n"].concat());
}

/// The strerror(3) text of an error, without Rust's `(os error N)` suffix.
fn strerror(errno: Errno) -> String {
    let text = io::Error::from_raw_os_error(errno.0).to_string();
    text.split(" (os error").next().unwrap_or_default().to_owned()
}

pub fn glfsheal(args: Vec<OsString>) -> ExitCode {
    let line = cli::parse(args, u8::MAX);
    let Some(arguments) = Arguments::parse(&line) else {
        print_line(command_line().render_long_help().to_string());
        return ExitCode::from(u8::MAX);
    };
    let (volume, bricks) = match connect(&arguments) {
        Ok(connected) => connected,
        Err(Failure(errno, message)) => {
            print_line(if arguments.is_xml { info::xml_failure(errno, &message) } else { message });
            return ExitCode::from(errno.0.wrapping_neg() as u8);
        }
    };
    match run(&arguments, &volume, &bricks) {
        Ok(()) => ExitCode::SUCCESS,
        Err(Failure(errno, message)) => {
            print_line(message);
            ExitCode::from(errno.0 as u8)
        }
    }
}

fn run(arguments: &Arguments<'_>, volume: &Volume, bricks: &[Brick]) -> Result<(), Failure> {
    let find = |name: &[u8]| {
        let unknown =
            format!("\"{}\"- No such brick available in the volume.", String::from_utf8_lossy(name));
        bricks.iter().find(|brick| brick.name.as_bytes() == name).ok_or(Failure::plain(unknown))
    };
    match arguments.operation {
        Operation::List(listing) if arguments.is_xml => info::print_xml(volume, bricks, listing),
        Operation::List(listing) => info::print(volume, bricks, listing),
        Operation::Resolve(by, file) => resolve::file(volume, file, by)?,
        Operation::SourceBrick(brick, Some(file)) => {
            resolve::file(volume, file, Resolution::SourceBrick(&find(brick)?.child))?;
        }
        Operation::SourceBrick(brick, None) => resolve::all(volume, find(brick)?)?,
        Operation::CheckHealed => info::check_healed(volume, bricks)?,
        Operation::MarkEmpty(brick) => {
            block_on(SelfHeal::of(volume).mark_brick_empty(find(brick)?.position))
                .map_err(|errno| Failure(errno, strerror(errno)))?;
        }
    }
    Ok(())
}

fn volfile(source: Source<'_>, name: &str) -> Result<String, Failure> {
    let path = |bytes| std::path::Path::new(std::ffi::OsStr::from_bytes(bytes));
    let socket = match source {
        Source::Glusterd(socket) => path(socket),
        Source::File(file) => {
            let failed = |why| Failure(Errno::NOENT, format!("{}: {why}", path(file).display()));
            return load(path(file)).map_err(failed);
        }
    };
    let unreachable = |_| Failure(Errno::NOTCONN, format!("{name}: Not able to fetch volfile from glusterd"));
    let mut stream = UnixStream::connect(socket).map_err(|why| match why.kind() {
        io::ErrorKind::PermissionDenied => Failure(Errno::PERM, format!("{name}: permission denied: only root may read the bricks; `gluster volume heal {name} statistics heal-count` needs the view role only")),
        _ => unreachable(why),
    })?;
    stream.set_read_timeout(Some(IO_TIMEOUT)).map_err(unreachable)?;
    let mut fetch = |key: &str| fetch_volfile(&mut stream, "glusterd", key).map(|reply| reply.text);
    // Prefer the self-heal daemon's volfile: it has nothing above the replica sets, so it works for sharded
    // volumes too.
    fetch(&format!("shd/{name}")).or_else(|_| fetch(name)).map_err(|why| match why.kind() {
        io::ErrorKind::NotFound => Failure(Errno::NOENT, format!("Volume {name} does not exist")),
        _ => unreachable(why),
    })
}

fn connect(arguments: &Arguments<'_>) -> Result<(Arc<Volume>, Vec<Brick>), Failure> {
    let name = arguments.volume;
    let text = volfile(arguments.source, name)?;
    let unusable =
        |why: &dyn Error| Failure(Errno::INVAL, format!("{name}: Not able to mount the volume, {why}"));
    let volfile = Volfile::read(&text, &Overrides::default()).map_err(|why| unusable(&why))?;
    let graph = volfile.graph();
    let connections = BrickConnections::new(name).map_err(|why| unusable(&why))?;
    let (volume, _) = volfile.build(&connections).map_err(|why| unusable(&why))?;
    if block_on(SelfHeal::of(&volume).bricks_of(None)).is_empty() {
        let message = format!("Volume {name} is not started (Or) All the bricks are not running.");
        return Err(Failure(Errno::NOTCONN, message));
    }
    let mut bricks = Vec::new();
    for (subvolume, set) in graph.subvolumes.iter().enumerate().filter(|(_, set)| set.bricks.len() > 1) {
        for (replica, client) in set.bricks.iter().map(|brick| &graph.bricks[*brick]).enumerate() {
            let name =
                ["remote-host", "remote-subvolume"].map(|key| client.get(key).unwrap_or("-")).join(":");
            bricks.push(Brick {
                position: BrickPosition { subvolume, replica },
                name,
                child: client.name.clone(),
            });
        }
    }
    let is_general = matches!(arguments.operation, Operation::List(Listing::All | Listing::Summary));
    let is_for_replicas = !is_general && !matches!(arguments.operation, Operation::MarkEmpty(_));
    if bricks.is_empty() || is_for_replicas && graph.is_dispersed() {
        let kind = if is_general { "replicate/disperse" } else { "replicate" };
        let message = format!(
            "This command is supported for only volumes of {kind} type. Volume {name} is not of type {kind}"
        );
        return Err(Failure(Errno::INVAL, message));
    }
    Ok((volume, bricks))
}
