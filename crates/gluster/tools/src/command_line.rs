//! Options before the command.

use std::path::PathBuf;
use std::time::Duration;

use clap::{Arg, ArgAction, Command};
use cli::Keyword;

use crate::conversation::Failure;
use crate::patterns::{self, unrecognized};

/// `gluster --version`.
const VERSION: &str =
    concat!("glusterfs 10.3\nLockstep ", env!("CARGO_PKG_VERSION"), ", with the commands of GlusterFS 10.3");

#[derive(Clone, Copy)]
enum Action {
    Mode,
    Xml,
    Force,
    AcceptLoss,
    Timeout,
    Socket,
    Help,
    Print(&'static str),
    Ignore,
    RemoteHost,
}

/// Long options. As in the original they may stand anywhere, and take a value only after `=`.
const OPTIONS: &[Keyword<Action>] = &[
    Keyword::new("mode=script|interactive", "With `script`, do not ask for confirmation", Action::Mode),
    Keyword::new("xml", "Print XML", Action::Xml),
    Keyword::new("wignore", "Accept new bricks as if `force` were given", Action::Force),
    Keyword::new(
        "accept-data-loss",
        "Change bricks even if the only current copy of a file is lost",
        Action::AcceptLoss,
    ),
    Keyword::new("timeout=SECONDS", "How long to wait for glusterd (default 120)", Action::Timeout),
    Keyword::new("glusterd-sock=PATH", "The socket of glusterd", Action::Socket),
    Keyword::new("print-logdir", "Print the log directory", Action::Print("/var/log/glusterfs")),
    Keyword::new("print-statedumpdir", "Print the state dump directory", Action::Print("/var/run/gluster")),
    Keyword::new("version", "Print the version", Action::Print(VERSION)),
    Keyword::new("help", "Print help", Action::Help),
    Keyword::new("log-file=FILE", "Ignored", Action::Ignore),
    Keyword::new("log-level=LEVEL", "Ignored", Action::Ignore),
    Keyword::new("nolog", "Ignored", Action::Ignore),
    Keyword::new("wignore-partition", "Ignored", Action::Ignore),
    Keyword::new("inet6", "Ignored", Action::Ignore),
    Keyword::new("remote-host=HOST", "Refused: glusterd accepts local commands only", Action::RemoteHost),
];

/// The parser's tables of options and commands, in the form that help, manual page and completions need.
pub fn command_line() -> Command {
    let options = OPTIONS.iter().map(|row| {
        let arg = Arg::new(row.name()).long(row.name()).help(row.help);
        match row.syntax.split_once('=') {
            Some((_, value)) => arg.value_name(value).require_equals(true),
            None => arg.action(ArgAction::SetTrue),
        }
    });
    Command::new("gluster")
        .about("Manage the servers and volumes of a GlusterFS pool")
        .after_help("Without a command, commands are read from standard input. Words may be abbreviated.")
        .disable_help_flag(true)
        .disable_help_subcommand(true)
        .args(options)
        .subcommands(patterns::commands())
}

/// Exit status after an unknown option.
const OPTION_UNKNOWN: u8 = 255;

/// How long an answer may take.
const TIMEOUT: Duration = Duration::from_secs(120);

/// What was given.
#[derive(Clone, Debug)]
pub struct Options {
    /// `--mode=script`: nothing is asked.
    pub is_script: bool,
    /// `--xml`.
    pub is_xml: bool,
    /// `--wignore`: new bricks are taken also where it is unwise.
    pub is_forced: bool,
    /// `--accept-data-loss`.
    pub accepts_loss: bool,
    /// `--glusterd-sock`.
    pub socket: PathBuf,
    /// `--timeout`.
    pub timeout: Duration,
}

impl Options {
    /// Reads them, and leaves the command's words. None, if one of them was all there was to do.
    ///
    /// # Errors
    /// If one is unknown.
    pub fn read(words: &[String]) -> Result<Option<(Self, Vec<String>)>, Failure> {
        let mut options = Self {
            is_script: false,
            is_xml: false,
            is_forced: false,
            accepts_loss: false,
            socket: gluster_format::management::GLUSTERD_SOCKET.into(),
            timeout: TIMEOUT,
        };
        let mut rest = Vec::new();
        for word in words {
            let Some(option) = word.strip_prefix("--") else {
                rest.push(word.clone());
                continue;
            };
            let (name, value) = option.split_once('=').unwrap_or((option, ""));
            match cli::find(OPTIONS, name).map(|row| row.action) {
                Some(Action::Print(text)) => return Self::say(text),
                Some(Action::Help) => {
                    return Self::say(
                        format!("{}{}", patterns::OVERVIEW, command_line().render_help()).trim_end(),
                    );
                }
                Some(Action::Xml) => options.is_xml = true,
                Some(Action::Force) => options.is_forced = true,
                Some(Action::AcceptLoss) if value.is_empty() => options.accepts_loss = true,
                Some(Action::Mode) if matches!(value, "script" | "interactive") => {
                    options.is_script = value == "script"
                }
                Some(Action::Socket) => options.socket = value.into(),
                Some(Action::Timeout) => {
                    let seconds = value.parse().ok().filter(|seconds| *seconds > 0);
                    let refused = || Failure::Refused("timeout value should be a positive integer".into());
                    options.timeout = Duration::from_secs(seconds.ok_or_else(refused)?);
                }
                Some(Action::Ignore) => {}
                Some(Action::RemoteHost) => {
                    let text = "--remote-host: glusterd takes commands on its own server only";
                    return Err(Failure::Refused(text.into()));
                }
                Some(Action::Mode | Action::AcceptLoss) | None => {
                    return Err(unrecognized(&format!("unrecognized option --{option}"), OPTION_UNKNOWN));
                }
            }
        }
        Ok(Some((options, rest)))
    }

    fn say<T>(text: &str) -> Result<Option<T>, Failure> {
        println!("{text}");
        Ok(None)
    }
}
