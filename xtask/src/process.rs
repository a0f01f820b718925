//! Runs other programs, with errors that name the command.

use std::ffi::OsStr;
use std::io::{BufRead, BufReader, Write};
use std::path::Path;
use std::process::{Command, Stdio};

use anyhow::{Context, bail};

/// A command that runs the current cargo in `root`.
pub fn cargo(root: &Path) -> Command {
    let mut command = Command::new(std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into()));
    // `cargo run` set these for xtask. Passing them on would make cargo rerun build scripts.
    for (variable, _) in std::env::vars_os() {
        if ["CARGO_MANIFEST_", "CARGO_PKG_"]
            .iter()
            .any(|prefix| variable.to_string_lossy().starts_with(prefix))
        {
            command.env_remove(variable);
        }
    }
    command.current_dir(root).stdin(Stdio::null());
    command
}

/// The command as a person would type it.
pub fn typed(command: &Command) -> String {
    let words = std::iter::once(command.get_program()).chain(command.get_args());
    words.map(OsStr::to_string_lossy).collect::<Vec<_>>().join(" ")
}

/// Runs the command, and returns whether it exited with status 0.
pub fn succeeds(command: &mut Command) -> anyhow::Result<bool> {
    let status = command.status().with_context(|| format!("cannot run `{}`", typed(command)))?;
    // A program that a signal has ended has printed no reason.
    if status.code().is_none() {
        eprintln!("`{}` ended with {status}", typed(command));
    }
    Ok(status.success())
}

/// Runs the command, and fails unless it exits with status 0.
pub fn run(command: &mut Command) -> anyhow::Result<()> {
    let status = command.status().with_context(|| format!("cannot run `{}`", typed(command)))?;
    if !status.success() {
        bail!("`{}` ended with {status}", typed(command));
    }
    Ok(())
}

/// Runs the command, and returns whether it succeeded and its standard output.
pub fn output(command: &mut Command) -> anyhow::Result<(bool, String)> {
    let output = command
        .stderr(Stdio::inherit())
        .output()
        .with_context(|| format!("cannot run `{}`", typed(command)))?;
    Ok((output.status.success(), String::from_utf8_lossy(&output.stdout).into_owned()))
}

/// Runs the command and prints its output as it arrives. Returns whether it succeeded, and the lines.
pub fn tee(command: &mut Command) -> anyhow::Result<(bool, Vec<String>)> {
    let mut child =
        command.stdout(Stdio::piped()).spawn().with_context(|| format!("cannot run `{}`", typed(command)))?;
    let mut lines = Vec::new();
    if let Some(stdout) = child.stdout.take() {
        for line in BufReader::new(stdout).split(b'\n') {
            let line = String::from_utf8_lossy(&line.context("reading the command's output")?).into_owned();
            // The command must run to completion even if standard output is closed.
            let _ = writeln!(std::io::stdout(), "{line}");
            lines.push(line);
        }
    }
    let status = child.wait().with_context(|| format!("waiting for `{}`", typed(command)))?;
    Ok((status.success(), lines))
}

/// Whether a program of that name is in PATH or in an sbin directory.
pub fn is_installed(program: &str) -> bool {
    let path = std::env::var_os("PATH").unwrap_or_default();
    std::env::split_paths(&path)
        .chain(["/usr/sbin".into(), "/sbin".into(), "/usr/local/sbin".into()])
        .any(|dir| dir.join(program).is_file())
}
