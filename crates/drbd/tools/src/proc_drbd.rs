//! The personality `proc drbd`: /proc/drbd's text.

use std::ffi::OsString;
use std::process::ExitCode;

use drbd_engine::proc_drbd::render;

use crate::session::Session;

/// The definition of the command line.
pub fn command_line() -> clap::Command {
    let file = clap::Arg::new("FILE").value_parser(["drbd"]).help("The file below /proc");
    clap::Command::new("lockstep proc").about("Print the equivalent of /proc/drbd").arg(file)
}

/// Prints the text of /proc/drbd; the version lines alone if no daemon runs.
pub fn proc_drbd(args: Vec<OsString>) -> ExitCode {
    cli::matches(command_line(), args, 2);
    let resources = Session::open()
        .and_then(|session| session.map_or(Ok(Vec::new()), |mut session| session.status(None)));
    match resources {
        Ok(resources) => {
            print!("{}", render(&resources, crate::is_era_2013()));
            ExitCode::SUCCESS
        }
        Err(error) => {
            eprintln!("proc drbd: {error}");
            ExitCode::FAILURE
        }
    }
}
