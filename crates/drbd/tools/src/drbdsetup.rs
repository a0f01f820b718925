//! `drbdsetup`: sends one command to the daemon, with the syntax and output of DRBD 8.4.

mod events;
mod events2;
mod follower;
mod local_time;
mod run;
mod show;
pub mod verbs;

use std::ffi::OsString;
use std::process::ExitCode;

use clap::Arg;
use drbd_conf::model::Setting;

use crate::command_line::{self, is_given, is_yes, usage_error_text};
use crate::drbdadm::cli::sector;
use crate::status_text::Color;
use verbs::{VERBS, ValueForm, Verb};

/// drbdsetup's exit status for an invalid command line or an unreachable DRBD daemon.
const EXIT_OTHER: u8 = 20;

/// The clap id of the positional arguments.
const WORDS: &str = "WORDS";

/// A parsed drbdsetup command line.
struct Call {
    verb: &'static Verb,
    arguments: Vec<String>,
    settings: Vec<Setting>,
    flags: Vec<&'static str>,
    sectors: Vec<(&'static str, u64)>,
    color: Color,
}

impl Call {
    fn sector(&self, name: &str) -> Option<u64> {
        self.sectors.iter().find(|(given, _)| *given == name).map(|&(_, sector)| sector)
    }

    fn has(&self, flag: &str) -> bool {
        self.flags.contains(&flag)
    }
}

/// An invalid command line.
#[derive(Debug, Eq, PartialEq)]
enum UsageError {
    /// A required argument is missing. The command's usage is printed after the message.
    Missing(String),
    /// An option or argument is invalid.
    Invalid(String),
}

impl From<String> for UsageError {
    fn from(what: String) -> Self {
        Self::Invalid(what)
    }
}

/// Runs drbdsetup. `args` excludes the program name.
pub fn drbdsetup(args: Vec<OsString>) -> ExitCode {
    let mut words: Vec<String> = args.into_iter().map(|arg| arg.to_string_lossy().into_owned()).collect();
    // Old versions put the device before the command, and `--help` may follow the command.
    let is_help = |word: &String| word == "-h" || word == "--help";
    let is_verb = |at: usize| words.get(at).is_some_and(|word| verbs::find(word).is_some());
    let is_swapped = !is_verb(0) && is_verb(1);
    if words.len() > 1 && (is_swapped && !is_help(&words[0]) && words[0] != "help" || is_help(&words[1])) {
        words.swap(0, 1);
    }
    let first = words.first().map_or("", String::as_str);
    match first {
        "-h" | "--help" | "help" if words.len() == 1 => {
            print!("{}", usage());
            return ExitCode::SUCCESS;
        }
        "-h" | "--help" | "help" => return help(&words[1]),
        "-V" | "--version" => {
            print!("{}", crate::drbdadm_version());
            return ExitCode::SUCCESS;
        }
        _ => {}
    }
    let Some(verb) = verbs::find(first) else { return unknown(first) };
    let call = match parse(verb, &words[1..]) {
        Ok(call) => call,
        Err(UsageError::Missing(what)) => {
            eprint!("{what}\n{}", verb.usage());
            return ExitCode::from(EXIT_OTHER);
        }
        Err(UsageError::Invalid(what)) => {
            eprintln!("{what}\ntry 'drbdsetup help {first}'");
            return ExitCode::from(EXIT_OTHER);
        }
    };
    match run::run(&call) {
        Ok(status) => ExitCode::from(status),
        Err(error) => {
            eprintln!("drbdsetup: {error}");
            ExitCode::from(EXIT_OTHER)
        }
    }
}

/// Runs one drbdsetup command in this process for drbdadm, and returns its exit status.
pub(crate) fn call(verb: &str, words: &[String]) -> Result<u8, crate::session::SessionError> {
    match parse(verbs::find(verb).expect("drbdadm names a command of drbdsetup"), words) {
        Ok(call) => run::run(&call),
        Err(UsageError::Missing(what) | UsageError::Invalid(what)) => {
            eprintln!("{what}");
            Ok(EXIT_OTHER)
        }
    }
}

/// Reports an unknown command, suggesting a similar one.
fn unknown(word: &str) -> ExitCode {
    if word.is_empty() {
        eprint!("{}", usage());
        return ExitCode::from(EXIT_OTHER);
    }
    eprintln!("drbdsetup: invalid command '{word}'");
    match conf::nearest(word, VERBS.iter().map(|verb| verb.name)) {
        Some(near) => eprintln!("Did you mean '{near}'?"),
        None => eprintln!("try 'drbdsetup help'"),
    }
    ExitCode::from(EXIT_OTHER)
}

fn help(name: &str) -> ExitCode {
    let Some(verb) = verbs::find(name) else { return unknown(name) };
    print!("{}", help_text(verb));
    ExitCode::SUCCESS
}

/// A command's usage in the format of drbd-utils, followed by a description of each option.
fn help_text(verb: &'static Verb) -> String {
    let options = command_line::arguments(verb);
    let heading = if options.is_empty() { "" } else { "\nOPTIONS:\n" };
    format!("{}\n{}\n{heading}{}", verb.usage(), verb.help, command_line::options_text(&options))
}

fn parse(verb: &'static Verb, words: &[String]) -> Result<Call, UsageError> {
    let command = command_line::command(verb.name)
        .args(command_line::arguments(verb))
        .arg(Arg::new(WORDS).num_args(0..).allow_negative_numbers(true));
    let matches = command
        .try_get_matches_from(words)
        .map_err(|error| format!("{}: {}", verb.name, usage_error_text(&error)))?;
    let mut call = Call {
        verb,
        arguments: matches.get_many(WORDS).into_iter().flatten().cloned().collect(),
        settings: Vec::new(),
        flags: Vec::new(),
        sectors: Vec::new(),
        color: Color::Auto,
    };
    call.settings.extend(command_line::settings(verb, &matches)?.into_iter().map(|option| option.setting));
    for extra in verb.extras {
        let text = || matches.get_one::<String>(extra.name).map(String::as_str);
        match extra.form {
            ValueForm::YesNo => call.flags.extend(is_yes(&matches, extra.name)?.then_some(extra.name)),
            ValueForm::Bare => call.flags.extend(is_given(&matches, extra.name).then_some(extra.name)),
            ValueForm::Sector => {
                if let Some(text) = text() {
                    call.sectors.push((extra.name, sector(text)?));
                }
            }
            ValueForm::When => match text() {
                None => {}
                Some("") => call.color = Color::Always,
                Some(when) => call.color = Color::from_word(when)?,
            },
        }
    }
    if verb.may_be_all && call.arguments.is_empty() {
        call.arguments.push("all".to_owned());
    }
    if let Some(missing) = verb.arguments.get(call.arguments.len()) {
        let name = missing.trim_matches(['{', '}']);
        let is_first = call.arguments.is_empty();
        let what =
            if is_first { "Missing first argument".into() } else { format!("Missing argument '{name}'") };
        return Err(UsageError::Missing(what));
    }
    if call.arguments.len() > verb.arguments.len() {
        let excess = call.arguments[verb.arguments.len()..].join(" ");
        return Err(UsageError::Invalid(format!("Excess arguments: {excess}")));
    }
    Ok(call)
}

/// The list of all commands that `drbdsetup help` prints.
fn usage() -> String {
    let mut text = String::from(
        "\nUSAGE: drbdsetup command device arguments options\n\nDevice is usually /dev/drbdX or /dev/drbd/X.\n\n\
         Commands are:\n",
    );
    for row in VERBS.chunks(3) {
        let names: Vec<_> = row.iter().map(|verb| format!("{:<20}", verb.name)).collect();
        text += &format!("    {}\n", names.concat());
    }
    text + "\nTo get more details about a command issue 'drbdsetup help cmd'.\n\n"
}

/// The description of an operand, looked up by its placeholder in the usage.
fn operand_help(word: &str) -> Option<&'static str> {
    Some(match word {
        "{minor}" => "The device, or its minor number",
        "{resource}" => "The resource's name",
        "{volume}" => "The volume's number within the resource",
        "{resource|all}" | "{resource|minor|all}" => "The resource or device to report on, or all",
        "{lower_dev}" => "The backing device",
        "{meta_data_dev}" => "The device that holds the metadata",
        "{meta_data_index}" => "internal, flexible, or the number of a 128 MiB slot",
        "[{af}:]{local_addr}[:{port}]" => "This node's address, as in ipv4:10.0.0.1:7788",
        "[{af}:]{remote_addr}[:{port}]" => "The peer's address",
        _ => return None,
    })
}

