//! The command line of `lockstep status`.

use std::ffi::OsString;
use std::process::ExitCode;
use std::time::Duration;

use clap::{CommandFactory, Parser};
use observe::Severity;
use observe::condition::{self, Code};

use crate::collect::collect;
use crate::render::{self, Layout};
use crate::watch::watch;

/// The exit status UNKNOWN of monitoring plugins, which they also use for a wrong command line.
const UNKNOWN: u8 = 3;

/// Show mirrors, cluster, file systems and volumes, worst first
///
/// Asks every daemon on this host, compares the answers with the configuration, and says for each problem why it
/// is one and what to do next. It changes nothing, and does not hang on a stopped daemon or a dead mount.
#[derive(Parser)]
#[command(
    name = "lockstep status",
    after_help = "Exit status: 0 ok, 1 warning, 2 critical, 3 unknown or a wrong command line."
)]
struct Arguments {
    /// Print one JSON document, with all metrics
    #[arg(long)]
    json: bool,
    /// Show a live full-screen view with throughput and events; q quits
    #[arg(short, long, conflicts_with = "json")]
    watch: bool,
    /// Time between updates of --watch
    #[arg(long, value_name = "SECONDS", default_value = "1", value_parser = seconds, requires = "watch")]
    interval: Duration,
    /// How long to wait for a daemon
    #[arg(long, value_name = "SECONDS", default_value = "3", value_parser = seconds)]
    timeout: Duration,
    /// Describe a condition, such as mirror-split-brain
    #[arg(long, value_name = "CODE", exclusive = true, value_parser = code)]
    explain: Option<&'static Code>,
}

/// The clap definition of `lockstep status`, from which the manual page and shell completions are generated.
pub fn command_line() -> clap::Command {
    Arguments::command()
}

pub fn status(args: Vec<OsString>) -> ExitCode {
    let arguments: Arguments = cli::parse(args, UNKNOWN);
    if arguments.watch {
        let Err(error) = watch(arguments.interval, arguments.timeout) else { return ExitCode::SUCCESS };
        eprintln!("lockstep status: {error}");
        return ExitCode::from(UNKNOWN);
    }
    let layout = Layout::detect();
    if let Some(code) = arguments.explain {
        let meaning = layout.paragraph("", code.meaning);
        let action = layout.paragraph("", &code.general_action());
        print!("{} ({})\n\n{meaning}\n{action}", code.code, code.severity);
        return ExitCode::SUCCESS;
    }
    let status = collect(arguments.timeout);
    if arguments.json {
        println!("{}", serde_json::to_string_pretty(&status).expect("all keys are strings"));
    } else {
        print!("{}", render::screen(&status, layout));
    }
    ExitCode::from(match status.severity {
        Severity::Ok | Severity::Info => 0,
        Severity::Warning => 1,
        Severity::Critical => 2,
        Severity::Unknown => UNKNOWN,
    })
}

/// Parses a duration in seconds, from 0.01 to one day.
pub fn seconds(text: &str) -> Result<Duration, &'static str> {
    let seconds = text.parse().ok().filter(|seconds| (0.01..=86_400.0).contains(seconds));
    seconds.map(Duration::from_secs_f64).ok_or("expected a number of seconds from 0.01 to 86400")
}

fn code(text: &str) -> Result<&'static Code, String> {
    condition::ALL.iter().find(|code| code.code == text).ok_or_else(|| {
        let codes = || condition::ALL.iter().map(|code| code.code);
        match conf::nearest(text, codes()) {
            Some(nearest) => format!("did you mean `{nearest}`?"),
            None => format!("the codes are {}", codes().collect::<Vec<_>>().join(", ")),
        }
    })
}
