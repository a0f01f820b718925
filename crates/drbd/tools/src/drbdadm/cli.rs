//! The command line of drbdadm.

use std::ffi::OsString;
use std::path::PathBuf;

use clap::{Arg, ArgAction, ArgMatches, Command, ValueEnum, ValueHint, value_parser};
use drbd_api::admin::ConnectParams;
use drbd_conf::value::{self, Scale};

use super::setup_option::SetupOption;
use super::verb::{Group, Verb};
use crate::command_line::{self, is_given, is_yes, usage_error_text};

/// A parsed drbdadm command line.
#[derive(Debug)]
pub struct Cli {
    /// `-c`: the configuration file to use instead of /etc/drbd.conf.
    pub config_file: Option<PathBuf>,
    /// `-t`: a file to check as if it were part of the configuration.
    pub config_to_test: Option<PathBuf>,
    /// `-S`: operate on stacked resources.
    pub stacked: bool,
    /// `-P`: the peer's host section, if there are several candidates.
    pub peer: Option<String>,
    /// `-d`: print the drbdsetup and drbdmeta calls without running them.
    pub dry_run: bool,
    /// `-v`: print each call before running it.
    pub verbose: bool,
    /// `--force`: skip confirmations, or force the state change.
    pub force: bool,
    /// For `connect`: options that apply only to the next handshake.
    pub connect_params: ConnectParams,
    /// For `new-current-uuid`: clear the bitmap, which declares both disks identical.
    pub clear_bitmap: bool,
    /// For `verify`: the first sector to check.
    pub start: Option<u64>,
    /// For `verify`: the sector at which to stop.
    pub stop: Option<u64>,
    /// For `status`: print JSON.
    pub json: bool,
    /// For `adjust`: do not change disks.
    pub skip_disk: bool,
    /// For `adjust`: do not change connections.
    pub skip_net: bool,
    /// Refuse a world-readable configuration file that contains a secret.
    pub require_private_config: bool,
    /// The drbd.conf options given on the command line, to pass on to drbdsetup.
    pub setup: Vec<SetupOption>,
    pub verb: Verb,
    /// The positional arguments: `RESOURCE`, `RESOURCE/VOLUME` or `all`.
    pub resources: Vec<String>,
}

/// An option that every drbdadm command accepts.
struct GeneralOption {
    long: &'static str,
    short: Option<char>,
    /// The placeholder for the option's value, or `None` for a flag.
    value: Option<&'static str>,
    help: &'static str,
}

const fn general(
    long: &'static str,
    short: char,
    value: Option<&'static str>,
    help: &'static str,
) -> GeneralOption {
    GeneralOption { long, short: Some(short), value, help }
}

/// The option that passes its value on to drbdsetup (`-W`).
const SETUP_OPTION: &str = "setup-option";

/// The general options, in the order of drbd-utils' help.
const GENERAL: &[GeneralOption] = &[
    general("stacked", 'S', None, "Operate on stacked resources"),
    general("dry-run", 'd', None, "Print the calls without running them"),
    general("verbose", 'v', None, "Print each call; for dump, also show inherited options"),
    general("config-file", 'c', Some("FILE"), "Read this configuration instead of /etc/drbd.conf"),
    general(
        "config-to-test",
        't',
        Some("FILE"),
        "For dump and sh-nop: also check this file as part of the configuration",
    ),
    general("drbdsetup", 's', Some("PATH"), "Accepted and ignored"),
    general("drbdmeta", 'm', Some("PATH"), "Accepted and ignored"),
    general("drbd-proxy-ctl", 'p', Some("PATH"), "Accepted and ignored"),
    general("sh-varname", 'n', Some("NAME"), "Accepted and ignored"),
    general("peer", 'P', Some("HOST"), "Use this host section as the peer, if there are several"),
    general("version", 'V', None, "Print versions"),
    general(
        SETUP_OPTION,
        'W',
        Some("OPTION"),
        "Pass an option to drbdsetup: -W--c-max-rate=10M, or just --c-max-rate=10M",
    ),
    general("help", 'h', None, "Print help"),
    GeneralOption {
        long: "require-private-config",
        short: None,
        value: None,
        help: "Refuse a world-readable configuration file that contains a secret",
    },
];

/// The clap id of the positional resource arguments.
const RESOURCES: &str = "RESOURCE";

/// Parses a sector number, which may have a size suffix such as `4M`.
pub fn sector(text: &str) -> Result<u64, String> {
    value::number(text, Scale::Sectors).ok_or_else(|| format!("`{text}` is not a number of sectors"))
}

impl Cli {
    /// For `set-gi`: the generation identifiers to set, which follow the resource name.
    pub fn generations(&self) -> Option<&str> {
        (self.verb == Verb::SetGi).then(|| self.resources.get(1).map(String::as_str)).flatten()
    }

