//! `glfsheal`: the part of `gluster volume heal` that talks to bricks. Arguments, output and exit status are those of upstream's program.

mod info;
mod resolve;

use std::ffi::OsString;
use std::io::{self, Write};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::net::UnixStream;
use std::process::ExitCode;
use std::sync::Arc;

use futures_executor::block_on;
use gluster_client::{BrickPlace, Errno, Graph, Resolution, Volume};
use gluster_format::management::GLUSTERD_SOCKET;

use crate::links::Links;
use crate::management::{PATIENCE, fetch_volfile};
use crate::start::build;
use info::Listing;

/// Its command line.
pub const USAGE: &str = "\
Usage: glfsheal VOLNAME [OPERATION] [--xml] [volfile-path FILE | glusterd-sock PATH]

Lists what needs healing in a replicated volume, or resolves split brains. `gluster volume heal` runs it.

Operations:
  (none)                          list the entries that need healing, brick by brick
  info-summary                    count them
  split-brain-info                list those in split brain
  bigger-file FILE                keep the largest copy
  latest-mtime FILE               keep the copy that was modified last
  source-brick HOST:PATH [FILE]   keep this brick's copy, of one file or of all in split brain
  granular-entry-heal-op          fail unless all bricks are up and nothing needs healing
  empty-brick HOST:PATH           record that this new brick has to be given everything

FILE is a path from the root of the volume, or gfid:UUID.
";

enum Operation<'a> {
    List(Listing),
    Resolve(Resolution<'static>, &'a [u8]),
    SourceBrick(&'a [u8], Option<&'a [u8]>),
    CheckHealed,
    MarkEmpty(&'a [u8]),
}

/// Where the volume's description comes from.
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
    fn parse(args: &'a [OsString]) -> Option<Self> {
        let is_xml = args.iter().any(|word| word == "--xml");
        let words = args.iter().map(|word| word.as_bytes());
        let words: Vec<&[u8]> = words.filter(|word| !matches!(*word, b"--xml" | b"--nolog")).collect();
        let (volume, words) = words.split_first().filter(|(volume, _)| !volume.starts_with(b"-"))?;
        let (words, source) = match words {
            [words @ .., b"volfile-path", path] => (words, Source::File(path)),
            [words @ .., b"glusterd-sock", path] => (words, Source::Glusterd(path)),
            words => (words, Source::Glusterd(GLUSTERD_SOCKET.as_bytes())),
        };
        let operation = match *words {
            [] => Operation::List(Listing::All),
            [b"info-summary"] => Operation::List(Listing::Summary),
            [b"split-brain-info"] => Operation::List(Listing::SplitBrain),
            _ if is_xml => return None,
            [b"bigger-file", file] => Operation::Resolve(Resolution::BiggerFile, file),
            [b"latest-mtime", file] => Operation::Resolve(Resolution::LatestMtime, file),
            [b"source-brick", brick] => Operation::SourceBrick(brick, None),
            [b"source-brick", brick, file] => Operation::SourceBrick(brick, Some(file)),
            [b"granular-entry-heal-op"] => Operation::CheckHealed,
            [b"empty-brick", brick] => Operation::MarkEmpty(brick),
            _ => return None,
        };
        Some(Self { volume: std::str::from_utf8(volume).ok()?, operation, source, is_xml })
    }
}

struct Brick {
    place: BrickPlace,
    /// `HOST:PATH`
    name: String,
    /// The name of its `protocol/client`.
    child: String,
}

/// Why an operation has failed: the exit status, and the last line of the output.
struct Failure(Errno, String);

impl Failure {
    /// With the exit status 1.
    const fn plain(message: String) -> Self {
        Self(Errno(1), message)
    }
}

/// Prints a line. A reader that has gone away must not interrupt a heal.
fn say(line: impl AsRef<[u8]>) {
    let _ = io::stdout().write_all(&[line.as_ref(), b"\n"].concat());
}

