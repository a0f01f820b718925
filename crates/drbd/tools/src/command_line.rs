//! What drbdadm, drbdsetup and drbdmeta have in common on their command lines: options from the tables as arguments of
//! clap's, and mistakes in the original's words.
//!
//! As with getopt_long(3), options may stand anywhere, take their value after `=` or as the next word, and may be cut
//! short as long as it is clear which is meant.

use std::io::{self, BufRead, Read};

use clap::builder::{PossibleValuesParser, Styles};
use clap::error::{ContextKind, ErrorKind};
use clap::{Arg, ArgAction, ArgMatches, Command, ValueHint};
use drbd_conf::option_help;
use drbd_conf::options::{Kind, OptionDef};

use crate::drbdadm::setup_option::{self, SetupOption};
use crate::drbdsetup::verbs::{Extra, Form, Verb};

/// What an option with `yes` or `no` has without either.
const BARE: &str = "";

/// Our addition to `--shared-secret`.
const SECRET_FILE: &str = "shared-secret-file";

/// A command of which the arguments are yet to be said.
pub fn command(name: &'static str) -> Command {
    Command::new(name)
        .no_binary_name(true)
        .disable_help_flag(true)
        .disable_help_subcommand(true)
        .disable_version_flag(true)
        .infer_long_args(true)
        .args_override_self(true)
        .styles(Styles::plain())
}

/// An option that takes `yes`, `no` or nothing.
fn yes_no(arg: Arg) -> Arg {
    arg.num_args(0..=1).require_equals(true).default_missing_value(BARE).value_name("yes|no")
}

/// An option of drbd.conf.
fn argument(option: &'static OptionDef) -> Arg {
    let arg = Arg::new(option.name).long(option.name).aliases(option.name_83).help(option_help::help(option));
    match option.kind {
        Kind::Flag { .. } => yes_no(arg),
        Kind::Choice(choices) => arg
            .value_name("WORD")
            .value_parser(PossibleValuesParser::new(choices.iter().map(|(word, _)| *word))),
        Kind::Protocol => arg.value_name("WORD").ignore_case(true).value_parser(["A", "B", "C"]),
        Kind::Number { .. } | Kind::Device => arg.value_name("NUMBER").allow_hyphen_values(true),
        Kind::Text { .. } | Kind::Forgotten => arg.value_name("WORD").allow_hyphen_values(true),
    }
}

/// `--force` of `primary` in 8.3.
const FORCE_83: [&str; 2] = ["overwrite-data-of-peer", "do-what-I-say"];

/// An option that only a command line has.
pub fn extra_argument(extra: &Extra) -> Arg {
    let former = FORCE_83.into_iter().filter(|_| extra.name == "force");
    let arg = Arg::new(extra.name).long(extra.name).aliases(former).help(extra.help);
    match extra.form {
        Form::YesNo => yes_no(arg),
        Form::Bare => arg.action(ArgAction::SetTrue),
        Form::Sector => arg.value_name("SECTOR"),
        Form::When => yes_no(arg).value_name("auto|always|never"),
    }
}

/// The options of drbd.conf that a command of drbdsetup's takes.
pub fn option_arguments(verb: &'static Verb) -> impl Iterator<Item = Arg> {
    let from_file = |secret: &OptionDef| {
        Arg::new(SECRET_FILE).long(SECRET_FILE).value_name("FILE").value_hint(ValueHint::FilePath).conflicts_with(secret.name)
            .help("Read the secret from the first line of FILE (-: standard input), so that ps does not show it")
    };
    verb.options().map(argument).chain(verb.options().filter(|option| option.is_secret()).map(from_file))
}

/// The first line of a file, or of standard input for `-`.
fn read_secret(path: &str) -> io::Result<String> {
    /// Far above the longest secret, which is checked later.
    const LINE_BYTES_MAX: u64 = 4096;
    let source: Box<dyn Read> =
        if path == "-" { Box::new(io::stdin()) } else { Box::new(std::fs::File::open(path)?) };
    let line = io::BufReader::new(source.take(LINE_BYTES_MAX)).lines().next().transpose()?;
    line.filter(|line| !line.is_empty())
        .ok_or_else(|| io::Error::other("the first line is empty; it must be the secret"))
}