    /// The positional arguments that name resources.
    pub fn names(&self) -> &[String] {
        match self.verb {
            Verb::SetGi => &self.resources[..self.resources.len().min(1)],
            _ => &self.resources,
        }
    }

    fn new(verb: Verb, matches: &ArgMatches) -> Result<Self, String> {
        let path = |name: &str| matches.get_one::<PathBuf>(name).cloned();
        let place = |name: &str| {
            let text = matches.try_get_one::<String>(name).ok().flatten();
            text.map(|text| sector(text)).transpose()
        };
        Ok(Self {
            config_file: path("config-file"),
            config_to_test: path("config-to-test"),
            stacked: matches.get_flag("stacked"),
            peer: matches.get_one("peer").cloned(),
            dry_run: matches.get_flag("dry-run"),
            verbose: matches.get_flag("verbose"),
            force: is_yes(matches, "force")?,
            connect_params: ConnectParams {
                discard_my_data: is_yes(matches, "discard-my-data")?,
                tentative: is_yes(matches, "tentative")?,
            },
            clear_bitmap: is_yes(matches, "clear-bitmap")?,
            start: place("start")?,
            stop: place("stop")?,
            json: is_given(matches, "json"),
            skip_disk: is_given(matches, "skip-disk"),
            skip_net: is_given(matches, "skip-net"),
            require_private_config: matches.get_flag("require-private-config"),
            setup: match verb.setup() {
                Some(setup) => command_line::settings(setup, matches)?,
                None => Vec::new(),
            },
            verb,
            resources: matches.get_many(RESOURCES).into_iter().flatten().cloned().collect(),
        })
    }
}

/// What drbdadm does after parsing its command line: run a command, or print a text and exit.
#[derive(Debug)]
pub enum Parsed {
    /// The command line is valid, and drbdadm runs this command.
    Run(Box<Cli>),
    /// Print help, a version or an error, and exit.
    Exit {
        /// The help, version or error text. It goes to stdout if the exit status is 0, and to stderr
        /// otherwise.
        text: String,
        status: u8,
    },
}

/// The `--version` output in the format of drbdadm 9.22.
pub const VERSION: &str = "DRBDADM_API_VERSION=1\nDRBD_KERNEL_VERSION_CODE=0x08040b\nDRBDADM_VERSION_CODE=0x091600\n\
                       DRBDADM_VERSION=9.22.0\n";

/// A command line split into the subcommand and all other arguments.
#[derive(Debug, Default)]
struct SplitArgs {
    verb: Option<String>,
    others: Vec<OsString>,
}

impl SplitArgs {
    /// Extracts the subcommand, and removes `--` and `-W`. A subcommand's options may precede it, as DRBD 8.3
    /// required.
    fn split(args: Vec<OsString>) -> Self {
        let mut sorted = Self::default();
        let mut args = args.into_iter();
        let mut may_be_value = false;
        while let Some(arg) = args.next() {
            let word = arg.to_string_lossy().into_owned();
            let is_verb = !word.starts_with('-') && (!may_be_value || Verb::from_str(&word, false).is_ok());
            may_be_value = false;
            if word == "--" {
                continue;
            }
            if sorted.verb.is_none() && is_verb {
                sorted.verb = Some(word);
                continue;
            }
            if let Some(handed) = word.strip_prefix("-W").or_else(|| word.strip_prefix("--setup-option=")) {
                let handed = if handed.is_empty() { args.next() } else { Some(handed.into()) };
                sorted.others.extend(handed);
                continue;
            }
            let option = option_of(&word);
            sorted.others.push(arg);
            match option {
                Some((general, true)) if general.long == SETUP_OPTION => {
                    sorted.others.pop();
                    sorted.others.extend(args.next());
                }
                Some((_, true)) => sorted.others.extend(args.next()),
                Some(_) => {}
                None => may_be_value = word.starts_with("--") && !word.contains('='),
            }
        }
        sorted
    }
}

/// Finds the general option that `word` names, or the last one in a group of short options. Also returns
/// whether its value is the next argument.
fn option_of(word: &str) -> Option<(&'static GeneralOption, bool)> {
    if let Some(name) = word.strip_prefix("--") {
        let general = GENERAL.iter().find(|general| general.long.starts_with(name))?;
        return Some((general, general.value.is_some()));
    }
    let letters = word.strip_prefix('-')?;
    let of = |letter| GENERAL.iter().find(|general| general.short == Some(letter));
    let last = letters.len().checked_sub(1)?;
    let taking = letters.char_indices().find(|(_, letter)| of(*letter).is_some_and(|g| g.value.is_some()));
    match taking {
        Some((place, letter)) => Some((of(letter)?, place == last)),
        None => Some((of(letters.chars().next_back()?)?, false)),
    }
}