/// strerror(3)
fn strerror(errno: Errno) -> String {
    let text = io::Error::from_raw_os_error(errno.0).to_string();
    text.split(" (os error").next().unwrap_or_default().to_owned()
}

/// The personality `glfsheal`.
pub fn glfsheal(args: Vec<OsString>) -> ExitCode {
    let Some(arguments) = Arguments::parse(&args) else {
        say(USAGE.trim_end());
        return if args == ["--help"] { ExitCode::SUCCESS } else { ExitCode::from(u8::MAX) };
    };
    let (volume, bricks) = match connect(&arguments) {
        Ok(connected) => connected,
        Err(Failure(errno, message)) => {
            say(if arguments.is_xml { info::xml_failure(errno, &message) } else { message });
            return ExitCode::from(errno.0.wrapping_neg() as u8);
        }
    };
    match run(&arguments, &volume, &bricks) {
        Ok(()) => ExitCode::SUCCESS,
        Err(Failure(errno, message)) => {
            say(message);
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
            block_on(volume.mark_empty(find(brick)?.place))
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
            return std::fs::read_to_string(path(file)).map_err(failed);
        }
    };
    let unreachable = |_| Failure(Errno::NOTCONN, format!("{name}: Not able to fetch volfile from glusterd"));
    let mut stream = UnixStream::connect(socket).map_err(|why| match why.kind() {
        io::ErrorKind::PermissionDenied => Failure(Errno::PERM, format!("{name}: permission denied: only root may read the bricks; `gluster volume heal {name} statistics heal-count` needs the view role only")),
        _ => unreachable(why),
    })?;
    stream.set_read_timeout(Some(PATIENCE)).map_err(unreachable)?;
    let mut fetch = |key: &str| fetch_volfile(&mut stream, "glusterd", key);
    // The daemon's volfile has nothing above the replica sets, so it serves for sharded volumes too.
    fetch(&format!("shd/{name}")).or_else(|_| fetch(name)).map_err(|why| match why.kind() {
        io::ErrorKind::NotFound => Failure(Errno::NOENT, format!("Volume {name} does not exist")),
        _ => unreachable(why),
    })
}

fn connect(arguments: &Arguments<'_>) -> Result<(Arc<Volume>, Vec<Brick>), Failure> {
    let name = arguments.volume;
    let text = volfile(arguments.source, name)?;
    let unusable =
        |why: String| Failure(Errno::INVAL, format!("{name}: Not able to mount the volume, {why}"));
    let graph = Graph::read(&text).map_err(|why| unusable(why.to_string()))?;
    let links = Links::new(name).map_err(|why| unusable(why.to_string()))?;
    let (volume, _) = build(&text, &links).map_err(unusable)?;
    if block_on(volume.bricks_of(None)).is_empty() {
        let message = format!("Volume {name} is not started (Or) All the bricks are not running.");
        return Err(Failure(Errno::NOTCONN, message));
    }
    let mut bricks = Vec::new();
    for (subvolume, set) in graph.subvolumes.iter().enumerate().filter(|(_, set)| set.bricks.len() > 1) {
        for (member, client) in set.bricks.iter().map(|brick| &graph.bricks[*brick]).enumerate() {
            let name =
                ["remote-host", "remote-subvolume"].map(|key| client.get(key).unwrap_or("-")).join(":");
            bricks.push(Brick { place: BrickPlace { subvolume, member }, name, child: client.name.clone() });
        }
    }
    if bricks.is_empty() {
        let is_general = matches!(arguments.operation, Operation::List(Listing::All | Listing::Summary));
        let kind = if is_general { "replicate/disperse" } else { "replicate" };
        let message = format!(
            "This command is supported for only volumes of {kind} type. Volume {name} is not of type {kind}"
        );
        return Err(Failure(Errno::INVAL, message));
    }
    Ok((volume, bricks))
}
