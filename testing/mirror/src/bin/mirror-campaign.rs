//! Long fault-injection runs on the real kernel: `cargo xtask campaign`.

use std::process::ExitCode;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Instant;

use clap::{Parser, ValueEnum};
use fastrand::Rng;
use mirror::kills;
use mirror::power_cuts::{self, PowerCuts};
use mirror::random::seed;
use mirror::volume_faults::{self, FAULTS};

/// Inject faults into servers under load, and check every acknowledged write
#[derive(Parser)]
#[command(name = "mirror-campaign")]
struct Arguments {
    /// The kind of fault to inject in each round
    what: What,
    /// Number of rounds of fault injection
    #[arg(long, default_value_t = 6)]
    count: usize,
    /// Seed of the random sequence; taken from the clock by default
    #[arg(long)]
    seed: Option<u64>,
    /// With volume-faults: use upstream GlusterFS servers, for comparison
    #[arg(long)]
    originals: bool,
}

#[derive(Clone, Copy, ValueEnum)]
enum What {
    /// Cut the power of one DRBD server or both; their disks lose unflushed writes
    PowerCuts,
    /// Kill the DRBD worker under a mounted file system
    Kills,
    /// Fail the processes, power, network and disks of a GlusterFS volume's servers
    VolumeFaults,
}

fn main() -> ExitCode {
    let Arguments { what, count, seed: given, originals } = Arguments::parse();
    if !fixtures::can_run("mirror-campaign") {
        return ExitCode::FAILURE;
    }
    // The signal kills the commands running in the servers. The current step then fails, and the lab is torn
    // down.
    for signal in [signal_hook::consts::SIGINT, signal_hook::consts::SIGTERM] {
        if let Err(error) = signal_hook::flag::register(signal, Arc::new(AtomicBool::new(false))) {
            eprintln!("mirror-campaign: {error}");
            return ExitCode::FAILURE;
        }
    }
    let seed = given.unwrap_or_else(|| seed("mirror-campaign"));
    let begun = Instant::now();
    match what {
        What::PowerCuts => {
            let options = PowerCuts { name: "campaign", volume_type: "volatile", rounds: count, seed };
            power_cuts::run(options);
        }
        What::Kills => {
            let mut random = Rng::with_seed(seed);
            let deaths = kills::kills(count, &mut random);
            kills::run("campaign", &deaths, &mut random);
        }
        What::VolumeFaults => {
            let faults: Vec<_> = FAULTS.into_iter().cycle().take(count).collect();
            let image = if originals { "Originals" } else { "This system" };
            volume_faults::run("campaign", image, &faults, &mut Rng::with_seed(seed));
        }
    }
    println!("{count} rounds with seed {seed} in {:.0} s: nothing was lost", begun.elapsed().as_secs_f64());
    ExitCode::SUCCESS
}