/// The complete clap definition, for the manual page and completions.
pub fn command_line() -> clap::Command {
    let subcommands = VERBS.iter().map(|verb| {
        let name = |word: &'static str| word.trim_matches(['{', '}']);
        let words = verb.arguments.iter();
        let words = words.map(|word| {
            Arg::new(*word).value_name(name(word)).required(!verb.may_be_all).help(operand_help(word))
        });
        command_line::command(verb.name).about(verb.help).args(command_line::arguments(verb)).args(words)
    });
    command_line::command("drbdsetup")
        .about("Control DRBD devices directly, without drbd.conf")
        .subcommand_required(true)
        .subcommands(subcommands)
}

#[cfg(test)]
mod tests {
    use super::{UsageError, command_line, help_text, parse, verbs};

    fn parsed(line: &str) -> Result<super::Call, UsageError> {
        let words: Vec<String> = line.split(' ').map(str::to_owned).collect();
        parse(verbs::find(&words[0]).unwrap(), &words[1..])
    }

    #[test]
    fn parses_the_calls_that_drbdadm_prints() {
        let call =
            parsed("attach 0 /dev/xvdb1 /dev/xvdb1 internal --al-extents=3389 --disk-barrier=no").unwrap();
        assert_eq!((call.arguments.len(), call.settings.len()), (4, 2));
        let call =
            parsed("connect r0 ipv4:172.16.16.4:7788 ipv4:172.16.16.3:7788 --protocol=C --discard-my-data")
                .unwrap();
        assert!(call.has("discard-my-data") && call.settings[0].value == "C");
        assert!(parsed("disk-options 0 --set-defaults --resync-rate 30M").unwrap().has("set-defaults"));
        assert!(!parsed("primary 0 --force=no").unwrap().has("force"));
        let call = parsed("verify 0 --start=8192 --stop 8M").unwrap();
        assert_eq!((call.sector("start"), call.sector("stop")), (Some(8192), Some(16384)));
    }

