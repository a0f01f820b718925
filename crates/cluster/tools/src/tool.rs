//! What Pacemaker's command-line tools have in common: options, output formats and exit statuses.

pub mod attribute_set;
pub mod exit;
mod failure;
mod output;

use std::ffi::OsString;
use std::io::{Read, Write};
use std::path::Path;
use std::process::ExitCode;
use std::sync::LazyLock;
use std::time::Duration;

use clap::{Arg, ArgAction, Command, Parser};
use cluster_api::membership::{self, NodeStatus};
use cluster_cib::Element;

use crate::daemon::{RequestError, connect};
use crate::manager;
pub use failure::Failure;
pub use output::{Output, OutputOptions, api_result};

/// Scripts compare this version, so it is that of the Pacemaker whose tools these follow.
pub const PACEMAKER_VERSION: &str = "2.1.5";

/// Pacemaker's options for parts of the help. Each prints all of it here.
const HELP_GROUPS: [&str; 18] = [
    "help-additional",
    "help-advanced",
    "help-artifact",
    "help-command",
    "help-commands",
    "help-data",
    "help-definition",
    "help-deprecated",
    "help-display",
    "help-fence",
    "help-locations",
    "help-operations",
    "help-output",
    "help-queries",
    "help-required",
    "help-selections",
    "help-source",
    "help-synthetic",
];

/// The definition of a tool, with the options that all of them have.
pub fn command<P: Parser>() -> Command {
    static VERSION: LazyLock<String> = LazyLock::new(|| {
        format!("{PACEMAKER_VERSION}\nImplemented by Lockstep {}", env!("CARGO_PKG_VERSION"))
    });
    let help = Arg::new("help-all").short('?').long("help-all").aliases(HELP_GROUPS).action(ArgAction::Help);
    P::command()
        .args_override_self(true)
        .display_name("Pacemaker")
        .version(VERSION.as_str())
        .disable_version_flag(true)
        .arg(
            Arg::new("version")
                .short('$')
                .long("version")
                .action(ArgAction::Version)
                .help("Print the version"),
        )
        .arg(help.help("Same as --help"))
}

pub fn parse<P: Parser>(args: &[OsString]) -> P {
    crate::refused_options::parse(args).0
}

/// Runs a tool's action, and prints its result in the chosen format.
pub fn run(
    program: &str,
    args: &[OsString],
    options: &OutputOptions,
    action: impl FnOnce(&mut Output) -> Result<(), Failure>,
) -> ExitCode {
    if let Err(failure) = options.check_file() {
        eprintln!("{program}: {}", failure.message);
        return failure.status.into();
    }
    let mut output = Output::new(options);
    let result = action(&mut output);
    output.finish(program, args, result)
}

pub fn membership() -> Result<membership::Status, RequestError> {
    match connect(&cluster_conf::socket())?.call(&membership::Request::Status)? {
        membership::Reply::Status(status) => Ok(status),
        _ => Err(RequestError::UnexpectedReply),
    }
}

/// The configured node with this name, or else the local one.
pub fn cluster_node(membership: &membership::Status, name: Option<&str>) -> Result<NodeStatus, Failure> {
    let is_wanted = |node: &&NodeStatus| {
        name.map_or(node.id == membership.node, |name| node.name.eq_ignore_ascii_case(name))
    };
    membership.nodes.iter().find(is_wanted).cloned().ok_or_else(|| Failure::no_node(name.unwrap_or_default()))
}

/// `name`, or else the local node's name. With a CIB file, that is the host name.
pub fn node_name(name: Option<&str>) -> Result<String, Failure> {
    match name {
        Some(name) => Ok(name.to_owned()),
        None if manager::file().is_some() => {
            Ok(rustix::system::uname().nodename().to_string_lossy().into_owned())
        }
        None => Ok(cluster_node(&membership()?, None)?.name),
    }
}

/// A value parser for Pacemaker's durations, whose default unit is the second.
pub fn duration(text: &str) -> Result<Duration, String> {
    cluster_cib::duration(text)
        .ok_or_else(|| "expected a duration such as 30, 500ms, 2min or PT1H".to_owned())
}

/// Reads XML from the first of these sources that is given. A syntax error has the exit status `status`.
pub fn read_xml(
    file: Option<&Path>,
    text: Option<&str>,
    is_piped: bool,
    status: u8,
) -> Result<Option<Element>, Failure> {
    let mut piped: Vec<u8> = Vec::new();
    let (source, bytes): (String, std::io::Result<Vec<u8>>) = match (file, text) {
        (Some(file), _) => (file.display().to_string(), std::fs::read(file)),
        (None, Some(text)) => ("input string".to_owned(), Ok(text.into())),
        (None, None) if is_piped => {
            ("STDIN".to_owned(), std::io::stdin().read_to_end(&mut piped).map(|_| piped))
        }
        (None, None) => return Ok(None),
    };
    let failure = |why: &dyn std::fmt::Display| {
        Failure::new(status, format!("Couldn't parse input from {source}: {why}"))
    };
    Element::from_bytes(&bytes.map_err(|why| failure(&why))?).map(Some).map_err(|why| failure(&why))
}

/// Prints a warning to standard error.
pub fn warn(warning: &str) {
    eprintln!("WARNING: {warning}");
}

/// Ends the process with Pacemaker's status for a timeout, unless it has ended by then.
pub fn give_up_after(program: &'static str, timeout: Duration) {
    std::thread::spawn(move || {
        std::thread::sleep(timeout);
        eprintln!("{program}: no answer from the cluster after {} ms", timeout.as_millis());
        std::process::exit(exit::TIMEOUT.into());
    });
}

/// Writes a configuration, which holds the fence devices' passwords, so only its owner can read a new file. An earlier
/// one is replaced only once its successor is whole.
pub fn write_private(path: &Path, text: &str) -> std::io::Result<()> {
    let former = path.metadata().ok();
    // A device such as /dev/stdout cannot be replaced, and pcs reads the result from an empty file that it keeps open.
    if path.starts_with("/dev") && !path.starts_with("/dev/shm")
        || former.as_ref().is_some_and(|it| !it.is_file() || it.len() == 0)
    {
        return std::fs::write(path, text);
    }
    let target = path.canonicalize().or_else(|_| std::path::absolute(path))?;
    let mut file = tempfile::NamedTempFile::new_in(target.parent().unwrap_or(&target))?;
    file.as_file_mut().write_all(text.as_bytes())?;
    if let Some(former) = former {
        file.as_file().set_permissions(former.permissions())?;
    }
    file.as_file().sync_all()?;
    file.persist(target).map(drop).map_err(|why| why.error)
}

pub fn save(path: &Path, cib: &Element) -> Result<(), Failure> {
    write_private(path, &cib.to_string())
        .map_err(|why| Failure::new(exit::CANNOT_CREATE, format!("{}: {why}", path.display())))
}
