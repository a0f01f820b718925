//! The project's one front door.

mod bench;
mod book;
mod deb;
mod demo;
mod install;
mod packages;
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
    /// List and install the Debian packages that are missing for what is named (default: everything)
    Setup {
        /// What will be done: build, lab, demo, test, interop-…, bench
        what: Vec<String>,
        /// Only list
        #[arg(long)]
        list: bool,
    },
    /// The tutorial in a lab, and a power cut
    Demo {
        /// Which part of it
        #[arg(value_enum, default_value_t = demo::Plot::Mirror)]
        plot: demo::Plot,
        /// Leave the lab up, and say how to look around
        #[arg(long)]
        keep: bool,
    },
    /// Everything that must be true before a change is taken
    Test {
        /// Install nothing
        #[arg(long)]
        no_setup: bool,
    },
    /// The rules of the house that a program can check
    Tidy,
    /// Build the documentation and check its links, quoted messages and named tests
    Book {
        /// Take the reference from this program instead of building one
        #[arg(long, value_name = "PROGRAM")]
        lockstep: Option<PathBuf>,
    },
    /// Our side against the originals, or against earlier releases
    Interop {
        /// Suite; see `cargo xtask interop --list`
        name: Option<String>,
        #[command(flatten)]
        options: suite::InteropOptions,
    },
    /// Several nodes of the real engine on a seeded clock, network and disk
    Sim {
        /// Engine: drbd, cluster, gfs2, gluster
        engine: String,
        /// Run so many seeds
        #[arg(long, required_unless_present = "seed", conflicts_with = "seed")]
        seeds: Option<u64>,
        /// First of them
        #[arg(long, default_value_t = 0)]
        from: u64,
        /// So many at a time
        #[arg(long, default_value_t = 1)]
        jobs: usize,
        /// Keep there what is done, and go on from there
        #[arg(long, value_name = "FILE", conflicts_with = "seed")]
        state: Option<PathBuf>,
        /// Run this seed, and tell its story
        #[arg(long)]
        seed: Option<u64>,
    },
    /// Losses again and again in servers of the lab, under a load that is checked (as root)
    Campaign {
        /// What is lost: power-cuts, kills, volume-faults
        what: String,
        /// So often
        #[arg(long, default_value_t = 6)]
        count: usize,
        /// Start of the random sequence
        #[arg(long)]
        seed: Option<u64>,
    },
    /// Seeded mutation of the corpus against a decoder
    Fuzz {
        /// Decoder; see `cargo xtask fuzz --list`
        target: Option<String>,
        /// How long, in seconds of processor time
        #[arg(long, default_value_t = 10)]
        seconds: u64,
        /// Start of the random sequence
        #[arg(long)]
        seed: Option<u64>,
        /// In a build of its own that tells which inputs lead somewhere new
        #[arg(long)]
        guided: bool,
        /// Only list
        #[arg(long)]
        list: bool,
    },
    /// Measured side by side with others on this machine
    Bench {
        /// What: drbd, uml, lab, cluster, gfs2, gfs2-shared, gluster, gluster-servers, gluster-memory
        name: String,
        /// Write the results there as well
        #[arg(long, value_name = "FILE")]
        json: Option<PathBuf>,
        /// Short rounds: shows that it runs, measures nothing
        #[arg(long)]
        quick: bool,
        /// gluster: the client's link takes and gives only so many megabits a second
        #[arg(long, value_name = "NUMBER")]
        limit_mbit: Option<u32>,
        /// gluster: links are as fast as this machine, as with `nova boot --no-limits`; the default
        #[arg(long, conflicts_with = "limit_mbit")]
        no_limits: bool,
    },
    /// The binary, its names as links, units and manual pages
    Install {
        /// Where: /usr/local, or a staging directory
        #[arg(long, value_name = "DIR")]
        prefix: PathBuf,
        #[command(flatten)]
        binary: Binary,
    },
    /// The Debian package, made with cargo-deb
    Package {
        #[command(flatten)]
        options: deb::Options,
        #[command(flatten)]
        binary: Binary,
    },
}

#[derive(clap::Args)]
struct Binary {
    /// Take this lockstep instead of making a release build
    #[arg(long, value_name = "FILE")]
    binary: Option<PathBuf>,
}

impl Binary {
    fn path(self, workspace: &Workspace) -> anyhow::Result<PathBuf> {
        self.binary.map_or_else(|| Ok(workspace.build(&["lockstep"], Profile::Release)?.join("lockstep")), Ok)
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

/// Whether what was asked came out well; an error where it could not be tried.
fn run(command: Command) -> anyhow::Result<bool> {
    let workspace = Workspace::load()?;
    match command {
        Command::Setup { what, list } => setup::run(&what, list),
        Command::Demo { plot, keep } => demo::run(&workspace, plot, keep),
        Command::Test { no_setup } => verify::run(&workspace, no_setup),
        Command::Book { lockstep } => book::run(&workspace, lockstep),
        Command::Tidy => tidy::run(&workspace),
        Command::Interop { name, options } => suite::interop(&workspace, name.as_deref(), &options),
        Command::Sim { engine, seeds, from, jobs, state, seed } => match seed {
            Some(seed) => suite::sim_seed(&workspace, &engine, seed),
            None => suite::sim(&workspace, &engine, from, seeds.unwrap_or_default(), jobs, state.as_deref()),
        },
        Command::Campaign { what, count, seed } => suite::campaign(&workspace, &what, count, seed),
        Command::Fuzz { target, seconds, seed, guided, list } => {
            suite::fuzz(&workspace, target.as_deref(), seconds, seed, guided, list)
        }
        Command::Bench { name, json, quick, limit_mbit, .. } => {
            bench::run(&workspace, &name, json.as_deref(), quick, limit_mbit)
        }
        Command::Install { prefix, binary } => install::run(&workspace, &binary.path(&workspace)?, &prefix),
        Command::Package { options, binary } => deb::run(&workspace, &binary.path(&workspace)?, &options),
    }
}
