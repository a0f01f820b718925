//! The command line of `lockstep lab`.

use std::io::Write;
use std::os::fd::FromRawFd;
use std::os::unix::net::UnixStream;
use std::path::PathBuf;
use std::process::ExitCode;

use clap::{Parser, Subcommand};
use uuid::Uuid;

use crate::error::{Context, Result};
use crate::fault::command::FaultCommand;
use crate::init::{self, Shutdown};
use crate::layout::Lab;
use crate::scenario::play::PlayCommand;
use crate::supervisor::{self, INIT_SOCKET};
use crate::{
    api, down, entry, fault, forward, fstab, inventory, link_emulation, record, scenario, store, topology,
};

/// Inspect a lab, inject faults, record traffic, remove it
#[derive(Debug, Parser)]
#[command(name = "lockstep lab", disable_help_subcommand = true)]
pub struct LabCommand {
    /// Name of the lab
    #[arg(long, env = "LOCKSTEP_LAB", default_value = "default", global = true)]
    lab: String,
    #[command(subcommand)]
    verb: Subcommands,
}

#[derive(Debug, Subcommand)]
enum Subcommands {
    /// List all labs with their servers, volumes and processes
    Ps {
        /// Print JSON instead of a table
        #[arg(long)]
        json: bool,
    },
    /// Show the lab's topology and its active faults
    Show(topology::ShowArgs),
    /// Remove the lab and everything that it created
    Down {
        /// Remove every lab on this machine
        #[arg(long)]
        all: bool,
    },
    /// Inject, list or heal faults
    Fault(FaultCommand),
    /// Play a timeline of faults from a file; see lockstep-scenario(5)
    Play(PlayCommand),
    /// Record frames, consoles and events into a directory, until a command exits or Ctrl-C
    Record(record::RecordArgs),
    /// Forward a port on the host's loopback interface to a port of a server
    Forward(forward::ForwardArgs),
    /// Balance HTTP over web heads with HAProxy, leaving out those whose GlusterFS mount is degraded
    Entry(entry::EntryArgs),
    /// Serve an OpenStack API in every server, so that fence agents can power servers off and on
    Api(api::ApiArgs),
    /// Run the FUSE daemon that serves the lab's virtual disks
    #[command(hide = true)]
    Store,
    /// Run the daemon that relays Ethernet frames over links with injected faults
    #[command(hide = true)]
    Wires,
    /// Supervise a lab server: boot it, and boot it again when it reboots
    #[command(hide = true)]
    Server {
        #[arg(long)]
        id: Uuid,
    },
    /// Run as the init process (PID 1) inside a lab server
    #[command(hide = true)]
    ServerInit {
        #[arg(long)]
        id: Uuid,
    },
    /// In a server: generate mount units from /etc/fstab
    #[command(hide = true)]
    ServerFstab { directory: PathBuf },
    /// In a server: unmount all file systems on block devices
    #[command(hide = true)]
    ServerUnmount,
    /// In a lab server that is shutting down: remove leftover mounts and loop devices
    #[command(hide = true)]
    ServerLast,
    /// In a server: ask process 1 to shut down or reboot
    #[command(hide = true)]
    ServerPower {
        word: String,
        #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
        words: Vec<String>,
    },
}

pub fn run(command: LabCommand) -> Result<ExitCode> {
    let lab = Lab::named(&command.lab)?;
    match command.verb {
        Subcommands::Ps { json: true } => {
            let text = serde_json::to_string_pretty(&inventory::json()).unwrap_or_default();
            print(&format!("{text}\n"));
        }
        Subcommands::Ps { json: false } => print(&inventory::table()),
        Subcommands::Show(order) => topology::show(&lab, &order)?,
        Subcommands::Down { all: true } => Lab::all().iter().map(down::down).fold(Ok(()), Result::and)?,
        Subcommands::Down { all: false } => down::down(&lab)?,
        Subcommands::Fault(command) => print(&fault::command::run(&lab, &command)?),
        Subcommands::Entry(order) => print(&entry::run(&lab, &order)?),
        Subcommands::Api(order) => api::run(&lab, &order)?,
        Subcommands::Forward(order) => forward::run(&lab, &order)?,
        Subcommands::Play(command) => return scenario::play::run(&lab, &command),
        Subcommands::Record(order) => return record::run(&lab, order),
        Subcommands::Store => store::supervisor::run(&lab)?,
        Subcommands::Wires => link_emulation::relay::run(&lab)?,
        Subcommands::Server { id } => supervisor::run(&lab, id)?,
        Subcommands::ServerInit { id } => return run_init(&lab, id),
        Subcommands::ServerFstab { directory } => fstab::generate(&directory)?,
        Subcommands::ServerUnmount => init::unmount_disks(),
        Subcommands::ServerLast => init::release_mounts(),
        Subcommands::ServerPower { word, words } => init::request_shutdown(&word, &words)?,
    }
    Ok(ExitCode::SUCCESS)
}

/// Writes to stdout, ignoring a closed pipe.
fn print(text: &str) {
    let _ = std::io::stdout().write_all(text.as_bytes());
}

/// Runs as PID 1 in a server (container) of the test lab. If the boot fails, sends the error to the process
/// on the host that started the server.
fn run_init(lab: &Lab, id: Uuid) -> Result<ExitCode> {
    rustix::io::fcntl_getfd(
        // SAFETY: only asks whether the descriptor is open; it is not used beyond this call.
        unsafe { std::os::fd::BorrowedFd::borrow_raw(INIT_SOCKET) },
    )
    .context(|| "find the supervisor; `nova boot` starts servers".into())?;
    // SAFETY: the descriptor is open, was inherited from the supervisor, and has no other owner in this
    // process.
    let socket = unsafe { UnixStream::from_raw_fd(INIT_SOCKET) };
    rustix::io::fcntl_setfd(&socket, rustix::io::FdFlags::CLOEXEC)
        .context(|| "set up the supervisor's socket".into())?;
    let mut to_supervisor = socket.try_clone().context(|| "set up the supervisor's socket".into())?;
    match init::run(lab, id, socket) {
        Ok(Shutdown::Reboot) => Ok(ExitCode::from(init::EXIT_REBOOT)),
        Ok(Shutdown::PowerOff) => Ok(ExitCode::SUCCESS),
        Err(error) => {
            // The supervisor may have exited already.
            let _ = writeln!(to_supervisor, "{}", error.to_string().replace('\n', "; "));
            Err(error)
        }
    }
}
