//! A seeded mutation fuzzer for stable Rust. The same seed produces the same inputs on every machine.
//!
//! It first runs the files in `corpus/TARGET/` unchanged, so past failures serve as regression tests, and
//! then mutations of them until the time is up. An input that makes the target panic, hang or use too much
//! memory is saved (minimized, unless it hangs), and the exit status is 1. In an instrumented build, inputs
//! that reach new coverage are mutated further.

mod corpus;
mod coverage;
mod execute;
mod memory;
mod mutate;
mod random;
mod reduce;
mod search;
mod targets;

use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

use clap::Parser;

use targets::{TARGETS, Target};

#[derive(Parser)]
#[command(about, version)]
struct Cli {
    /// The target to fuzz; see --list
    #[arg(required_unless_present = "list")]
    target: Option<String>,
    /// How long to run, in seconds of CPU time
    #[arg(long, default_value_t = 10)]
    seconds: u64,
    /// The seed for the mutations
    #[arg(long, default_value_t = 0)]
    seed: u64,
    /// Run only this input, without mutations
    #[arg(long, value_name = "FILE")]
    input: Option<PathBuf>,
    /// List the targets, one per line
    #[arg(long)]
    list: bool,
}

fn main() -> ExitCode {
    let cli = Cli::parse();
    if cli.list {
        for target in TARGETS {
            println!("{:18} {}", target.name, target.reads);
        }
        return ExitCode::SUCCESS;
    }
    let name = cli.target.unwrap_or_default();
    let Some(target) = TARGETS.iter().find(|target| target.name == name) else {
        eprintln!("fuzz: unknown target `{name}`; `--list` shows them");
        return ExitCode::from(2);
    };
    let result = match cli.input {
        Some(path) => std::fs::read(path).map_err(Into::into).map(|input| replay(target, &input)),
        None => search::run(target, Duration::from_secs(cli.seconds), cli.seed),
    };
    match result {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::FAILURE,
        Err(error) => {
            eprintln!("fuzz {name}: {error:#}");
            ExitCode::FAILURE
        }
    }
}

/// Runs the fuzz target on one input without catching panics, so that a panic's message is printed.
fn replay(target: &Target, input: &[u8]) -> bool {
    (target.run)(input);
    println!("fuzz {}: {} bytes read without a panic", target.name, input.len());
    true
}
