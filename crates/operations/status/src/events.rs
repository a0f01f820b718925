//! `lockstep events`: prints the daemons' events as they happen.

use std::ffi::OsString;
use std::process::ExitCode;
use std::time::Duration;

use clap::{CommandFactory, Parser};
use control::ControlError;
use jiff::Timestamp;
use observe::{Endpoint, Event, condition};
use rustix::event::{PollFd, PollFlags, poll};

use crate::collect::query_all;
use crate::render::event_line;

/// How long a daemon may take to send its history.
const HISTORY_TIMEOUT: Duration = Duration::from_secs(3);

/// Print the events of all daemons as they happen
///
/// Runs until it is interrupted, and follows daemons that start, die and restart meanwhile.
#[derive(Parser)]
#[command(
    name = "lockstep events",
    after_help = "Exit status: 1 if not permitted, or if --no-follow misses a daemon; 2 for a wrong command line."
)]
struct Arguments {
    /// Print one JSON object per line
    #[arg(long)]
    json: bool,
    /// Start with the recent events that the daemons have kept
    #[arg(long)]
    history: bool,
    /// Print only the recent events, and exit
    #[arg(long)]
    no_follow: bool,
}

/// The clap definition of `lockstep events`, from which the manual page and shell completions are generated.
pub fn command_line() -> clap::Command {
    Arguments::command()
}

pub fn events(args: Vec<OsString>) -> ExitCode {
    run(&cli::parse(args, 2)).unwrap_or_else(|error| {
        eprintln!("lockstep events: {}: {error}", Endpoint::root().display());
        ExitCode::FAILURE
    })
}

/// An event as a line of JSON, without the newline.
pub fn json(event: &Event) -> String {
    serde_json::to_string(event).expect("all keys are strings")
}

fn run(arguments: &Arguments) -> std::io::Result<ExitCode> {
    let print = |event: &Event| println!("{}", if arguments.json { json(event) } else { event_line(event) });
    let stream = if arguments.history || arguments.no_follow {
        let (mut past, is_complete) = history(&Endpoint::list()?);
        let seen = past.iter().filter_map(|event| Some((event.daemon.clone(), event.sequence?))).collect();
        past.sort_by_key(|event| event.time);
        past.iter().for_each(print);
        if arguments.no_follow {
            return Ok(ExitCode::from(u8::from(!is_complete)));
        }
        observe::resume(seen)?
    } else {
        observe::follow(Timestamp::now())?
    };
    std::thread::spawn(exit_with_the_reader);
    for event in stream {
        if let Some(denied) =
            event.condition.as_ref().filter(|raised| raised.code == condition::NOT_PERMITTED.code)
        {
            eprintln!("lockstep events: {}: {}. {}", event.daemon, denied.reason, denied.action);
            break;
        }
        print(&event);
    }
    Ok(ExitCode::FAILURE)
}

/// Fetches the recent events of the running daemons. The returned `bool` is false if a daemon did not reply.
fn history(endpoints: &[Endpoint]) -> (Vec<Event>, bool) {
    let mut all = Vec::new();
    let mut is_complete = true;
    for (endpoint, answer) in query_all(endpoints, |endpoint| endpoint.history(HISTORY_TIMEOUT)) {
        match answer {
            Ok(events) => all.extend(events),
            Err(ControlError::NotRunning { .. }) => {}
            Err(error) => {
                eprintln!("lockstep events: {}: {error}", endpoint.daemon);
                is_complete = false;
            }
        }
    }
    (all, is_complete)
}

/// Exits when standard output is closed, so that `lockstep events | grep -m1 …` ends at its match and not at
/// the next event.
fn exit_with_the_reader() {
    let stdout = std::io::stdout();
    if poll(&mut [PollFd::new(&stdout, PollFlags::empty())], None).is_ok() {
        std::process::exit(0);
    }
}
