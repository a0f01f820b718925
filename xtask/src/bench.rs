//! `cargo xtask bench`: runs the benchmarks on a release build.

use std::num::NonZeroUsize;
use std::path::PathBuf;
use std::process::Command;

use crate::process;
use crate::setup;
use crate::workspace::{Profile, Workspace};

#[derive(clap::Args)]
pub struct Arguments {
    /// Benchmark: drbd, drbd-costs, uml, qemu, instructions, lab, cluster, scheduler, gfs2, gfs2-shared, gfs2-fsck,
    /// gluster, gluster-servers, gluster-memory, gluster-scale, gluster-threads, csi
    name: String,
    /// Also write the results to this file
    #[arg(long, value_name = "FILE")]
    json: Option<PathBuf>,
    /// Use short rounds, only to check that the benchmark runs
    #[arg(long)]
    quick: bool,
    /// Run this many rounds, instead of three or of one with --quick
    #[arg(long, value_name = "NUMBER")]
    rounds: Option<NonZeroUsize>,
    /// gluster: limit the client's link to this many megabits a second
    #[arg(long, value_name = "NUMBER")]
    limit_mbit: Option<u32>,
    /// gluster: links are as fast as this machine, as with `nova boot --no-limits`; the default
    #[arg(long, conflicts_with = "limit_mbit")]
    no_limits: bool,
    /// gluster: the kinds of volume, with commas: replicated (the default), sharded, virt, dispersed, tls, quota
    #[arg(long, value_name = "KINDS")]
    volumes: Option<String>,
    /// gluster: compare with the GlusterFS packages that are unpacked here
    #[arg(long, value_name = "DIR")]
    gluster: Option<String>,
    /// gluster: run tar, git and others on two clients, beside GlusterFS and MooseFS
    #[arg(long, conflicts_with = "volumes")]
    two_clients: bool,
    /// With --two-clients: add this many microseconds to a round trip
    #[arg(long, value_name = "NUMBER", requires = "two_clients")]
    delay_us: Option<u32>,
    /// gfs2-fsck: check this many files, instead of a million
    #[arg(long, value_name = "NUMBER")]
    files: Option<u64>,
}

/// Makes release builds of Lockstep and the benchmark program, and runs a benchmark.
pub fn run(workspace: &Workspace, arguments: &Arguments) -> anyhow::Result<bool> {
    let Arguments {
        name,
        json,
        quick,
        rounds,
        limit_mbit,
        no_limits,
        volumes,
        gluster,
        two_clients,
        delay_us,
        files,
    } = arguments;
    setup::quietly("bench")?;
    let programs = workspace.build_programs(&["lockstep", "bench"], Profile::Release)?;
    let mut bench = Command::new(programs.join("bench"));
    bench.arg(name).env("LOCKSTEP", programs.join("lockstep"));
    if let Some(json) = json {
        bench.arg("--json").arg(json);
    }
    let options: [Option<String>; 9] = [
        quick.then(|| "--quick".to_owned()),
        rounds.map(|count| format!("--rounds={count}")),
        limit_mbit.map(|mbit| format!("--limit-mbit={mbit}")),
        no_limits.then(|| "--no-limits".to_owned()),
        volumes.as_ref().map(|kinds| format!("--volumes={kinds}")),
        gluster.as_ref().map(|packages| format!("--gluster={packages}")),
        two_clients.then(|| "--two-clients".to_owned()),
        delay_us.map(|delay| format!("--delay-us={delay}")),
        files.map(|count| format!("--files={count}")),
    ];
    bench.args(options.into_iter().flatten());
    process::succeeds(&mut bench)
}
