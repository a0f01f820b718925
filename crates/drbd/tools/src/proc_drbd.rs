//! `lockstep proc drbd`: prints the text that the kernel would show in /proc/drbd.

use std::ffi::OsString;
use std::process::ExitCode;

use drbd_api::proc_drbd::render;

use crate::session::Session;

/// The clap definition of `lockstep proc`, for generated documentation and completions.
pub fn command_line() -> clap::Command {
    let file = clap::Arg::new("FILE").value_parser(["drbd"]).help("The file below /proc");
    clap::Command::new("lockstep proc").about("Print the equivalent of /proc/drbd").arg(file)
}

/// Prints the text of /proc/drbd. If no daemon runs, that is only the version lines.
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
