//! The workloads as subcommands, so that they can run wherever the file system is mounted.

use std::io::{self, BufWriter, Write};
use std::path::PathBuf;

use clap::Subcommand;

use crate::churn::{self, TURN_STEPS};
use crate::populate::{self, Plan};
use crate::{held, manifest};

/// A file system test workload to run on a mounted directory tree.
#[derive(Clone, Debug, Subcommand)]
pub enum Command {
    /// Print the manifest of a tree, with one line per path
    Manifest {
        /// The root of the tree
        top: PathBuf,
    },
    /// Fill an empty file system with every kind of file
    Populate {
        /// The mount point
        top: PathBuf,
        /// The seed for file contents
        #[arg(long, default_value_t = 1)]
        seed: u64,
        /// Number of entries in the largest directory to create
        #[arg(long, default_value_t = 6_000)]
        entries: u32,
    },
    /// Apply random file operations to a directory tree, and verify its contents before and after
    Churn {
        /// The root of the tree, which must be empty before the first batch of operations (turn 0)
        top: PathBuf,
        /// The seed for the sequence of operations
        #[arg(long)]
        seed: u64,
        /// The first turn (batch of operations) to run; earlier turns must have been applied already
        #[arg(long, default_value_t = 0)]
        from: u64,
        /// Number of turns (batches of operations) to run
        #[arg(long, default_value_t = 1, help = format!("How many turns of {TURN_STEPS} steps"))]
        turns: u64,
        /// Write the number of the last operation that is known to be durable to this file
        #[arg(long, value_name = "FILE")]
        stable: Option<PathBuf>,
    },
    /// Create unlinked files and keep them open until killed
    Hold {
        /// The directory in which to create the files
        top: PathBuf,
    },
}

impl Command {
    /// Runs the file system test workload, printing any result to standard output.
    ///
    /// # Errors
    /// If a system call fails, or the directory tree differs from what the operations so far should have
    /// produced.
    pub fn run(self) -> anyhow::Result<()> {
        let mut output = BufWriter::new(io::stdout().lock());
        match self {
            Self::Manifest { top } => manifest::scan(&top, &mut output)?,
            Self::Populate { top, seed, entries } => populate::populate(&top, Plan { seed, entries })?,
            Self::Churn { top, seed, from, turns, stable } => {
                churn::churn(&top, seed, from..from + turns, stable.as_deref())?;
            }
            Self::Hold { top } => held::hold(&top, &mut output)?,
        }
        Ok(output.flush()?)
    }
}
