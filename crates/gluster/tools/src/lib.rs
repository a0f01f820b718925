//! The `gluster` CLI, with the syntax, output and exit statuses of GlusterFS 10.3.
//!
//! A command is matched against the usage table in `syntax`, sent to the local `glusterd` over its control
//! socket, and printed by [`text`] or [`xml`]. Output that imitates upstream must not change, because scripts
//! parse it.

#![forbid(unsafe_code)]

mod bricks;
mod command_line;
mod dispersal;
mod geo;
mod handover;
mod names;
mod option_help;
mod peer;
mod session;
mod snapshot;
mod syntax;
mod tasks;
pub mod text;
mod volume;
pub mod xml;

use std::ffi::OsString;
use std::io::{BufRead, IsTerminal, Write};
use std::process::ExitCode;

use command_line::Options;
pub use command_line::command_line;
use gluster_api::{Request, path_text};
pub use option_help::option_help;
use session::{Cli, Failure, usage_error};
use syntax::{BITROT, GLOBAL, PEER, QUOTA, SNAPSHOT, VOLUME};

/// Runs before `gluster adopt` takes over a pool, and describes what prevents that on this host, if anything.
pub type AdoptionCheck = fn() -> Option<String>;

/// The entry point of `gluster`. `args` excludes the program name.
pub fn gluster(args: Vec<OsString>, adoption_check: AdoptionCheck) -> ExitCode {
    let words: Vec<String> = args.iter().map(|word| path_text::encode(word.as_encoded_bytes())).collect();
    if let Err(failure) = check_encoding(&words) {
        return print_result(Err(failure)).into();
    }
    let (options, words) = match Options::read(&words) {
        Ok(Some(read)) => read,
        Ok(None) => return ExitCode::SUCCESS,
        Err(failure) => return print_result(Err(failure)).into(),
    };
    let gluster = Cli::new(options, adoption_check);
    if words.is_empty() { run_interactive(gluster) } else { run(&gluster, &words) }.into()
}

/// Refuses an argument that is not UTF-8, unless it is a directory of `volume quota`. Anything else would be
/// stored under another name.
fn check_encoding(words: &[String]) -> Result<(), Failure> {
    let operands: Vec<&str> =
        words.iter().map(String::as_str).filter(|word| !word.starts_with("--")).collect();
    let is_quota = syntax::find(&operands).is_ok_and(|(pattern, _)| pattern.starts_with("volume quota"));
    let is_accepted = |word: &&String| path_text::is_utf8(word) || (is_quota && word.starts_with('/'));
    match words.iter().find(|word| !is_accepted(word)) {
        Some(word) => Err(Failure::Refused(format!(
            "The argument {} is not valid UTF-8. Only the directories of 'volume quota' may have another encoding",
            path_text::display(word)
        ))),
        None => Ok(()),
    }
}

/// Runs one command, prints its result and returns the exit status.
fn run(gluster: &Cli, words: &[String]) -> u8 {
    let words: Vec<&str> = words.iter().map(String::as_str).collect();
    print_result(syntax::find(&words).and_then(|(pattern, count)| {
        let words: Vec<&str> =
            syntax::verbs(pattern).take(count).chain(words[count..].iter().copied()).collect();
        command(gluster, &words).map_err(|failure| match failure {
            Failure::Usage(reason) => {
                let gap = if reason.is_empty() { "" } else { "\n" };
                Failure::Refused(format!("{reason}{gap}\nUsage:\n{pattern}\n"))
            }
            other => other,
        })
    }))
}

/// Prints a command's result and returns the exit status.
fn print_result(outcome: Result<String, Failure>) -> u8 {
    let (output, status) = match outcome {
        Ok(output) => (output, 0),
        Err(Failure::Cancelled) => return 0,
        Err(Failure::Stdout(output)) => (output, 1),
        Err(Failure::Exit(output, status)) => (output, status),
        Err(Failure::Refused(text) | Failure::Usage(text)) => {
            eprintln!("{text}");
            return 1;
        }
    };
    cli::print(output);
    status
}

