//! Runs the programs and scripts that prepare a session.

use std::io::Write;
use std::process::{Command, Stdio};

use anyhow::{Context, bail};

/// Returns what the command has printed. If it fails, that is the error.
pub fn run(command: &mut Command, input: &str) -> anyhow::Result<String> {
    let program = command.get_program().display().to_string();
    command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut child = command.spawn().with_context(|| program.clone())?;
    // A program that does not read has failed, and says why.
    let _ = child.stdin.take().map(|mut stdin| stdin.write_all(input.as_bytes()));
    let output = child.wait_with_output()?;
    let stdout = String::from_utf8_lossy(&output.stdout).into_owned();
    if output.status.success() {
        return Ok(stdout);
    }
    let printed = String::from_utf8_lossy(&output.stderr).into_owned() + &stdout;
    match printed.trim() {
        "" => bail!("{program}: {}", output.status),
        message => bail!("{message}"),
    }
}