/// Parses the arguments that follow the program name.
pub fn parse(args: Vec<OsString>) -> Parsed {
    let refused = |text: String| Parsed::Exit { text, status: super::EXIT_USAGE };
    let mut words = SplitArgs::split(args);
    let is_help = words.verb.as_deref() == Some("help");
    if is_help {
        words = SplitArgs::split(words.others);
    }
    let Some(word) = &words.verb else {
        let matches = general_command("drbdadm").try_get_matches_from(words.others);
        return match matches {
            Ok(matches) if matches.get_flag("version") => {
                Parsed::Exit { text: crate::drbdadm_version(), status: 0 }
            }
            Ok(matches) if is_help || matches.get_flag("help") => {
                Parsed::Exit { text: overview(), status: 0 }
            }
            Ok(_) => refused(format!("{}\nNo command specified\n", overview())),
            Err(error) => refused(format!("drbdadm: {}\ntry 'drbdadm help'\n", usage_error_text(&error))),
        };
    };
    let Ok(verb) = Verb::from_str(word, false) else {
        let verbs = Verb::value_variants().iter().map(|verb| verb.word()).collect::<Vec<_>>();
        let hint = match conf::nearest(word, verbs.iter().map(String::as_str)) {
            Some(near) => format!("Did you mean '{near}'?"),
            None => "try 'drbdadm help'".to_owned(),
        };
        return refused(format!("drbdadm: Unknown command '{word}'\n{hint}\n"));
    };
    if is_help {
        return Parsed::Exit { text: help(verb), status: 0 };
    }
    let wrong = |why: String| refused(format!("drbdadm {word}: {why}\ntry 'drbdadm help {word}'\n"));
    match verb_command(verb).try_get_matches_from(words.others) {
        Ok(matches) if matches.get_flag("help") => Parsed::Exit { text: help(verb), status: 0 },
        Ok(matches) if matches.get_flag("version") => {
            Parsed::Exit { text: crate::drbdadm_version(), status: 0 }
        }
        Ok(matches) => match Cli::new(verb, &matches) {
            Ok(cli) => Parsed::Run(Box::new(cli)),
            Err(why) => wrong(why),
        },
        Err(error) => wrong(usage_error_text(&error)),
    }
}

fn general_arguments() -> impl Iterator<Item = Arg> {
    GENERAL.iter().map(|general| {
        let arg = Arg::new(general.long).long(general.long).short(general.short).help(general.help);
        match general.value {
            None => arg.action(ArgAction::SetTrue),
            Some("FILE") => {
                arg.value_name("FILE").value_parser(value_parser!(PathBuf)).value_hint(ValueHint::FilePath)
            }
            Some(value) => arg.value_name(value),
        }
    })
}

fn general_command(name: &'static str) -> Command {
    command_line::command(name).args(general_arguments())
}

/// The options specific to `verb`.
fn own_arguments(verb: Verb) -> Vec<Arg> {
    let extras = verb.extras().map(command_line::extra_argument);
    extras.chain(verb.setup().into_iter().flat_map(command_line::option_arguments)).collect()
}

fn verb_command(verb: Verb) -> Command {
    let resources = Arg::new(RESOURCES).value_name("RES[/VOL]|all").num_args(0..);
    general_command("drbdadm").args(own_arguments(verb)).arg(resources)
}

/// The `USAGE:` line and the general options, in the format that drbd-utils' shell completions parse.
fn usage(words: &str) -> String {
    let mut text = format!("\nUSAGE: drbdadm {words} [OPTION...] {{all|RESOURCE...}}\n\nGENERAL OPTIONS:\n");
    for general in GENERAL {
        let value = if general.value.is_some() { "=..." } else { "" };
        let short =
            general.short.map(|letter| format!(", -{letter}{}", if value.is_empty() { "" } else { " ..." }));
        let names = format!("--{}{value}{}", general.long, short.unwrap_or_default());
        text += &format!("  {names:<32}{}\n", general.help);
    }
    text
}

/// The output of `drbdadm help`.
fn overview() -> String {
    let mut text = usage("COMMAND") + "\nCOMMANDS:\n";
    for verb in Verb::value_variants().iter().filter(|verb| verb.group() == Group::General) {
        text += &format!("  {:<22}{}\n", verb.word(), verb.help());
    }
    text + "\n'drbdadm help COMMAND' has the options of a command.\n"
}

/// The output of `drbdadm help COMMAND`.
fn help(verb: Verb) -> String {
    let mut text = format!("{}\n{}\n", usage(&verb.word()), verb.help());
    let own = own_arguments(verb);
    if !own.is_empty() {
        text += &format!("\nOPTIONS FOR {}:\n{}", verb.word(), command_line::options_text(&own));
    }
    text
}

