//! `lockstep bundle`: a support archive with secrets removed (docs/bundle.md).
//!
//! Everything is collected by child processes, files included: a thread that is stuck on a dead mount would keep this
//! process from exiting. Nothing is written to disk before it is redacted.

#![forbid(unsafe_code)]

mod archive;
mod child;
mod files;
mod redact;
mod sources;

use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, ensure};
use clap::{CommandFactory, Parser};
use serde::{Deserialize, Serialize};
use signal_hook::consts::{SIGHUP, SIGINT, SIGTERM};

use child::Runner;

/// The size limit for one file or one command's output in a support archive.
const ITEM_BYTES_MAX: usize = 2 << 20;

/// Write a support archive with secrets removed
///
/// Collects this server's configuration, logs, versions and status into a tar.gz that only its owner can read.
/// manifest.json in it lists what was collected, truncated or left out. Host names, addresses and file names are kept.
///
/// Exit status: 0 if the archive was written, 1 if not, 2 for a usage error, 128+N after signal N.
#[derive(Parser)]
#[command(name = "lockstep bundle", bin_name = "lockstep bundle", no_binary_name = true)]
struct Arguments {
    /// The archive, which must not exist [default: lockstep-bundle-HOST-TIME.tar.gz]
    #[arg(short, long, value_name = "FILE")]
    output: Option<PathBuf>,
    /// Collect files from a copied or mounted root directory, and run no commands
    #[arg(long, value_name = "DIR")]
    root: Option<PathBuf>,
    /// Time limit for each command and each directory
    #[arg(long, value_name = "SECONDS", default_value_t = 15, value_parser = clap::value_parser!(u64).range(1..=3600))]
    timeout: u64,
    /// Internal: print the files with this path prefix, without removing secrets
    #[arg(long, hide = true)]
    read: Option<PathBuf>,
}

/// One entry of a support archive: a collected file, or the output of a command.
#[derive(Default, Deserialize, Serialize)]
struct Item {
    /// The path of this entry inside the support archive.
    name: String,
    /// Where this entry of the support archive came from: a file's absolute path, or a command line.
    source: String,
    /// The text that goes into the support archive, or `None` if this file or output is left out.
    text: Option<String>,
    /// If this item is a key file, its contents. Redaction removes them wherever they occur in the support
    /// archive.
    key: Vec<u8>,
    /// Why this file or command output is incomplete or left out of the support archive.
    note: Option<String>,
    /// Whether reading this file or running this command failed or timed out, which makes `lockstep bundle`
    /// print a warning.
    failed: bool,
}

/// The clap definition of `lockstep bundle`, from which the manual page and shell completions are generated.
pub fn command_line() -> clap::Command {
    Arguments::command()
}

/// Runs `lockstep bundle`, which writes a support archive and prints its path.
pub fn bundle(args: Vec<OsString>) -> ExitCode {
    let arguments = Arguments::parse_from(args);
    if let Some(prefix) = &arguments.read {
        files::print(arguments.root.as_deref().unwrap_or(Path::new("/")), prefix);
        return ExitCode::SUCCESS;
    }
    let runner = Runner { timeout: Duration::from_secs(arguments.timeout), signal: Arc::default() };
    match create(&arguments, &runner) {
        Ok(path) => {
            println!("{}", path.display());
            ExitCode::SUCCESS
        }
        Err(error) => {
            eprintln!("lockstep bundle: {error:#}");
            runner.interruption().map_or(ExitCode::FAILURE, |signal| ExitCode::from(128 + signal))
        }
    }
}

fn create(arguments: &Arguments, runner: &Runner) -> anyhow::Result<PathBuf> {
    let now = jiff::Timestamp::now();
    let host = rustix::system::uname().nodename().to_string_lossy().into_owned();
    let name = format!("lockstep-bundle-{host}-{}", now.strftime("%Y%m%dT%H%M%SZ"));
    let path = arguments.output.clone().unwrap_or_else(|| format!("{name}.tar.gz").into());
    ensure!(!path.exists(), "{} exists; name a new file with --output", path.display());
    if let Some(root) = &arguments.root {
        ensure!(root.join("etc").is_dir(), "--root {}: expected a directory with etc/ in it", root.display());
    }
    for signal in [SIGINT, SIGTERM, SIGHUP] {
        signal_hook::flag::register_usize(signal, Arc::clone(&runner.signal), signal as usize)?;
    }
    let unwritable = || format!("cannot write {}", path.display());
    // The temporary file has mode 0600, and is removed on every early return.
    let file = tempfile::NamedTempFile::new_in(path.parent().unwrap_or(&path)).with_context(unwritable)?;

    let mut items = sources::collect(runner, arguments.root.as_deref())?;
    runner.check()?;
    let redactor = redact::Redactor::learn(&items)?;
    for item in &mut items {
        for text in [&mut item.name, &mut item.source].into_iter().chain(&mut item.text).chain(&mut item.note)
        {
            *text = redactor.redact(text);
        }
        runner.check()?;
    }
    archive::write(file.as_file(), &name, now, &items).with_context(unwritable)?;
    runner.check()?;
    file.persist_noclobber(&path).with_context(unwritable)?;
    summarize(&items);
    Ok(path)
}

fn summarize(items: &[Item]) {
    for item in items.iter().filter(|item| item.failed) {
        eprintln!("warning: {}: {}", item.source, item.note.as_deref().unwrap_or_default());
    }
    let included = items.iter().filter(|item| item.text.is_some()).count();
    eprintln!("{included} items collected, {} left out (see manifest.json).", items.len() - included);
    eprintln!("Known kinds of secrets are removed. Look through the archive before you share it.");
}
