//! `lockstep bench siege`: HTTP load with the flags and the report of siege 4.0.7.
//!
//! `options` reads the command line, `run` has one thread per user, `http` makes one request on a connection of its own,
//! and `report` counts as siege does.
//!
//! Each invocation is one run. The report's format must stay that of siege, because scripts parse it.

#![forbid(unsafe_code)]

mod http;
mod options;
mod report;
mod run;
#[cfg(test)]
mod tests;

use std::ffi::OsString;
use std::io;
use std::process::ExitCode;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use clap::{CommandFactory, Parser};
use signal_hook::consts::{SIGINT, SIGTERM};

use options::{Options, UrlFileError};
use run::StopReason;

/// Generate HTTP load and report the results
#[derive(Debug, Parser)]
#[command(name = "lockstep bench", disable_help_subcommand = true)]
enum Bench {
    Siege(Options),
}

/// Why an HTTP load test did not start or did not finish.
#[derive(Debug, thiserror::Error)]
enum RunError {
    #[error(transparent)]
    UrlFile(#[from] UrlFileError),
    #[error("signals: {0}")]
    Signals(io::Error),
    #[error("cannot start all users: {0}")]
    Threads(io::Error),
    #[error("aborted after {0} failed transactions")]
    Aborted(u64),
}

/// The command line of `lockstep bench`, for its manual page.
pub fn command_line() -> clap::Command {
    Bench::command()
}

/// Runs `lockstep bench`, the HTTP load generator. `args` are the arguments after `bench`.
pub fn bench(args: Vec<OsString>) -> ExitCode {
    let Bench::Siege(options) = Bench::parse_from([OsString::from("lockstep bench")].into_iter().chain(args));
    siege(&options).map_or_else(
        |why| {
            eprintln!("lockstep bench siege: {why}");
            ExitCode::FAILURE
        },
        |()| ExitCode::SUCCESS,
    )
}

fn siege(options: &Options) -> Result<(), RunError> {
    let urls = options.urls()?;
    let stop = Arc::new(AtomicBool::new(false));
    for signal in [SIGINT, SIGTERM] {
        signal_hook::flag::register(signal, Arc::clone(&stop)).map_err(RunError::Signals)?;
    }
    if !options.is_quiet() {
        eprintln!("** Preparing {} concurrent users for battle.", options.concurrent);
        eprintln!("The server is now under siege...");
    }
    let (report, end) = run::run(options, urls, stop).map_err(RunError::Threads)?;
    if options.json_output {
        print!("{}", report.json());
    } else if !options.quiet {
        // On stderr, where scripts that were written for siege look for it.
        eprint!(
            "\n{}{}",
            if end == StopReason::Lifted { "Lifting the server siege...\n" } else { "" },
            report.text()
        );
    }
    match end {
        StopReason::Aborted => Err(RunError::Aborted(report.failed)),
        StopReason::Finished | StopReason::Lifted => Ok(()),
    }
}