    #[test]
    fn unambiguous_abbreviations_are_accepted() {
        assert!(parsed("primary --for 0").unwrap().has("force"));
        let call = parsed("net-options --ping-t 9 ipv4:10.0.0.1:1 ipv4:10.0.0.2:1").unwrap();
        assert_eq!((call.settings[0].option.name, call.arguments.len()), ("ping-timeout", 2));
        assert!(parsed("net-options --ping 9 ipv4:10.0.0.1:1 ipv4:10.0.0.2:1").is_err());
    }

    #[test]
    fn usage_errors_name_the_problem() {
        for (line, expected) in [
            ("primary 0 1", "Excess arguments: 1"),
            ("primary 0 --bogus", "primary: unrecognized option '--bogus'"),
            ("primary 0 --forec", "primary: unrecognized option '--forec'\nDid you mean '--force'?"),
            ("primary 0 -x", "primary: invalid option -- 'x'"),
            ("status --now", "status: unrecognized option '--now'"),
            ("events2 --now=yes", "events2: option '--now' doesn't allow an argument"),
            ("attach 0 a b internal --al-extents", "attach: option '--al-extents' requires an argument"),
            ("verify 0 --start=here", "`here` is not a number of sectors"),
            (
                "attach 0 a b internal --on-io-error=detatch",
                "attach: Option --on-io-error: invalid argument 'detatch'; it is one of detach, pass_on, \
                 call-local-io-error\nDid you mean 'detach'?",
            ),
            ("detach 0 --force=perhaps", "Option --force: invalid argument 'perhaps'; it is yes or no"),
        ] {
            assert_eq!(parsed(line).err(), Some(UsageError::Invalid(expected.to_owned())), "{line}");
        }
        for (line, expected) in
            [("primary", "Missing first argument"), ("new-minor r0 0", "Missing argument 'volume'")]
        {
            assert_eq!(parsed(line).err(), Some(UsageError::Missing(expected.to_owned())), "{line}");
        }
    }

    #[test]
    fn help_names_every_option_and_what_it_is_for() {
        let text = help_text(verbs::find("attach").unwrap());
        assert!(text.starts_with("USAGE:\n drbdsetup attach {minor} {lower_dev}"), "{text}");
        assert!(
            text.contains(
                "\n  --c-max-rate=...                   Highest rate of a resync [default 102400K]\n"
            ),
            "{text}"
        );
        command_line().debug_assert();
    }
}
