//! Command-line parsing shared by drbdadm, drbdsetup and drbdmeta: builds clap arguments from the option
//! tables, and words errors as drbd-utils does.
//!
//! As with getopt_long(3), options may appear anywhere, take their value after `=` or as the next argument,
//! and may be abbreviated if that is unambiguous.

use std::io::{self, BufRead, Read};

use clap::builder::{PossibleValuesParser, Styles};
use clap::error::{ContextKind, ErrorKind};
use clap::{Arg, ArgAction, ArgMatches, Command, ValueHint};
use drbd_conf::option_help;
use drbd_conf::options::{Kind, OptionDef};

use crate::drbdadm::setup_option::{self, SetupOption};
use crate::drbdsetup::verbs::{ExtraOption, ValueForm, Verb};

/// The value that clap stores for a yes/no option given without a value.
const BARE: &str = "";

/// Lockstep's alternative to `--shared-secret`, which reads the secret from a file.
const SECRET_FILE: &str = "shared-secret-file";

/// Creates a clap command with getopt-like settings and no arguments yet.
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

/// Makes `arg` accept `=yes`, `=no` or no value.
fn yes_no(arg: Arg) -> Arg {
    arg.num_args(0..=1).require_equals(true).default_missing_value(BARE).value_name("yes|no")
}

/// The command-line argument for a drbd.conf option.
fn argument(option: &'static OptionDef) -> Arg {
    let arg = Arg::new(option.name).long(option.name).aliases(option.name_83).help(option_help::help(option));
    match option.kind {
        Kind::Flag { .. } => yes_no(arg),
        Kind::Choice(choices) => arg
            .value_name("WORD")
            .value_parser(PossibleValuesParser::new(choices.iter().map(|(word, _)| *word))),
        Kind::Protocol => arg.value_name("WORD").ignore_case(true).value_parser(["A", "B", "C"]),
        Kind::Number { .. } | Kind::Device => arg.value_name("NUMBER").allow_hyphen_values(true),
        Kind::Text { .. } | Kind::Obsolete => arg.value_name("WORD").allow_hyphen_values(true),
    }
}

/// DRBD 8.3's names for `primary --force`.
const FORCE_83: [&str; 2] = ["overwrite-data-of-peer", "do-what-I-say"];

/// The argument for an option that exists only on the command line, not in drbd.conf.
pub fn extra_argument(extra: &ExtraOption) -> Arg {
    let former = FORCE_83.into_iter().filter(|_| extra.name == "force");
    let arg = Arg::new(extra.name).long(extra.name).aliases(former).help(extra.help);
    match extra.form {
        ValueForm::YesNo => yes_no(arg),
        ValueForm::Bare => arg.action(ArgAction::SetTrue),
        ValueForm::Sector => arg.value_name("SECTOR"),
        ValueForm::When => yes_no(arg).value_name("auto|always|never"),
    }
}

/// The arguments for the drbd.conf options that a drbdsetup command accepts.
pub fn option_arguments(verb: &'static Verb) -> impl Iterator<Item = Arg> {
    let from_file = |secret: &OptionDef| {
        Arg::new(SECRET_FILE).long(SECRET_FILE).value_name("FILE").value_hint(ValueHint::FilePath).conflicts_with(secret.name)
            .help("Read the secret from the first line of FILE (-: standard input), so that ps does not show it")
    };
    verb.options().map(argument).chain(verb.options().filter(|option| option.is_secret()).map(from_file))
}

/// Reads the first line of a file, or of standard input if `path` is `-`.
fn read_secret(path: &str) -> io::Result<String> {
    /// Maximum number of bytes read from a file that holds a shared secret. The much lower limit on a
    /// secret's length is checked later.
    const LINE_BYTES_MAX: u64 = 4096;
    let source: Box<dyn Read> =
        if path == "-" { Box::new(io::stdin()) } else { Box::new(std::fs::File::open(path)?) };
    let line = io::BufReader::new(source.take(LINE_BYTES_MAX)).lines().next().transpose()?;
    line.filter(|line| !line.is_empty())
        .ok_or_else(|| io::Error::other("the first line is empty; it must be the secret"))
}

/// All options of a drbdsetup command, without its positional arguments.
pub fn arguments(verb: &'static Verb) -> Vec<Arg> {
    verb.extras.iter().map(extra_argument).chain(option_arguments(verb)).collect()
}

/// Formats one help line per option, in the layout of drbd-utils.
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

/// The drbd.conf options given to a command, in command-line order.
///
/// # Errors
/// If a value is invalid or the secret file cannot be read.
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

/// Whether a yes/no option was given as `yes` or without a value. False if the command has no such option.
///
/// # Errors
/// If the value is neither `yes` nor `no`.
pub fn is_yes(matches: &ArgMatches, name: &str) -> Result<bool, String> {
    match matches.try_get_one::<String>(name).ok().flatten().map(String::as_str) {
        Some(BARE | "yes") => Ok(true),
        None | Some("no") => Ok(false),
        Some(other) => Err(format!("Option --{name}: invalid argument '{other}'; it is yes or no")),
    }
}

/// Whether a flag was given. False if the command has no such flag.
pub fn is_given(matches: &ArgMatches, name: &str) -> bool {
    matches.try_get_one::<bool>(name).ok().flatten().copied().unwrap_or(false)
}

/// Formats a clap error like getopt_long(3), adding a suggestion if there is one.
pub fn usage_error_text(error: &clap::Error) -> String {
    let context = |kind| error.get(kind).map(ToString::to_string);
    let option = context(ContextKind::InvalidArg).unwrap_or_default();
    // Keep only the name of `--name <VALUE>`.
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
