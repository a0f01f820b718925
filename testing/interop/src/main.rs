//! The `interop` program, which runs a suite by name.

use std::io::Write;
use std::path::PathBuf;
use std::process::ExitCode;

use clap::{Parser, Subcommand};
use history::{Event, Work};
use interop::scenario::{Partition, Selection};
use interop::suites::gfs2_mixed::{self, Implementation};
use interop::suites::{SUITES, fstests, hosts, kubernetes};
use interop::uml;

#[derive(Parser)]
#[command(about, version, args_conflicts_with_subcommands = true)]
struct Cli {
    #[command(subcommand)]
    program: Option<Program>,
    /// The suite to run; without one, list the suites
    suite: Option<String>,
    /// Run only the quick scenarios, as the automated tests do
    #[arg(long)]
    quick: bool,
    /// List the scenarios instead of running them
    #[arg(long)]
    list: bool,
    /// Run only the scenarios whose name contains this; commas separate alternatives
    #[arg(long, value_name = "PATTERN")]
    only: Option<String>,
    /// GlusterFS's source tree, for `gluster-tests`
    #[arg(long, value_name = "DIR")]
    source: Option<PathBuf>,
    /// For `gluster-tests`: mount with GlusterFS's client instead of Lockstep's
    #[arg(long, requires = "source")]
    original_client: bool,
    /// Test against the GlusterFS packages that are unpacked here, for the `gluster-` suites except `gluster-tests`
    #[arg(long, value_name = "DIR")]
    gluster: Option<PathBuf>,
    /// Compare with the Pacemaker packages that are unpacked here, for `scheduler`
    #[arg(long, value_name = "DIR")]
    pacemaker: Option<PathBuf>,
    /// The executable of an earlier release, for `release`
    #[arg(long, value_name = "PROGRAM")]
    old: Option<PathBuf>,
    /// Write the earlier release's on-disk state to this directory, as test fixtures
    #[arg(long, value_name = "DIR", requires = "old")]
    write_fixtures: Option<PathBuf>,
    /// For `scheduler`, `bad-days`, `drills` and `gfs2-fsck`: run this many seeds, instead of the fixed ones
    #[arg(long, value_name = "COUNT")]
    seeds: Option<u64>,
    /// The first of those seeds
    #[arg(long, value_name = "SEED", default_value_t = 0, requires = "seeds")]
    from: u64,
    /// For `gfs2-mixed`: run this implementation on every node, as a reference
    #[arg(long, value_name = "IMPLEMENTATION")]
    all_nodes: Option<Implementation>,
    #[command(flatten)]
    fstests: fstests::Options,
    /// For `kubernetes`: a directory with csi-sanity, the sidecars, and the snapshot controller with its CRDs
    #[arg(long, value_name = "DIR")]
    csi_programs: Option<PathBuf>,
    #[command(flatten)]
    hosts: hosts::Options,
    /// Run only this share of the scenarios; 1/3, 2/3 and 3/3 can run in parallel
    #[arg(long, value_name = "PART/PARTS", default_value = "1/1")]
    partition: Partition,
}

/// Helper programs that the suites run on their nodes.
#[derive(Subcommand)]
enum Program {
    /// Fill, change and describe trees of files
    #[command(subcommand)]
    Tree(tree::Command),
    /// Create the files that the `work` processes of a shared GFS2 test use
    Prepare {
        /// The directory in which to create the shared test files
        top: PathBuf,
    },
    /// Run a test workload on the files from `prepare`, and print each result
    Work(Work),
    /// Take or test a lock on a file
    FileLock(interop::file_lock::FileLock),
    /// Show the rolling migration of `gfs2-mixed`, for `cargo xtask demo migrate`
    Migrate,
    /// Show web pods on a volume through a power cut and an upgrade, for `cargo xtask demo kubernetes`
    WebPods,
    /// Read disk images with the kernel's GFS2
    KernelReader,
    /// Act as a node of a lockspace of the kernel's DLM
    KernelLocks(interop::kernel_locks::Nodes),
}

/// Prints an event with a single write, so that threads do not interleave and a killed worker loses no line.
fn print_event(event: &Event) {
    let line = serde_json::to_string(event).expect("an event always serializes") + "\n";
    let _ = std::io::stdout().lock().write_all(line.as_bytes());
}

fn main() -> ExitCode {
    // This program is also the init process of a User Mode Linux node.
    if let Some(name) = std::env::var_os(uml::GUEST_VARIABLE) {
        uml::guest_main(&name);
    }
    let cli = Cli::parse();
    if let Some(program) = cli.program {
        let ran = match program {
            Program::Tree(command) => command.run(),
            Program::Prepare { top } => Work::prepare(&top).map_err(Into::into),
            Program::Work(work) => work.run(print_event).map_err(Into::into),
            Program::FileLock(lock) => lock.run(),
            Program::Migrate => gfs2_mixed::demonstrate(),
            Program::WebPods => kubernetes::demonstrate(),
            Program::KernelReader => interop::kernel_reader::serve(),
            Program::KernelLocks(nodes) => nodes.serve(),
        };
        return match ran {
            Ok(()) => ExitCode::SUCCESS,
            Err(error) => {
                eprintln!("{error:#}");
                ExitCode::FAILURE
            }
        };
    }
    let Some(name) = cli.suite else {
        for suite in SUITES {
            println!("{:10} {}", suite.name, suite.against);
        }
        return ExitCode::SUCCESS;
    };
    let Some(suite) = SUITES.iter().find(|suite| suite.name == name) else {
        let names: Vec<_> = SUITES.iter().map(|suite| suite.name).collect();
        eprintln!("interop: unknown suite `{name}`; there are {}", names.join(", "));
        return ExitCode::from(2);
    };
    let Cli {
        quick,
        list,
        only,
        source,
        original_client,
        gluster,
        pacemaker,
        old,
        write_fixtures,
        seeds,
        from,
        all_nodes,
        fstests,
        csi_programs,
        hosts,
        partition,
        ..
    } = cli;
    if gluster.is_some() && (!suite.name.starts_with("gluster-") || suite.name == "gluster-tests") {
        eprintln!("interop: --gluster is an option of the `gluster-` suites, except `gluster-tests`");
        return ExitCode::from(2);
    }
    if pacemaker.is_some() && suite.name != "scheduler" {
        eprintln!("interop: --pacemaker is an option of the suite `scheduler`");
        return ExitCode::from(2);
    }
    if all_nodes.is_some() && suite.name != "gfs2-mixed" {
        eprintln!("interop: --all-nodes is an option of the suite `gfs2-mixed`");
        return ExitCode::from(2);
    }
    if fstests.built.is_some() && suite.name != "fstests" {
        eprintln!("interop: --built is an option of the suite `fstests`");
        return ExitCode::from(2);
    }
    if csi_programs.is_some() && suite.name != "kubernetes" {
        eprintln!("interop: --csi-programs is an option of the suite `kubernetes`");
        return ExitCode::from(2);
    }
    if hosts.package.is_some() && suite.name != "hosts" {
        eprintln!("interop: --package is an option of the suite `hosts`");
        return ExitCode::from(2);
    }
    let seeds = seeds.map(|count| from..from.saturating_add(count));
    let selection = Selection {
        quick,
        list,
        only,
        source,
        original_client,
        gluster,
        pacemaker,
        old,
        write_fixtures,
        seeds,
        all_nodes,
        fstests,
        csi_programs,
        hosts,
        partition,
    };
    match (suite.run)(&selection) {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::FAILURE,
        Err(error) => {
            eprintln!("interop {name}: {error:#}");
            ExitCode::FAILURE
        }
    }
}
