//! Parses a Pacemaker tool's command line, and refuses by name those of its options that Lockstep lacks.

#[cfg(test)]
mod tests;

use std::ffi::OsString;

use clap::{Arg, ArgMatches, Parser};

use crate::tool::{self, exit};

/// The program, the option's long name, and its letter.
const REFUSED: &[(&str, &str, Option<char>)] = &[
    ("cibadmin", "host", None),
    ("cibadmin", "no-bcast", Some('b')),
    ("crm_attribute", "inhibit-policy-engine", Some('!')),
    ("crm_node", "corosync", Some('C')),
    ("crm_resource", "get-property", Some('G')),
    ("crm_resource", "list-cts", Some('c')),
    ("crm_resource", "set-property", Some('S')),
    ("crm_simulate", "all-actions", Some('a')),
    ("crm_simulate", "in-place", Some('X')),
    ("crm_simulate", "output-as", None),
    ("crm_simulate", "output-to", None),
    ("crm_simulate", "profile", Some('P')),
    ("crm_simulate", "repeat", Some('N')),
    ("crm_simulate", "text-fancy", None),
    ("crm_simulate", "ticket-activate", Some('e')),
    ("crm_simulate", "ticket-grant", Some('g')),
    ("crm_simulate", "ticket-revoke", Some('r')),
    ("crm_simulate", "ticket-standby", Some('b')),
    ("crm_simulate", "watchdog", Some('w')),
    ("crmadmin", "health", Some('H')),
    ("stonith_admin", "html-cgi", None),
    ("stonith_admin", "html-stylesheet", None),
    ("stonith_admin", "html-title", None),
];

fn refused_by(program: &str) -> impl Iterator<Item = (&'static str, Option<char>)> {
    REFUSED.iter().filter(move |(own, ..)| *own == program).map(|(_, name, letter)| (*name, *letter))
}

/// Exits after help and after a usage error.
pub fn parse<P: Parser>(args: &[OsString]) -> (P, ArgMatches) {
    let command = tool::command::<P>();
    let program = command.get_name().to_owned();
    let hidden = |(name, letter)| Arg::new(name).long(name).short(letter).num_args(0..=1).hide(true);
    let command = command.args(refused_by(&program).map(hidden));
    // The option is named even if the rest of the line is incomplete without it.
    let lenient = command.clone().no_binary_name(true).ignore_errors(true).try_get_matches_from(args);
    if let Some((name, _)) =
        refused_by(&program).find(|(name, _)| lenient.as_ref().is_ok_and(|own| own.contains_id(name)))
    {
        eprintln!("{program}: Pacemaker's option --{name} is unsupported; see `{program} --help`");
        std::process::exit(exit::USAGE.into());
    }
    let matches = cli::matches(command, args, exit::USAGE);
    (P::from_arg_matches(&matches).unwrap_or_else(|error| error.exit()), matches)
}