/// The complete clap definition, for the manual page and completions.
pub fn command_line() -> Command {
    let subcommands = Verb::value_variants().iter().map(|&verb| {
        // clap requires `'static` names.
        Command::new(&*verb.word().leak())
            .about(verb.help())
            .hide(matches!(verb.group(), Group::Daemon | Group::Scripts))
            .args(own_arguments(verb))
            .arg(
                Arg::new(RESOURCES)
                    .value_name("RES[/VOL]|all")
                    .num_args(0..)
                    .help("Resources, or volumes of them"),
            )
    });
    command_line::command("drbdadm")
        .about("Manage the DRBD resources defined in /etc/drbd.conf")
        .args(general_arguments().map(|arg| arg.global(true)))
        .after_help(
            "Options may appear anywhere on the command line; `drbdadm -- --overwrite-data-of-peer primary all` is \
             accepted as in DRBD 8.3.",
        )
        .subcommand_required(true)
        .subcommands(subcommands)
}

#[cfg(test)]
mod tests {
    use super::{Cli, Parsed, Verb, command_line, parse};

    fn parsed(line: &str) -> Parsed {
        parse(line.split_whitespace().map(Into::into).collect())
    }

    fn cli(line: &str) -> Cli {
        match parsed(line) {
            Parsed::Run(cli) => *cli,
            Parsed::Exit { text, .. } => panic!("{line}: {text}"),
        }
    }

    #[test]
    fn the_spellings_of_a_forced_primary() {
        for line in [
            "-- --overwrite-data-of-peer primary all",
            "primary --force all",
            "primary --force=yes all",
            "--force primary all",
            "primary all --overwrite-data-of-peer",
            "-W--force primary all",
            "primary --setup-option --force all",
        ] {
            let cli = cli(line);
            assert!(cli.force && cli.verb == Verb::Primary && cli.resources == ["all"], "{line}");
        }
        assert!(!cli("primary --force=no all").force);
        assert!(cli("-- --discard-my-data connect r0").connect_params.discard_my_data);
        assert!(cli("connect --discard-my-data r0").connect_params.discard_my_data);
    }

    #[test]
    fn options_may_precede_the_command_and_be_abbreviated() {
        for line in
            ["-dc up up r0", "--config-f up --dry up r0", "up r0 -d --config-file=up", "-cup -d up r0"]
        {
            let cli = cli(line);
            assert_eq!(
                (cli.verb, cli.dry_run, cli.resources.join(" ")),
                (Verb::Up, true, "r0".into()),
                "{line}"
            );
            assert_eq!(cli.config_file.as_deref(), Some("up".as_ref()), "{line}");
        }
        let cli = cli("-- --start 4M verify r0");
        assert_eq!((cli.start, cli.resources.join(" ")), (Some(8192), "r0".into()));
    }

    #[test]
    fn usage_errors_exit_with_1_and_give_a_hint() {
        for (line, expected) in [
            ("primry r0", "drbdadm: Unknown command 'primry'\nDid you mean 'primary'?\n"),
            ("frobnicate", "drbdadm: Unknown command 'frobnicate'\ntry 'drbdadm help'\n"),
            ("help frobnicate", "drbdadm: Unknown command 'frobnicate'\ntry 'drbdadm help'\n"),
            (
                "secondary --force r0",
                "drbdadm secondary: unrecognized option '--force'\ntry 'drbdadm help secondary'\n",
            ),
            ("up -q r0", "drbdadm up: invalid option -- 'q'\ntry 'drbdadm help up'\n"),
            ("up -c", "drbdadm up: option '--config-file' requires an argument\ntry 'drbdadm help up'\n"),
            ("--bogus", "drbdadm: unrecognized option '--bogus'\ntry 'drbdadm help'\n"),
        ] {
            let Parsed::Exit { text, status: 1 } = parsed(line) else { panic!("{line}") };
            assert_eq!(text, expected);
        }
        let Parsed::Exit { text, status: 1 } = parsed("") else { panic!() };
        assert!(text.ends_with("\nNo command specified\n"), "{text}");
    }

    #[test]
    fn help_has_the_format_that_upstream_completions_parse() {
        for line in ["help", "--help", "-h", "help up", "up --help", "-V", "up -V"] {
            assert!(matches!(parsed(line), Parsed::Exit { status: 0, .. }), "{line}");
        }
        let Parsed::Exit { text, .. } = parsed("help connect") else { panic!() };
        let own = text.split("OPTIONS FOR connect:\n").nth(1).unwrap();
        assert!(own.starts_with("  --discard-my-data[=...] "), "{text}");
        assert!(own.contains("\n  --ping-int=... "), "{text}");
        command_line().debug_assert();
    }
}
