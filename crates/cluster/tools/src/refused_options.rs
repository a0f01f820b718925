//! Parses a Pacemaker tool's command line, and refuses by name those of its options that Lockstep lacks.

use std::ffi::OsString;

use clap::{Arg, ArgMatches, Command, Parser};

use crate::tool::{self, exit};

/// `refused` holds the long names and letters. Exits after help and after a usage error.
pub fn parse<P: Parser>(args: &[OsString], refused: &[(&'static str, Option<char>)]) -> (P, ArgMatches) {
    let hidden = |&(name, letter): &(&'static str, Option<char>)| {
        Arg::new(name).long(name).short(letter).num_args(0..=1).hide(true)
    };
    let command: Command = tool::command::<P>().args(refused.iter().map(hidden));
    let program: String = command.get_name().to_owned();
    let matches: ArgMatches = cli::matches(command, args, exit::USAGE);
    if let Some((name, _)) = refused.iter().find(|(name, _)| matches.contains_id(name)) {
        eprintln!("{program}: Pacemaker's option --{name} is unsupported; see `{program} --help`");
        std::process::exit(exit::USAGE.into());
    }
    (P::from_arg_matches(&matches).unwrap_or_else(|error| error.exit()), matches)
}