/// All that it takes beside its words.
pub fn arguments(verb: &'static Verb) -> Vec<Arg> {
    verb.extras.iter().map(extra_argument).chain(option_arguments(verb)).collect()
}

/// A line for each option, as the original's help has them, with what it is for.
pub fn options_text(options: &[Arg]) -> String {
    let name = |arg: &Arg| {
        let takes = match (arg.get_action(), arg.is_require_equals_set()) {
            (ArgAction::SetTrue, _) => "",
            (_, true) => "[=...]",
            _ => "=...",
        };
        format!("--{}{takes}", arg.get_long().unwrap_or_default())
    };
    let width = options.iter().map(|arg| name(arg).len()).max().unwrap_or_default();
    let help = |arg: &Arg| arg.get_help().map(ToString::to_string).unwrap_or_default();
    options.iter().map(|arg| format!("  {:width$}  {}\n", name(arg), help(arg))).collect()
}

/// The options of drbd.conf that were given to a command, in the order of the command line.
///
/// # Errors
/// A value is none; what to print.
pub fn settings(verb: &'static Verb, matches: &ArgMatches) -> Result<Vec<SetupOption>, String> {
    let mut found = Vec::new();
    for option in verb.options() {
        if option.is_secret()
            && let Some(path) = matches.get_one::<String>(SECRET_FILE)
        {
            let secret = read_secret(path).map_err(|error| format!("--{SECRET_FILE}: {path}: {error}"))?;
            found.push((matches.index_of(SECRET_FILE), setup_option::checked(option, Some(&secret))?));
        }
        let Some(value) = matches.get_one::<String>(option.name) else { continue };
        let value = (value != BARE).then_some(value.as_str());
        found.push((matches.index_of(option.name), setup_option::checked(option, value)?));
    }
    found.sort_by_key(|(place, _)| *place);
    Ok(found.into_iter().map(|(_, option)| option).collect())
}

/// Whether an option that takes `yes`, `no` or nothing says yes. False also if the command does not have it.
///
/// # Errors
/// It says something else; what to print.
pub fn is_yes(matches: &ArgMatches, name: &str) -> Result<bool, String> {
    match matches.try_get_one::<String>(name).ok().flatten().map(String::as_str) {
        Some(BARE | "yes") => Ok(true),
        None | Some("no") => Ok(false),
        Some(other) => Err(format!("Option --{name}: invalid argument '{other}'; it is yes or no")),
    }
}

/// Whether an option that takes nothing is there. False also if the command does not have it.
pub fn is_given(matches: &ArgMatches, name: &str) -> bool {
    matches.try_get_one::<bool>(name).ok().flatten().copied().unwrap_or(false)
}

/// What is wrong with a command line, and what was perhaps meant.
pub fn mistake(error: &clap::Error) -> String {
    let context = |kind| error.get(kind).map(ToString::to_string);
    let option = context(ContextKind::InvalidArg).unwrap_or_default();
    // `--name <VALUE>`: the name is enough.
    let name = option.split([' ', '=', '[']).next().unwrap_or_default();
    let value = context(ContextKind::InvalidValue).unwrap_or_default();
    let wrong = match error.kind() {
        ErrorKind::UnknownArgument if name.starts_with("--") => format!("unrecognized option '{name}'"),
        ErrorKind::UnknownArgument => format!("invalid option -- '{}'", name.trim_start_matches('-')),
        ErrorKind::TooManyValues => format!("option '{name}' doesn't allow an argument"),
        ErrorKind::InvalidValue if !value.is_empty() => {
            let values = context(ContextKind::ValidValue).unwrap_or_default();
            format!("Option {name}: invalid argument '{value}'; it is one of {values}")
        }
        ErrorKind::InvalidValue | ErrorKind::TooFewValues | ErrorKind::NoEquals => {
            format!("option '{name}' requires an argument")
        }
        _ => error.to_string().trim_end().trim_start_matches("error: ").to_owned(),
    };
    match context(ContextKind::SuggestedArg).or_else(|| context(ContextKind::SuggestedValue)) {
        Some(near) => format!("{wrong}\nDid you mean '{near}'?"),
        None => wrong,
    }
}
