//! The writer that runs inside a server. It prints a line for each acknowledged write before it continues, and
//! ends after SIGTERM.

mod device;
mod records;
mod scatter;
mod termination;
mod versions;

use std::fs::File;
use std::io::{self, Write};
use std::path::{Path, PathBuf};

use clap::Parser;

#[derive(Parser)]
#[command(name = "checked-writer", args_override_self = true)]
enum Command {
    /// Append numbered records to a file or a device, after the last whole one. An error ends the writer
    Records(records::Options),
    /// Print how many records are whole, without a gap
    Count(records::Place),
    /// Overwrite random blocks of a device from several threads, and flush now and then. An error ends the writer
    Scatter(scatter::Options),
    /// Create files and replace others, and go on after errors
    Files(versions::Files),
    /// Overwrite the blocks of devices in turn, and go on after errors
    Blocks(versions::Blocks),
    /// Write one large file
    Large { directory: PathBuf },
    /// Find the whole copies of what `files`, `blocks` and `large` have written, in trees and disk images
    Scan { paths: Vec<PathBuf> },
}

fn main() -> anyhow::Result<()> {
    match Command::parse() {
        Command::Records(options) => records::write(&options),
        Command::Count(place) => report(&records::count(&place)?.to_string()),
        Command::Scatter(options) => scatter::write(&options),
        Command::Files(files) => files.write(),
        Command::Blocks(blocks) => blocks.write(),
        Command::Large { directory } => versions::write_large(&directory),
        Command::Scan { paths } => paths.iter().try_for_each(|path| versions::scan(path)),
    }
}

/// Prints a line with one write(2), so that the lines of writers that share a file do not mix.
fn report(line: &str) -> anyhow::Result<()> {
    Ok(io::stdout().write_all(format!("{line}\n").as_bytes())?)
}

/// Creates or truncates a file, and makes its contents durable.
fn write_synced(path: &Path, contents: &[u8]) -> io::Result<()> {
    let mut file = File::create(path)?;
    file.write_all(contents)?;
    file.sync_all()
}

/// Makes the names in a directory durable.
fn sync_directory(directory: &Path) -> io::Result<()> {
    File::open(directory)?.sync_all()
}
