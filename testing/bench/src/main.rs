//! Benchmarks that compare Lockstep with other implementations.
//!
//! All contenders run the same workloads on the same host file system, in alternating rounds, so that
//! background load affects them equally.

#![forbid(unsafe_code)]

mod claims;
mod cluster;
mod comparison;
mod contender;
mod drbd;
mod drbd_costs;
mod drbd_lab;
mod figure;
mod fio;
mod gfs2;
mod gfs2_fsck;
mod gfs2_shared;
mod gluster;
mod guest_pair;
mod instructions;
mod lab;
mod machine;
mod plain;
mod program;
mod race;
mod report;
mod rounds;
mod scheduler;
mod startup;
mod store;
mod uml;

use std::path::PathBuf;
use std::process::ExitCode;

use clap::{Parser, Subcommand};
use interop::uml::Emulator;

use crate::report::Report;

#[derive(Parser)]
#[command(about, version)]
struct Cli {
    #[command(subcommand)]
    what: Benchmark,
    /// Also write the results to this file as JSON
    #[arg(long, value_name = "FILE", global = true)]
    json: Option<PathBuf>,
    /// Run one short round, as a smoke test
    #[arg(long, global = true)]
    quick: bool,
    /// Run this many rounds, instead of three or of one with --quick
    #[arg(long, value_name = "NUMBER", global = true)]
    rounds: Option<std::num::NonZeroUsize>,
    /// gluster: limit the client's link to this many megabits per second
    #[arg(long, value_name = "NUMBER", global = true)]
    limit_mbit: Option<u32>,
    /// gluster: do not limit links, like `nova boot --no-limits` (the default)
    #[arg(long, global = true, conflicts_with = "limit_mbit")]
    no_limits: bool,
}

#[derive(Subcommand)]
enum Benchmark {
    /// Compare DRBD, with and without a peer, with the raw disk, qemu-storage-daemon and nbdkit
    Drbd,
    /// Compare DRBD with the kernel's, in User Mode Linux
    Uml,
    /// The same in QEMU with a current kernel, also with ublk
    Qemu,
    /// Count DRBD's system calls per request, and measure devices of 2 and 16 TB, and 100 resources
    DrbdCosts,
    /// Count the instructions of a write to DRBD and of a small file on GFS2, beside the kernel's, in QEMU
    Instructions,
    /// Compare the GlusterFS client and servers with upstream's, a local disk and FUSE's overhead
    Gluster {
        #[command(flatten)]
        selection: gluster::Selection,
        /// Run tar, git and others on two clients instead, with bricks on disk, beside GlusterFS and MooseFS
        #[arg(long, conflicts_with = "volumes")]
        two_clients: bool,
        /// With --two-clients: add this many microseconds to a round trip between the clients and the servers
        #[arg(long, value_name = "NUMBER", requires = "two_clients")]
        delay_us: Option<u32>,
    },
    /// Compare the GlusterFS servers with upstream's, under the upstream client
    GlusterServers(gluster::Selection),
    /// Measure the GlusterFS mount's memory with a million files
    GlusterMemory,
    /// Measure what bitrot detection, snapshots and geo-replication cost, and a snapshot of a million files
    GlusterSafeguards,
    /// Measure how GlusterFS operations scale with servers, clients and the size of a directory
    GlusterScale,
    /// Measure each GlusterFS thread's processor time per operation, and derive the ceilings on a large server
    GlusterThreads,
    /// Measure the CSI driver with 1,000 claims, on Lockstep's servers and on GlusterFS's
    Csi,
    /// Measure server boot time, and compare the lab's store with plain loop devices
    Lab,
    /// Compare GFS2 with fuse2fs, ext4 and FUSE's overhead
    Gfs2,
    /// Compare the time and memory of fsck.gfs2 with those of gfs2-utils 3.6.1
    Gfs2Fsck {
        /// The number of files, of which each takes 4 KiB in the directory for temporary files
        #[arg(long, value_name = "NUMBER", default_value_t = 1_000_000)]
        files: u64,
    },
    /// Compare `lock_dlm` with `lock_nolock`, and measure two GFS2 nodes at once
    Gfs2Shared,
    /// Measure failover time and the cost of an idle cluster
    Cluster {
        /// The token timeout in milliseconds
        #[arg(long, value_name = "NUMBER", default_value_t = fixtures::cluster::TOKEN_MS)]
        token_ms: u64,
        /// Inject each fault this many times, instead of 50 or once with --quick
        #[arg(long, value_name = "NUMBER", value_parser = clap::value_parser!(u8).range(1..))]
        runs: Option<u8>,
    },
    /// Compare the time that `crm_simulate` takes for 32 nodes and 500 resources with Pacemaker's
    Scheduler,
    /// Serve an in-memory file system until it is unmounted
    #[command(hide = true)]
    Floor { directory: PathBuf },
    /// Run the file workloads in a directory and print each result
    #[command(hide = true)]
    Files { directory: PathBuf, tree: PathBuf, directories: usize, large_mib: usize },
    /// Count the instructions of the file workloads in a directory
    #[command(hide = true)]
    FileInstructions { directory: PathBuf },
    /// Measurement programs that the benchmarks run inside lab containers
    #[command(subcommand, hide = true)]
    Plain(plain::Probe),
}

