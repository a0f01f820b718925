//! The `lockstep` multi-call binary. The name it was invoked by, or else its first argument, selects one of
//! the commands in [`personality::PERSONALITIES`].

#![forbid(unsafe_code)]

mod agents;
mod cluster;
mod completion;
mod gluster;
mod manual;
mod personality;
mod units;

use std::ffi::OsString;
use std::io::Write;
use std::path::Path;
use std::process::ExitCode;

use clap::{CommandFactory, Parser};

use personality::{GROUPS, PERSONALITIES, Personality};

/// Clustered storage in user space, compatible with DRBD, GFS2, Pacemaker and GlusterFS
#[derive(Parser)]
#[command(name = "lockstep", version, arg_required_else_help = true)]
#[command(override_usage = "lockstep <COMMAND> [ARGUMENTS]...\n       lockstep <OPTION>")]
#[command(help_template = help_template(), after_help = AFTER_HELP)]
#[group(multiple = false)]
struct Options {
    /// List the links to install, each with its directory
    #[arg(long)]
    names: bool,
    /// List the manual pages, or print one for man(1)
    #[arg(long, value_name = "PAGE")]
    manual: Option<Option<String>>,
    /// List the manual pages, or print one as Markdown
    #[arg(long, value_name = "PAGE")]
    markdown: Option<Option<String>>,
    /// List the systemd units, or print one
    #[arg(long, value_name = "UNIT")]
    units: Option<Option<String>>,
    /// List the shell completion files, or print one
    #[arg(long, value_name = "FILE")]
    completions: Option<Option<String>>,
    /// Complete the last word of a command line, for shells
    #[arg(long, value_name = "LINE")]
    complete: Option<String>,
}

const AFTER_HELP: &str = "\
`lockstep COMMAND --help` describes a command. Commands named after an original tool also run through a link of \
that name: `drbdadm up r0` is `lockstep drbdadm up r0`.";

/// Exit status of an invalid command line.
const EXIT_USAGE: u8 = 2;

/// The exit status that a shell reports for SIGPIPE. Rust's runtime ignores the signal, which the daemons
/// rely on.
const EXIT_BROKEN_PIPE: i32 = 128 + 13;

/// Turns the panic of a failed `print!` or `eprint!` into an exit: silent for a closed pipe (`… | head`), and with an
/// error message otherwise, such as for a full disk.
fn exit_if_output_fails() {
    let report = std::panic::take_hook();
    std::panic::set_hook(Box::new(move |panic| {
        let failure = panic.payload_as_str().and_then(|message| message.strip_prefix("failed printing to "));
        match failure.and_then(|failure| failure.split_once(": ")).map(|(_stream, error)| error) {
            Some(error) if error.starts_with("Broken pipe") => std::process::exit(EXIT_BROKEN_PIPE),
            Some(error) => cli::exit_for_lost_output(error),
            None => report(panic),
        }
    }));
}

fn main() -> ExitCode {
    logging::end_process_on_panic();
    exit_if_output_fails();
    let mut args = std::env::args_os();
    let called_as = args.next().unwrap_or_default();
    let mut args: Vec<OsString> = args.collect();
    let called_as = Path::new(&called_as);
    if let Some(args) = agents::called_as(called_as, &args) {
        return agents::ocf(args);
    }
    if let Some(personality) = by_file_name(called_as) {
        return (personality.entry)(args);
    }
    if args.first().is_some_and(|word| word == "help") {
        args.remove(0);
        args.push("--help".into());
    }
    match args.first().map(|word| word.to_string_lossy().into_owned()) {
        Some(word) if !word.starts_with('-') => match personality::find(&word) {
            Some(personality) => (personality.entry)(args.split_off(1)),
            None => unknown(&word),
        },
        _ => run(cli::parse(args, EXIT_USAGE)),
    }
}

/// The options of `lockstep` itself, built so that they can be inspected.
fn command_line() -> clap::Command {
    let mut command = Options::command();
    command.build();
    command
}

