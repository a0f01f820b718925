//! `cargo xtask`: the project's development tasks, from setup and tests to the packages.

#![forbid(unsafe_code)]

mod arm64;
mod bench;
mod book;
mod demo;
mod fuzz;
mod install;
mod old_glibc;
mod packages;
mod packaging;
mod process;
mod release;
mod setup;
mod staging;
mod suite;
mod tidy;
mod tools;
mod verify;
mod workspace;

use std::path::PathBuf;
use std::process::ExitCode;

use clap::{Parser, Subcommand};

use crate::workspace::{Profile, Workspace};

#[derive(Parser)]
#[command(name = "cargo xtask", bin_name = "cargo xtask", version, about, disable_help_subcommand = true)]
struct Cli {
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
    /// Install the missing Debian packages and tools for the named tasks (default: all tasks)
    Setup {
        /// Tasks: build, lab, demo, test, interop-…, bench
        what: Vec<String>,
        /// List what is missing without installing it
        #[arg(long)]
        list: bool,
    },
    /// Run the tutorial's setup in containers, and show it recovering from a power cut; or show a migration
    Demo {
        /// Which storage setup to demonstrate
        #[arg(value_enum, default_value_t)]
        plot: demo::Demo,
        /// Leave the servers running, and print how to log in and the address of the web console
        #[arg(long)]
        keep: bool,
    },
    /// Run the tests and checks that a change must pass
    Test(verify::Options),
    /// Check the dependency layers and the project's source conventions
    Tidy,
    /// Build both books, and check their links, lengths, quoted messages and named tests
    Book {
        /// Generate the reference pages with this lockstep binary instead of building one
        #[arg(long, value_name = "PROGRAM")]
        lockstep: Option<PathBuf>,
    },
    /// Test Lockstep against the originals, or against earlier releases
    Interop {
        /// Suite; see `cargo xtask interop --list`
        name: Option<String>,
        #[command(flatten)]
        options: Box<suite::InteropOptions>,
    },
    /// Simulate several nodes of an engine with a seeded clock, network and disk
    Sim {
        /// The subsystem to simulate: drbd, cluster, cluster-daemon, gfs2, gluster, gluster-scripts, glusterd
        engine: String,
        /// The number of seeds to run
        #[arg(long, required_unless_present = "seed", conflicts_with = "seed")]
        seeds: Option<u64>,
        /// The first seed
        #[arg(long, default_value_t = 0)]
        from: u64,
        /// The number of seeds to run in parallel
        #[arg(long, default_value_t = 1)]
        jobs: usize,
        /// Save the progress in this file, and resume from it
        #[arg(long, value_name = "FILE", conflicts_with = "seed")]
        state: Option<PathBuf>,
        /// Run one seed and print its trace
        #[arg(long)]
        seed: Option<u64>,
    },
    /// Inject faults repeatedly into lab servers under a verified load (as root)
    Campaign {
        /// The kind of fault: power-cuts, kills, volume-faults
        what: String,
        /// The number of faults to inject
        #[arg(long, default_value_t = 6)]
        count: usize,
        /// The random seed
        #[arg(long)]
        seed: Option<u64>,
    },
    /// Fuzz a decoder with libFuzzer
    Fuzz {
        /// `--list`, or a decoder with `--seconds N`, `--seed N` or `--input FILE`
        #[arg(required = true, allow_hyphen_values = true)]
        arguments: Vec<String>,
    },
    /// Benchmark Lockstep against comparable software on this machine
    Bench(bench::Arguments),
    /// Install the binary, its command links, the units and the manual pages
    Install {
        /// The destination: /usr/local, or a staging directory
        #[arg(long, value_name = "DIR")]
        prefix: PathBuf,
        #[command(flatten)]
        binary: Binary,
    },
    /// Build the Debian package, the RPM, and the CSI driver's image and Helm chart
    Package {
        #[command(flatten)]
        options: packaging::Options,
        #[command(flatten)]
        binary: Binary,
        /// Cross-build for arm64
        #[arg(long, conflicts_with = "binary")]
        arm64: bool,
    },
}

#[derive(clap::Args)]
struct Binary {
    /// Use this lockstep binary instead of making a release build
    #[arg(long, value_name = "FILE")]
    binary: Option<PathBuf>,
}

impl Binary {
    fn path(self, workspace: &Workspace) -> anyhow::Result<PathBuf> {
        self.binary.map_or_else(
            || Ok(workspace.build_programs(&["lockstep"], Profile::Release)?.join("lockstep")),
            Ok,
        )
    }
}

fn main() -> ExitCode {
    // clap exits with 2 on a usage error by itself.
    let cli = Cli::parse();
    match run(cli.command) {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::FAILURE,
        Err(error) => {
            eprintln!("cargo xtask: {error:#}");
            ExitCode::FAILURE
        }
    }
}

/// Returns whether the task succeeded, or an error if the task could not be attempted.
fn run(command: Command) -> anyhow::Result<bool> {
    let workspace = Workspace::load()?;
    match command {
        Command::Setup { what, list } => setup::run(&what, list),
        Command::Demo { plot, keep } => demo::run(&workspace, plot, keep),
        Command::Test(options) => verify::run(&workspace, &options),
        Command::Book { lockstep } => book::run(&workspace, lockstep),
        Command::Tidy => tidy::run(&workspace),
        Command::Interop { name, options } => suite::interop(&workspace, name.as_deref(), &options),
        Command::Sim { engine, seeds, from, jobs, state, seed } => match seed {
            Some(seed) => suite::sim_seed(&workspace, &engine, seed),
            None => suite::sim(&workspace, &engine, from, seeds.unwrap_or_default(), jobs, state.as_deref()),
        },
        Command::Campaign { what, count, seed } => suite::campaign(&workspace, &what, count, seed),
        Command::Fuzz { arguments } => fuzz::run(&workspace, &arguments),
        Command::Bench(arguments) => bench::run(&workspace, &arguments),
        Command::Install { prefix, binary } => install::run(&workspace, &binary.path(&workspace)?, &prefix),
        Command::Package { options, binary, arm64 } => {
            let binary = if arm64 { arm64::build(&workspace) } else { binary.path(&workspace) };
            packaging::run(&workspace, &binary?, &options)
        }
    }
}