/// The duration and number of a benchmark's measurements.
#[derive(Clone, Copy)]
pub struct Effort {
    /// The duration of one measurement.
    pub seconds: u32,
    /// The number of rounds, of which the median is reported.
    pub rounds: usize,
    /// The bandwidth limit of the GlusterFS client's link, if there is one.
    pub limit_mbit: Option<u32>,
}

impl Effort {
    /// Whether the workloads are to be small.
    pub fn is_quick(self) -> bool {
        self.seconds == 1
    }
}

fn main() -> ExitCode {
    // This program also serves as process 1 of User Mode Linux nodes.
    if let Some(name) = std::env::var_os(interop::uml::GUEST_VARIABLE) {
        interop::uml::guest_main(&name);
    }
    let cli = Cli::parse();
    let (seconds, rounds) = if cli.quick { (1, 1) } else { (4, 3) };
    let effort =
        Effort { seconds, rounds: cli.rounds.map_or(rounds, usize::from), limit_mbit: cli.limit_mbit };
    let (name, run): (&str, &dyn Fn(Effort) -> anyhow::Result<Report>) = match &cli.what {
        Benchmark::Drbd => ("drbd", &drbd::run),
        Benchmark::Uml => ("uml", &|effort| uml::run(effort, Emulator::UserModeLinux)),
        Benchmark::Qemu => ("qemu", &|effort| uml::run(effort, Emulator::Qemu)),
        Benchmark::DrbdCosts => ("drbd-costs", &drbd_costs::run),
        Benchmark::Instructions => ("instructions", &instructions::run),
        Benchmark::Gluster { selection, two_clients: true, delay_us } => {
            ("gluster", &|effort| gluster::with_two_clients(effort, selection, *delay_us))
        }
        Benchmark::Gluster { selection, .. } => ("gluster", &|effort| gluster::whole(effort, selection)),
        Benchmark::GlusterServers(selection) => {
            ("gluster-servers", &|effort| gluster::servers(effort, selection))
        }
        Benchmark::GlusterMemory => ("gluster-memory", &gluster::memory),
        Benchmark::GlusterSafeguards => ("gluster-safeguards", &gluster::with_safeguards),
        Benchmark::GlusterScale => ("gluster-scale", &gluster::at_scale),
        Benchmark::GlusterThreads => ("gluster-threads", &gluster::by_thread),
        Benchmark::Csi => ("csi", &claims::run),
        Benchmark::Lab => ("lab", &store::run),
        Benchmark::Gfs2 => ("gfs2", &gfs2::run),
        Benchmark::Gfs2Fsck { files } => ("gfs2-fsck", &|effort| gfs2_fsck::run(effort, *files)),
        Benchmark::Gfs2Shared => ("gfs2-shared", &gfs2_shared::run),
        Benchmark::Cluster { token_ms, runs } => {
            ("cluster", &|effort| cluster::run(effort, *token_ms, *runs))
        }
        Benchmark::Scheduler => ("scheduler", &scheduler::run),
        Benchmark::Floor { directory } => return exit_code("floor", gfs2::serve_floor(directory)),
        Benchmark::Files { directory, tree, directories, large_mib } => {
            let amount = gfs2::Scale {
                directories: *directories,
                large_mib: *large_mib,
                tree: tree.clone(),
                tree_files: 0,
            };
            return exit_code("files", gfs2::measure(directory, &amount));
        }
        Benchmark::FileInstructions { directory } => {
            return exit_code("file-instructions", instructions::count_files(directory));
        }
        Benchmark::Plain(part) => return exit_code("plain", plain::run(part)),
    };
    if !rustix::process::geteuid().is_root() {
        eprintln!("bench {name}: loop devices and servers need root");
        return ExitCode::FAILURE;
    }
    let result = run(effort).and_then(|report| {
        report.print();
        cli.json.map_or(Ok(()), |path| report.write_json(&path))?;
        Ok(report.absent.is_empty())
    });
    match result {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::FAILURE,
        Err(error) => {
            eprintln!("bench {name}: {error:#}");
            ExitCode::FAILURE
        }
    }
}

fn exit_code(name: &str, result: anyhow::Result<()>) -> ExitCode {
    if let Err(error) = result {
        eprintln!("bench {name}: {error:#}");
        return ExitCode::FAILURE;
    }
    ExitCode::SUCCESS
}
