//! Turns the end of an agent's process into an [`Outcome`].

use std::io;
use std::process::Command;
use std::time::Duration;

use cluster_model::{Agent, Attributes, ExecutionStatus, Outcome, exit_code};

use crate::subprocess::{Output, run_to_completion};

/// Agents start a line with this to say why they failed.
pub const EXIT_REASON_PREFIX: &str = "ocf-exit-reason:";

const REASON_CHARS_MAX: usize = 300;

pub fn done(exit_code: i32, reason: impl Into<String>) -> Outcome {
    Outcome { exit_code, reason: reason.into(), ..Outcome::default() }
}

pub fn not_installed(agent: &Agent) -> Outcome {
    let reason = format!("the resource agent {agent} is not installed");
    Outcome { execution: ExecutionStatus::NotInstalled, ..done(exit_code::INSTALLED, reason) }
}

pub fn timed_out(reason: impl Into<String>) -> Outcome {
    Outcome { execution: ExecutionStatus::Timeout, ..done(exit_code::GENERIC, reason) }
}

/// Runs `command`, and also returns its output. The exit code is the program's own.
pub fn execute(command: &mut Command, timeout: Duration, parameters: &Attributes) -> (Outcome, Output) {
    let ended = match run_to_completion(command, "", timeout) {
        Ok(ended) => ended,
        Err(why) => {
            let (code, execution) = match why.kind() {
                io::ErrorKind::NotFound => (exit_code::INSTALLED, ExecutionStatus::NotInstalled),
                io::ErrorKind::PermissionDenied => (exit_code::PERM, ExecutionStatus::Error),
                _ => (exit_code::GENERIC, ExecutionStatus::Error),
            };
            let reason = format!("{}: {why}", command.get_program().display());
            return (Outcome { execution, ..done(code, reason) }, Output::default());
        }
    };
    let output = ended.redacted_output(parameters);
    let outcome = match ended.status.map(|status| (status, status.code())) {
        Some((_, Some(code))) => done(code, reason(&output)),
        Some((status, None)) => {
            Outcome { execution: ExecutionStatus::Error, ..done(exit_code::GENERIC, status.to_string()) }
        }
        None => timed_out(reason(&output)),
    };
    (outcome, ended.output)
}

/// The last exit reason in `output`, or else its end, in one line.
pub fn reason(output: &str) -> String {
    let printable = |text: &str| text.replace(char::is_control, " ").trim().to_owned();
    if let Some((_, rest)) = output.rsplit_once(EXIT_REASON_PREFIX) {
        return printable(rest.lines().next().unwrap_or_default()).chars().take(REASON_CHARS_MAX).collect();
    }
    let lines: Vec<String> = output.lines().map(printable).filter(|line| !line.is_empty()).collect();
    let line = lines.join("; ");
    line.chars().skip(line.chars().count().saturating_sub(REASON_CHARS_MAX)).collect()
}
