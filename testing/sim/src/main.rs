//! The command line of the simulations: `sim ENGINE --seeds N` or `sim ENGINE --seed S`.

mod campaign;

use std::path::{Path, PathBuf};
use std::process::ExitCode;

use clap::Parser;

use crate::campaign::Campaign;

/// Runs a deterministic simulation. A failing seed can be replayed with --seed.
#[derive(Parser)]
#[command(name = "sim")]
struct Arguments {
    /// The subsystem to simulate.
    engine: Engine,
    /// The number of seeds to run, starting at --from.
    #[arg(long, default_value_t = 100, conflicts_with = "seed")]
    seeds: u64,
    /// The first seed to run.
    #[arg(long, default_value_t = 0)]
    from: u64,
    /// The number of threads that run seeds in parallel.
    #[arg(long, default_value_t = 1)]
    jobs: usize,
    /// Records the progress through the seeds in this file, and resumes from it if it exists.
    #[arg(long, value_name = "FILE", conflicts_with = "seed")]
    state: Option<PathBuf>,
    /// Runs only this seed and prints a trace of it.
    #[arg(long)]
    seed: Option<u64>,
    /// Writes the disk to this file at the end of the run, for fsck.gfs2 (only with gfs2 and --seed).
    #[arg(long, value_name = "FILE", requires = "seed")]
    save_disk: Option<PathBuf>,
}

/// The available simulations.
#[derive(Clone, Copy, Debug, clap::ValueEnum)]
enum Engine {
    /// Simulates a DRBD resource on two nodes.
    Drbd,
    /// The cluster daemon on two to seven nodes: its write leases, and random configurations of resources.
    Cluster,
    /// The cluster daemon of a fixed site, with sick nodes, the lock manager and the advice of the status.
    ClusterDaemon,
    /// Simulates a GFS2 file system that is mounted on several nodes, usually two to five.
    Gfs2,
    /// Simulates the mounts, bricks, self-heal daemon and rebalance of a GlusterFS volume.
    Gluster,
    /// The same simulation, driven by short generated scripts with aimed faults.
    GlusterScripts,
    /// A pool of glusterd daemons, under the commands of the manual, mistakes and faults. Needs root.
    Glusterd,
}

impl Engine {
    fn name(self) -> &'static str {
        match self {
            Self::Drbd => "drbd",
            Self::Cluster => "cluster",
            Self::ClusterDaemon => "cluster-daemon",
            Self::Gfs2 => "gfs2",
            Self::Gluster => "gluster",
            Self::GlusterScripts => "gluster-scripts",
            Self::Glusterd => "glusterd",
        }
    }

    fn run(self, seed: u64, tracing: bool) -> sim::Outcome {
        match self {
            Self::Drbd => sim::drbd::run(seed, tracing),
            Self::Cluster => sim::cluster::run(seed, tracing),
            Self::ClusterDaemon => sim::daemon::run(seed, tracing),
            Self::Gfs2 => sim::gfs2::run(seed, tracing),
            Self::Gluster => sim::gluster::run(seed, tracing),
            Self::GlusterScripts => sim::gluster::run_generated_script(seed, tracing),
            Self::Glusterd => sim::glusterd::run(seed, tracing),
        }
    }
}

fn main() -> ExitCode {
    let arguments = Arguments::parse();
    let engine = arguments.engine;
    if let Some(seed) = arguments.seed {
        return replay(engine, seed, arguments.save_disk.as_deref());
    }
    // A panic's message is printed together with its seed instead.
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

/// Runs one seed with tracing, and prints the result.
fn replay(engine: Engine, seed: u64, disk: Option<&Path>) -> ExitCode {
    let outcome = match (engine, disk) {
        (_, None) => Ok(engine.run(seed, true)),
        (Engine::Gfs2, Some(path)) => {
            sim::gfs2::run_and_save_disk(seed, true, path).map_err(|why| format!("{}: {why}", path.display()))
        }
        (_, Some(_)) => Err(format!("--save-disk works only with gfs2, not with {}", engine.name())),
    };
    let Ok(outcome) = outcome.inspect_err(|why| eprintln!("sim: {why}")) else { return ExitCode::FAILURE };
    println!("{} events, {} requests", outcome.events, outcome.requests);
    if let Some(fault) = &outcome.fault {
        println!("FAIL seed {seed}: {fault}");
    }
    ExitCode::from(u8::from(outcome.fault.is_some()))
}
