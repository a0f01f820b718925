//! The `gluster` CLI, with the syntax, output and exit statuses of GlusterFS 10.3.
//!
//! A command is matched against the usage table in `syntax`, sent to the local `glusterd` over its control
//! socket, and printed by [`text`] or [`xml`]. Output that imitates upstream must not change, because scripts
//! parse it.

mod bricks;
mod command_line;
mod conversation;
mod handover;
mod names;
mod option_help;
mod patterns;
mod peer;
mod tasks;
pub mod text;
mod volume;
pub mod xml;

use std::ffi::OsString;
use std::io::{BufRead, IsTerminal, Write};
use std::process::ExitCode;

use command_line::Options;
pub use command_line::command_line;
use conversation::{Failure, Gluster, misused};
use gluster_engine::admin::Request;
pub use option_help::option_help;
use patterns::{GLOBAL, PEER, VOLUME};

/// The entry point of `gluster`. `args` excludes the program name.
pub fn gluster(args: Vec<OsString>) -> ExitCode {
    let words: Vec<String> = args.iter().map(|word| word.to_string_lossy().into_owned()).collect();
    let (options, words) = match Options::read(&words) {
        Ok(Some(read)) => read,
        Ok(None) => return ExitCode::SUCCESS,
        Err(failure) => return tell(Err(failure)).into(),
    };
    let gluster = Gluster::new(options);
    if words.is_empty() { converse(gluster) } else { carry_out(&gluster, &words) }.into()
}

/// Runs one command, prints its result and returns the exit status.
fn carry_out(gluster: &Gluster, words: &[String]) -> u8 {
    let words: Vec<&str> = words.iter().map(String::as_str).collect();
    tell(patterns::find(&words).and_then(|(pattern, count)| {
        let words: Vec<&str> =
            patterns::verbs(pattern).take(count).chain(words[count..].iter().copied()).collect();
        command(gluster, &words).map_err(|failure| match failure {
            Failure::Misused(why) => {
                let gap = if why.is_empty() { "" } else { "\n" };
                Failure::Refused(format!("{why}{gap}\nUsage:\n{pattern}\n"))
            }
            other => other,
        })
    }))
}

/// Prints a command's result and returns the exit status.
fn tell(outcome: Result<String, Failure>) -> u8 {
    let (said, status) = match outcome {
        Ok(said) => (said, 0),
        Err(Failure::Cancelled) => return 0,
        Err(Failure::Said(said)) => (said, 1),
        Err(Failure::Ended(said, status)) => (said, status),
        Err(Failure::Refused(text) | Failure::Misused(text)) => {
            eprintln!("{text}");
            return 1;
        }
    };
    // A closed pipe is not an error of the command.
    let _ = std::io::stdout().write_all(said.as_bytes());
    status
}

fn command(gluster: &Gluster, words: &[&str]) -> Result<String, Failure> {
    match words {
        ["help"] => Ok(patterns::OVERVIEW.to_owned()),
        ["help", ..] => Ok([("peer", PEER), ("volume", VOLUME), ("global", GLOBAL)]
            .map(|(about, patterns)| patterns::help(about, patterns))
            .concat()),
        ["peer", ..] => peer::command(gluster, words),
        ["pool", "list"] => peer::pool_list(gluster),
        ["volume", verb, rest @ ..] => volume::command(gluster, verb, rest),
        ["global", "help", ..] => Ok(patterns::help("global", GLOBAL)),
        ["adopt" | "hand-back", ..] => handover::command(gluster, words),
        ["get-state", rest @ ..] => get_state(gluster, rest),
        ["system::", "getwd"] => Ok(told(gluster, &Request::WorkingDirectory)? + "\n"),
        ["system::", "getspec", name] => told(gluster, &Request::Volfile { volume: (*name).to_owned() }),
        ["system::", "uuid", "get"] => peer::own_id(gluster),
        _ => Err(misused()),
    }
}

/// Sends a request whose response is plain text.
fn told(gluster: &Gluster, request: &Request) -> Result<String, Failure> {
    match gluster.order(request)? {
        Ok(text) => Ok(text.unwrap_or_default()),
        // Upstream prints nothing in this case either.
        Err(_) => Err(Failure::Ended(String::new(), 1)),
    }
}

/// `get-state`: has `glusterd` write its state to a file.
fn get_state(gluster: &Gluster, words: &[&str]) -> Result<String, Failure> {
    let words = words.strip_prefix(&["glusterd"]).unwrap_or(words);
    let (mut directory, mut file) = (None, None);
    for pair in words.chunks(2) {
        match pair {
            ["odir", path] => directory = Some((*path).to_owned()),
            ["file", name] => file = Some((*name).to_owned()),
            ["odir" | "file"] => return Err(misused()),
            [more @ ("detail" | "volumeoptions")] => {
                return Err(Failure::Refused(format!(
                    "get-state … {more} is not a part of Lockstep: `gluster volume get VOLNAME all` has all options, and \
                     `gluster volume status VOLNAME clients` lists the bricks' clients"
                )));
            }
            _ => return Err(Failure::Misused("glusterd is the only supported daemon.".into())),
        }
    }
    match gluster.order(&Request::GetState { directory, file })? {
        Ok(path) => Ok(format!("glusterd state dumped to {}\n", path.unwrap_or_default())),
        Err(refusal) => Err(Failure::Refused(format!("Failed to get daemon state: {refusal}"))),
    }
}

/// Reads commands from standard input. If that is not a terminal, skips confirmations and stops at the first
/// failure.
fn converse(mut gluster: Gluster) -> u8 {
    let input = std::io::stdin();
    let is_asked = input.is_terminal();
    gluster.options.is_script |= !is_asked;
    eprintln!("Welcome to gluster prompt, type 'help' to see the available commands.");
    loop {
        if is_asked {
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
            Some(_) => carry_out(&gluster, &words),
            None => 0,
        };
        if status != 0 && !is_asked {
            return status;
        }
    }
}

/// Whether `LOCKSTEP_ERA=2013` selects the output of GlusterFS from 2013, which the tutorial shows.
fn is_era_2013() -> bool {
    std::env::var_os("LOCKSTEP_ERA").is_some_and(|era| era == "2013")
}
