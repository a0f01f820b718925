//! The suites, run by name.

use std::io::Write;
use std::path::PathBuf;
use std::process::ExitCode;

use clap::{Parser, Subcommand};
use history::{Event, Work};
use interop::scenario::{Partition, Selection};
use interop::suites::SUITES;
use interop::uml;

#[derive(Parser)]
#[command(about, version, args_conflicts_with_subcommands = true)]
struct Cli {
    #[command(subcommand)]
    program: Option<Program>,
    /// Which suite; none lists them
    suite: Option<String>,
    /// The selection that the tests run
    #[arg(long)]
    quick: bool,
    /// Only list the scenarios
    #[arg(long)]
    list: bool,
    /// Scenarios whose name contains this
    #[arg(long, value_name = "PATTERN")]
    only: Option<String>,
    /// The original's source tree, for `gluster-tests`
    #[arg(long, value_name = "DIR")]
    source: Option<PathBuf>,
    /// The program of an earlier release, for `release`
    #[arg(long, value_name = "PROGRAM")]
    old: Option<PathBuf>,
    /// Keep the state that it stores in this directory
    #[arg(long, value_name = "DIR", requires = "old")]
    write_fixtures: Option<PathBuf>,
    /// Only this part of them: processes for 1/3, 2/3 and 3/3 may run side by side
    #[arg(long, value_name = "PART/PARTS", default_value = "1/1")]
    partition: Partition,
}

/// What the suites themselves run elsewhere.
#[derive(Subcommand)]
enum Program {
    /// Fill, change and describe trees of files
    #[command(subcommand)]
    Tree(tree::Command),
    /// Make files that several workers use at once
    Prepare {
        /// Their directory
        top: PathBuf,
    },
    /// Work on them, and say what comes of it
    Work(Work),
    /// Read disks with the kernel's GFS2
    KernelReader,
    /// Be a node of a lockspace of the kernel's
    KernelLocks(interop::kernel_locks::Nodes),
}

/// Whole lines, one write each: threads do not mix, and what was said stays said.
fn say(event: &Event) {
    let line = serde_json::to_string(event).expect("it is plain data") + "\n";
    let _ = std::io::stdout().lock().write_all(line.as_bytes());
}

fn main() -> ExitCode {
    // The first process of a User Mode Linux node is this program too.
    if let Some(name) = std::env::var_os(uml::GUEST_VARIABLE) {
        uml::guest_main(&name);
    }
    let cli = Cli::parse();
    if let Some(program) = cli.program {
        let ran = match program {
            Program::Tree(command) => command.run(),
            Program::Prepare { top } => Work::prepare(&top).map_err(Into::into),
            Program::Work(work) => work.run(say).map_err(Into::into),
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
    let Cli { quick, list, only, source, old, write_fixtures, partition, .. } = cli;
    let selection = Selection { quick, list, only, source, old, write_fixtures, partition };
    match (suite.run)(&selection) {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::FAILURE,
        Err(error) => {
            eprintln!("interop {name}: {error:#}");
            ExitCode::FAILURE
        }
    }
}