fn command(gluster: &Cli, words: &[&str]) -> Result<String, Failure> {
    match words {
        ["help"] => Ok(syntax::OVERVIEW.to_owned()),
        ["help", ..] => Ok([
            ("peer", PEER),
            ("volume", VOLUME),
            ("bitrot", BITROT),
            ("quota", QUOTA),
            ("snapshot", SNAPSHOT),
            ("global", GLOBAL),
        ]
        .map(|(about, patterns)| syntax::help(about, patterns))
        .concat()),
        ["peer", ..] => peer::command(gluster, words),
        ["pool", "list"] => peer::pool_list(gluster),
        ["volume", "geo-replication", rest @ ..] => geo::command(gluster, rest),
        ["volume", verb, rest @ ..] => volume::command(gluster, verb, rest),
        ["snapshot", verb, rest @ ..] => snapshot::command(gluster, verb, rest),
        ["global", "help", ..] => Ok(syntax::help("global", GLOBAL)),
        ["adopt" | "hand-back", ..] => handover::command(gluster, words),
        ["get-state", rest @ ..] => get_state(gluster, rest),
        ["system::", rest @ ..] if matches!(rest, ["execute" | "copy", ..]) => {
            geo::key_command(gluster, rest)
        }
        ["system::", "getwd"] => Ok(request_text(gluster, &Request::WorkingDirectory)? + "\n"),
        ["system::", "workers"] => request_text(gluster, &Request::Workers),
        ["system::", "getspec", name] => {
            request_text(gluster, &Request::Volfile { volume: (*name).to_owned() })
        }
        ["system::", "uuid", "get"] => peer::own_id(gluster),
        ["system::", "uuid", "reset"] => peer::reset_own_id(gluster),
        _ => Err(usage_error()),
    }
}

/// Sends a request whose response is plain text.
fn request_text(gluster: &Cli, request: &Request) -> Result<String, Failure> {
    match gluster.execute(request)? {
        Ok(text) => Ok(text.unwrap_or_default()),
        // Upstream prints nothing in this case either.
        Err(_) => Err(Failure::Exit(String::new(), 1)),
    }
}

/// `get-state`: has `glusterd` write its state to a file.
fn get_state(gluster: &Cli, words: &[&str]) -> Result<String, Failure> {
    let names_daemon = words.first() == Some(&"glusterd");
    let words = words.strip_prefix(&["glusterd"]).unwrap_or(words);
    let (words, kind) = match words.split_last() {
        Some((&kind @ ("detail" | "volumeoptions"), rest)) if rest.len() % 2 == 0 => (rest, Some(kind)),
        _ => (words, None),
    };
    let mut directory = None;
    let mut file = None;
    for pair in words.chunks(2) {
        match pair {
            ["odir", path] => directory = Some((*path).to_owned()),
            ["file", name] => file = Some((*name).to_owned()),
            ["odir" | "file"] => return Err(usage_error()),
            [_, _] if names_daemon => {
                return Err(Failure::Usage("Problem parsing arguments. Check usage.".into()));
            }
            _ => return Err(Failure::Usage("glusterd is the only supported daemon.".into())),
        }
    }
    let request = match kind {
        Some("volumeoptions") => Request::GetVolumeOptions { directory, file },
        _ => Request::GetState { directory, file, has_detail: kind.is_some() },
    };
    match gluster.execute(&request)? {
        Ok(path) => Ok(format!("glusterd state dumped to {}\n", path.unwrap_or_default())),
        Err(refusal) => Err(Failure::Refused(format!("Failed to get daemon state: {refusal}"))),
    }
}

/// Reads commands from standard input. If that is not a terminal, skips confirmations and stops at the first
/// failure.
fn run_interactive(mut gluster: Cli) -> u8 {
    let input = std::io::stdin();
    let is_terminal = input.is_terminal();
    gluster.options.is_script |= !is_terminal;
    eprintln!("Welcome to gluster prompt, type 'help' to see the available commands.");
    loop {
        if is_terminal {
            print!("gluster> ");
            let _ = std::io::stdout().flush();
        }
        let mut line = String::new();
        match input.lock().read_line(&mut line) {
            Ok(0) | Err(_) => return 0,
            Ok(_) => {}
        }
        let words: Vec<String> = line.split_whitespace().map(str::to_owned).collect();
        let status = match words.first().map(String::as_str) {
            Some("quit" | "exit") => return 0,
            Some(_) => run(&gluster, &words),
            None => 0,
        };
        if status != 0 && !is_terminal {
            return status;
        }
    }
}

/// Whether `LOCKSTEP_ERA=2013` selects the output of GlusterFS from 2013, which the tutorial shows.
fn is_era_2013() -> bool {
    std::env::var_os("LOCKSTEP_ERA").is_some_and(|era| era == "2013")
}
