//! Measured side by side: every contender does the same work on files of the same file system, in rounds that take
//! turns, so that what the machine does besides hits all of them alike.

mod beside;
mod cluster;
mod contender;
mod drbd;
mod figure;
mod fio;
mod gfs2;
mod gfs2_shared;
mod gluster;
mod lab;
mod machine;
mod mirrored;
mod plain;
mod program;
mod race;
mod report;
mod rounds;
mod startup;
mod store;
mod uml;

use std::path::PathBuf;
use std::process::ExitCode;

use clap::{Parser, Subcommand};

use crate::report::Report;

#[derive(Parser)]
#[command(about, version)]
struct Cli {
    #[command(subcommand)]
    what: What,
    /// Write the results there as well
    #[arg(long, value_name = "FILE", global = true)]
    json: Option<PathBuf>,
    /// One short round: shows that it runs, measures nothing
    #[arg(long, global = true)]
    quick: bool,
    /// gluster: the client's link takes and gives only so many megabits a second
    #[arg(long, value_name = "NUMBER", global = true)]
    limit_mbit: Option<u32>,
    /// gluster: links are as fast as this machine, as with `nova boot --no-limits`; the default
    #[arg(long, global = true, conflicts_with = "limit_mbit")]
    no_limits: bool,
}

#[derive(Subcommand)]
enum What {
    /// The mirror beside the raw disk, qemu-storage-daemon, nbdkit, and itself without a peer
    Drbd,
    /// The mirror beside the kernel's DRBD, in User Mode Linux
    Uml,
    /// Our GlusterFS client and servers beside the original's, a bare disk and the floor of FUSE
    Gluster,
    /// Our GlusterFS servers beside the original's, below the real client
    GlusterServers,
    /// The memory of our GlusterFS mount over a million files
    GlusterMemory,
    /// Servers that come up, and the lab's store beside plain loop devices
    Lab,
    /// GFS2 through FUSE beside fuse2fs, ext4 and what FUSE itself costs
    Gfs2,
    /// GFS2 with `lock_dlm` beside `lock_nolock`, two nodes at once, and what passes between them
    Gfs2Shared,
    /// How long a web site is silent when something breaks below it, and what an idle cluster costs
    Cluster,
    /// Serves a file system in memory until it is unmounted
    #[command(hide = true)]
    Floor { directory: PathBuf },
    /// Works in a directory of a file system's, and prints what each step took
    #[command(hide = true)]
    Files { directory: PathBuf, tree: PathBuf, directories: usize, large_mib: usize },
    /// What is measured inside servers
    #[command(subcommand, hide = true)]
    Plain(plain::Part),
}

/// How long and how often.
#[derive(Clone, Copy)]
pub struct Effort {
    /// Seconds of one measurement.
    pub seconds: u32,
    /// Rounds; the median counts.
    pub rounds: usize,
    /// The rate of a GlusterFS client's link; none if it is as fast as this machine.
    pub limit_mbit: Option<u32>,
}

fn main() -> ExitCode {
    // The first process of a User Mode Linux node is this program too.
    if let Some(name) = std::env::var_os(interop::uml::GUEST_VARIABLE) {
        interop::uml::guest_main(&name);
    }
    let cli = Cli::parse();
    let (seconds, rounds) = if cli.quick { (1, 1) } else { (4, 3) };
    let effort = Effort { seconds, rounds, limit_mbit: cli.limit_mbit };
    let (name, run) = match &cli.what {
        What::Drbd => ("drbd", drbd::run as fn(Effort) -> anyhow::Result<Report>),
        What::Uml => ("uml", uml::run as _),
        What::Gluster => ("gluster", gluster::whole as _),
        What::GlusterServers => ("gluster-servers", gluster::servers as _),
        What::GlusterMemory => ("gluster-memory", gluster::memory as _),
        What::Lab => ("lab", store::run as _),
        What::Gfs2 => ("gfs2", gfs2::run as _),
        What::Gfs2Shared => ("gfs2-shared", gfs2_shared::run as _),
        What::Cluster => ("cluster", cluster::run as _),
        What::Floor { directory } => return ended("floor", gfs2::serve_floor(directory)),
        What::Files { directory, tree, directories, large_mib } => {
            let amount = gfs2::Amount {
                directories: *directories,
                large_mib: *large_mib,
                tree: tree.clone(),
                tree_files: 0,
            };
            return ended("files", gfs2::measure(directory, &amount));
        }
        What::Plain(part) => return ended("plain", plain::run(part)),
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

fn ended(name: &str, result: anyhow::Result<()>) -> ExitCode {
    if let Err(error) = result {
        eprintln!("bench {name}: {error:#}");
        return ExitCode::FAILURE;
    }
    ExitCode::SUCCESS
}
