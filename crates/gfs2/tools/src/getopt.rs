//! Makes clap behave like getopt(3): single-letter options, and the same error messages.

use std::ffi::OsString;

use clap::error::{ContextKind, ErrorKind};
use clap::{Arg, ArgAction, ArgMatches, Command};

/// Creates a command for single-letter options, plus `--help`, which gfs2-utils lacks.
pub fn program(name: &'static str) -> Command {
    Command::new(name)
        .no_binary_name(true)
        .disable_help_flag(true)
        .disable_version_flag(true)
        .args_override_self(true)
        .arg(Arg::new("help").long("help").action(ArgAction::Help).help("Print full help"))
}

/// Defines a single-letter option without a value.
pub fn flag(letter: &'static str, help: &'static str) -> Arg {
    Arg::new(letter).short(letter.chars().next()).action(ArgAction::SetTrue).help(help)
}

/// Defines a single-letter option with a value. If it is repeated, the last value applies.
pub fn option(letter: &'static str, value: &'static str, help: &'static str) -> Arg {
    Arg::new(letter).short(letter.chars().next()).value_name(value).allow_hyphen_values(true).help(help)
}

/// Formats the option list as gfs2-utils does, padding value names to `width` columns.
pub fn option_lines(command: &Command, width: usize) -> String {
    let line = |arg: &Arg| {
        let letter = format!("-{}", arg.get_short().unwrap_or_default());
        let takes_value = arg.get_action().takes_values();
        let value = arg.get_value_names().filter(|_| takes_value).map_or(String::new(), |names| {
            // In the `-o` option of mkfs.gfs2, key and value each get their own angle brackets.
            format!("<{}>", names[0].replace("[=value][,...]", ">[=<value>][,...]")).replace("]>", "]")
        });
        let help = arg.get_help().map(ToString::to_string).unwrap_or_default();
        format!("{letter:>3} {value:<width$} {help}\n")
    };
    command.get_opts().filter(|arg| !arg.is_hide_set() && arg.get_short().is_some()).map(line).collect()
}

/// Returns the value given for the option `letter`, if any.
pub fn value<'a>(matches: &'a ArgMatches, letter: &str) -> Option<&'a str> {
    matches.get_one::<String>(letter).map(String::as_str)
}

/// Returns the option's numeric value, or `default` if it is absent. An unparsable value becomes 0, which all
/// callers reject.
pub fn number(matches: &ArgMatches, letter: &str, default: u32) -> u32 {
    value(matches, letter).map_or(default, |text| text.parse().unwrap_or(0))
}

/// Parses a command line, and exits after printing `--help`.
///
/// # Errors
/// The message that getopt(3) would print, or `None` if there are too many arguments.
pub fn parse(command: Command, args: Vec<OsString>) -> Result<ArgMatches, Option<String>> {
    let name = command.get_name().to_owned();
    command.try_get_matches_from(args).map_err(|error| {
        let wrong = error.get(ContextKind::InvalidArg).map(ToString::to_string).unwrap_or_default();
        let letter = wrong.strip_prefix('-').and_then(|option| option.chars().next());
        match (error.kind(), letter) {
            (ErrorKind::DisplayHelp, _) => error.exit(),
            (ErrorKind::UnknownArgument, Some(letter)) => {
                Some(format!("{name}: invalid option -- '{letter}'"))
            }
            (ErrorKind::InvalidValue, Some(letter)) => {
                Some(format!("{name}: option requires an argument -- '{letter}'"))
            }
            (ErrorKind::UnknownArgument, None) => None,
            _ => Some(format!("{name}: {}", error.to_string().trim_end().trim_start_matches("error: "))),
        }
    })
}