fn run(options: Options) -> ExitCode {
    match options {
        Options { manual: Some(page), .. } => {
            list_or_print("--manual", page, manual::files(), |file| Some(manual::page(file)?.roff()))
        }
        Options { markdown: Some(page), .. } => {
            list_or_print("--markdown", page, manual::files(), |file| Some(manual::page(file)?.markdown()))
        }
        Options { completions: Some(file), .. } => {
            list_or_print("--completions", file, completion::files(), completion::script)
        }
        Options { units: Some(name), .. } => unit(name),
        Options { complete: Some(line), .. } => print(&completion::complete(&line)),
        Options { .. } => print(&names()),
    }
}

/// Returns the command whose symlink this program was invoked through.
fn by_file_name(called_as: &Path) -> Option<&'static Personality> {
    let name = called_as.file_name()?.to_str()?;
    // gfs2-utils installs these as links to programs that `lockstep links` diverts.
    let name = match name {
        "gfs2_mkfs" => "mkfs.gfs2",
        "gfs2_fsck" => "fsck.gfs2",
        name => name,
    };
    personality::find(name).filter(|p| p.runs_through_link())
}

fn unknown(word: &str) -> ExitCode {
    eprintln!("lockstep: unknown command `{word}`");
    if let Some(nearest) = conf::nearest(word, PERSONALITIES.iter().map(|p| p.name)) {
        eprintln!("hint: `lockstep {nearest}` exists");
    }
    eprintln!("hint: `lockstep --help` lists the commands");
    ExitCode::from(EXIT_USAGE)
}

/// Builds the template of `--help` by hand, because clap cannot group subcommands under headings.
fn help_template() -> String {
    let width = PERSONALITIES.iter().map(|p| p.name.len()).max().unwrap_or_default();
    let mut text = String::from("{about}\n\nUsage: {usage}\n");
    for (group, heading) in GROUPS {
        text += &format!("\n{heading}:\n");
        text.extend(group.members().map(|p| format!("  {:width$}  {}\n", p.name, p.about())));
    }
    text + "\nOptions:\n{options}{after-help}"
}

/// Returns one line per symlink to install: its name, and its directory below the prefix.
fn names() -> String {
    let agents = agents::AGENTS.iter().map(|(name, _)| (*name, agents::DIRECTORY));
    let linked = PERSONALITIES.iter().filter_map(|p| Some((p.name, p.link?))).chain(agents);
    linked.map(|(name, directory)| format!("{name} {directory}\n")).collect()
}

/// Implements options such as `--units`, which expose files embedded in the binary: prints the text of `file`
/// or, if it is `None`, the names of all `files`.
fn list_or_print(
    option: &str,
    file: Option<String>,
    files: impl Iterator<Item = String>,
    text: impl Fn(&str) -> Option<String>,
) -> ExitCode {
    let Some(file) = file else { return print(&files.map(|file| file + "\n").collect::<String>()) };
    let Some(text) = text(&file) else {
        eprintln!("lockstep: there is no `{file}`\nhint: `lockstep {option}` lists the choices");
        return ExitCode::from(EXIT_USAGE);
    };
    print(&text)
}

/// Lists the systemd units' file names, or prints one, with the path of this program in it.
fn unit(file_name: Option<String>) -> ExitCode {
    let program = match std::env::current_exe() {
        Ok(program) => program,
        Err(error) => {
            eprintln!("lockstep: cannot find the path of this executable (is /proc mounted?): {error}");
            return ExitCode::FAILURE;
        }
    };
    let names = units::UNITS.iter().map(|(name, _)| (*name).to_owned());
    list_or_print("--units", file_name, names, |name| units::text(name, &program))
}

/// Writes to stdout. A failed write gives exit status 1 without a message.
fn print(text: &str) -> ExitCode {
    match std::io::stdout().write_all(text.as_bytes()) {
        Ok(()) => ExitCode::SUCCESS,
        Err(_) => ExitCode::FAILURE,
    }
}
