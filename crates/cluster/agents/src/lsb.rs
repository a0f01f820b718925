//! Init scripts (Linux Standard Base, "Init Script Actions").

use std::io::Read;
use std::path::Path;
use std::process::Command;

use cluster_model::{Call, Outcome, exit_code};

use crate::{Output, outcome, tools};

/// A script's header comment is looked for in so many bytes.
const HEADER_BYTES_MAX: u64 = 16 * 1024;

pub fn run(script: &Path, call: &Call) -> (Outcome, Output) {
    let action = if call.action == "monitor" { "status" } else { &call.action };
    if action == "notify" {
        return (outcome::done(exit_code::SUCCESS, ""), Output::default());
    }
    let mut command = Command::new(script);
    tools::prefer(&mut command);
    let (mut outcome, output) = outcome::execute(command.arg(action), call.timeout, &call.parameters);
    if outcome.execution == cluster_model::ExecutionStatus::Done {
        outcome.exit_code = to_ocf(action, outcome.exit_code);
    }
    (outcome, output)
}

fn to_ocf(action: &str, code: i32) -> i32 {
    match (action, code) {
        // Dead with a pid file, dead with a lock file, and not running.
        ("status", 1..=3) => exit_code::NOT_RUNNING,
        ("status", 150) => exit_code::INSTALLED,
        ("status", 151) => exit_code::PERM,
        ("status", 4..) | (_, 8..) => exit_code::GENERIC,
        _ => code,
    }
}

/// The `Short-Description` in a script's header.
pub fn description(script: &Path) -> Option<String> {
    let mut header: Vec<u8> = Vec::new();
    std::fs::File::open(script).ok()?.take(HEADER_BYTES_MAX).read_to_end(&mut header).ok()?;
    let header = String::from_utf8_lossy(&header);
    header.lines().find_map(|line| Some(line.strip_prefix("# Short-Description:")?.trim().to_owned()))
}

#[cfg(test)]
mod tests {
    use super::to_ocf;

    #[test]
    fn status_has_its_own_exit_codes() {
        assert_eq!(
            [0, 1, 2, 3, 4, 7, 8, 150, 151].map(|code| to_ocf("status", code)),
            [0, 7, 7, 7, 1, 1, 1, 5, 4]
        );
        assert_eq!([0, 1, 3, 5, 7, 8, 150].map(|code| to_ocf("start", code)), [0, 1, 3, 5, 7, 1, 1]);
    }
}
