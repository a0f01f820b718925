//! `sim ENGINE --seeds N | --seed S`.

mod campaign;

use std::path::PathBuf;
use std::process::ExitCode;

use clap::Parser;

use crate::campaign::Campaign;

/// Deterministic simulation of an engine; a failing seed replays.
#[derive(Parser)]
#[command(name = "sim")]
struct Arguments {
    /// What is simulated.
    engine: Engine,
    /// Runs so many seeds, from `--from` on.
    #[arg(long, default_value_t = 100, conflicts_with = "seed")]
    seeds: u64,
    /// First of them.
    #[arg(long, default_value_t = 0)]
    from: u64,
    /// So many at a time.
    #[arg(long, default_value_t = 1)]
    jobs: usize,
    /// Keeps there what is done, and goes on from there if the same was begun before.
    #[arg(long, value_name = "FILE", conflicts_with = "seed")]
    state: Option<PathBuf>,
    /// Runs this seed and prints what happens.
    #[arg(long)]
    seed: Option<u64>,
}

/// What there are simulations of.
#[derive(Clone, Copy, Debug, clap::ValueEnum)]
enum Engine {
    /// A mirror of two nodes.
    Drbd,
    /// Membership and permits of two to seven nodes.
    Cluster,
    /// Two to five nodes, and sometimes more, that have one file system mounted.
    Gfs2,
    /// The mounts, bricks, self-heal daemon and rebalance of a GlusterFS volume.
    Gluster,
}

impl Engine {
    fn name(self) -> &'static str {
        match self {
            Self::Drbd => "drbd",
            Self::Cluster => "cluster",
            Self::Gfs2 => "gfs2",
            Self::Gluster => "gluster",
        }
    }

    fn run(self, seed: u64, tracing: bool) -> sim::Outcome {
        match self {
            Self::Drbd => sim::drbd(seed, tracing),
            Self::Cluster => sim::cluster::run(seed, tracing),
            Self::Gfs2 => sim::gfs2::run(seed, tracing),
            Self::Gluster => sim::gluster::run(seed, tracing),
        }
    }
}

fn main() -> ExitCode {
    let arguments = Arguments::parse();
    let engine = arguments.engine;
    if let Some(seed) = arguments.seed {
        return told(engine, seed);
    }
    // What a panic says is printed with its seed.
    std::panic::set_hook(Box::new(|_| {}));
    let campaign = Campaign::new(engine, arguments.from, arguments.seeds, arguments.jobs, arguments.state);
    match campaign.and_then(|mut campaign| campaign.run()) {
        Ok(failed) => ExitCode::from(u8::from(failed)),
        Err(error) => {
            eprintln!("sim: {error:#}");
            ExitCode::FAILURE
        }
    }
}

/// One seed, with its story.
fn told(engine: Engine, seed: u64) -> ExitCode {
    let outcome = engine.run(seed, true);
    println!("{} events, {} requests", outcome.events, outcome.requests);
    if let Some(fault) = &outcome.fault {
        println!("FAIL seed {seed}: {fault}");
    }
    ExitCode::from(u8::from(outcome.fault.is_some()))
}
