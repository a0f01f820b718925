//! The command line of `dlm_controld`.

use std::ffi::OsString;

use clap::{Arg, ArgMatches, Command};

use super::options::{DLM_OPTIONS, DlmOption, DlmValue};

/// The options on a command line of `dlm_controld`. [`super::DlmSettings::read`] checks their values.
#[derive(Debug)]
pub struct DlmArguments(ArgMatches);

impl DlmArguments {
    /// Parses the words that follow the command name.
    ///
    /// # Errors
    /// If an option is unknown or lacks its value, and for `--help` and `--version`.
    pub fn parse(args: Vec<OsString>) -> Result<Self, clap::Error> {
        let command = dlm_controld_command_line().bin_name("dlm_controld").no_binary_name(true);
        command.try_get_matches_from(attach_flag_values(args)).map(Self)
    }

    /// The name and value of each option that was given.
    pub fn overrides(&self) -> Vec<(&str, &str)> {
        let given =
            |option: &DlmOption| Some((option.name(), self.0.get_one::<String>(option.name())?.as_str()));
        DLM_OPTIONS.iter().filter_map(given).collect()
    }
}

/// The clap definition of `dlm_controld`, from the table of its options.
pub fn dlm_controld_command_line() -> Command {
    let argument = |option: &DlmOption| {
        let argument =
            Arg::new(option.name()).long(option.name()).short(option.letter()).help(option.description());
        match option.value() {
            DlmValue::Flag => {
                argument.value_name("0|1").num_args(0..=1).require_equals(true).default_missing_value("1")
            }
            DlmValue::Switch => argument.value_name("0|1"),
            DlmValue::Number => argument.value_name("NUMBER"),
            DlmValue::Protocol => argument.value_name("PROTOCOL"),
        }
    };
    Command::new("dlm_controld")
        .about("Run the lock manager on Corosync, in one cluster with nodes that use the kernel's DLM")
        .after_help(
            "Each option can also be set in /etc/dlm/dlm.conf, as NAME=VALUE. The command line has precedence. \
             SIGTERM ends the daemon, unless a lockspace is in use.",
        )
        .version(env!("CARGO_PKG_VERSION"))
        .args_override_self(true)
        .args(DLM_OPTIONS.iter().map(argument))
}

/// Turns `-K 1` into `-K=1`. A flag's value needs the equals sign in clap, or `-DKP` would be `-D` with the value `KP`.
fn attach_flag_values(args: Vec<OsString>) -> Vec<OsString> {
    let is_flag = |word: &OsString| {
        DLM_OPTIONS.iter().filter(|option| option.value() == DlmValue::Flag).any(|option| {
            *word == *format!("--{}", option.name())
                || option.letter().is_some_and(|letter| *word == *format!("-{letter}"))
        })
    };
    let mut words: Vec<OsString> = Vec::new();
    for word in args {
        match words.last_mut() {
            Some(last) if is_flag(last) && (word == "0" || word == "1") => last.extend(["=".into(), word]),
            _ => words.push(word),
        }
    }
    words
}
