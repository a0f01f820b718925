//! The arguments of `lockstep lab fault`. Scenario files are parsed with the same definitions.

use clap::{Args, Subcommand};

use super::clock::{self, Jump};
use super::impairment::{self, Direction, Impairment};
use super::server::Crash;
use super::{NicSelection, heal, link, list, network, server};
use crate::error::{Error, Result};
use crate::layout::Lab;
use crate::link_emulation;
use crate::servers;
use crate::state::Records;
use crate::volume_fault::{self, VolumeFaultCommand};

/// The longest delay. A longer one would break the connections that it is meant to slow down.
const DELAY_MS_MAX: f64 = 60_000.0;

/// The highest bandwidth limit that `lockstep lab fault rate` accepts. It is well above what the test lab's
/// rate-limited links can forward.
const RATE_MBIT_MAX: f64 = 100_000.0;

/// The arguments of `lockstep lab fault`.
#[derive(Debug, Args)]
pub struct FaultCommand {
    /// Print the active faults as JSON afterwards
    #[arg(long, global = true)]
    json: bool,
    #[command(subcommand)]
    fault: Fault,
}

/// A command that injects, lists or heals faults.
#[derive(Clone, Debug, Subcommand)]
pub enum Fault {
    /// Cut a server's power: unflushed writes to its volumes are lost, and it stays off
    PowerCut {
        /// Name or id of the server
        server: String,
    },
    /// Boot a server that is off
    PowerOn {
        /// Name or id of the server
        server: String,
    },
    /// Kill all of a server's processes; the kernel still writes back their data, and the server stays off
    Kill {
        /// Name or id of the server
        server: String,
    },
    /// Freeze all of a server's processes
    Pause {
        /// Name or id of the server
        server: String,
    },
    /// Resume a paused server
    Resume {
        /// Name or id of the server
        server: String,
    },
    /// Make a server's wall clock jump; needs libfaketime. Affects programs that nova ssh or systemd starts
    /// after the server's first jump, and those see later jumps at once. Monotonic clocks are unaffected
    Clock {
        /// Name or id of the server
        server: String,
        /// Offset from the server's current time, or `true` to return to the host's time
        #[arg(value_name = "+1h|-30s|true", value_parser = clock::parse_jump, allow_hyphen_values = true)]
        jump: Jump,
    },
    /// Unplug a server's interfaces, all or those on one network; they lose their carrier
    LinkDown {
        /// The server, and optionally one of its networks
        #[arg(value_name = "SERVER[:NETWORK]")]
        cables: String,
        /// The network, as a separate argument
        #[arg(hide = true)]
        network: Option<String>,
    },
    /// Plug a server's interfaces in again
    LinkUp {
        /// The server, and optionally one of its networks
        #[arg(value_name = "SERVER[:NETWORK]")]
        cables: String,
        /// The network, as a separate argument
        #[arg(hide = true)]
        network: Option<String>,
    },
    /// Drop a percentage of a server's frames; 0 removes the fault
    Loss {
        /// The server, and optionally one of its networks
        #[arg(value_name = "SERVER[:NETWORK]")]
        cables: String,
        /// Percentage of frames to drop at random
        #[arg(value_parser = percent)]
        percent: f64,
        /// Direction of the affected frames
        #[command(flatten)]
        direction: DirectionArgs,
    },
    /// Delay a server's frames; 0 removes the fault
    Delay {
        /// The server, and optionally one of its networks
        #[arg(value_name = "SERVER[:NETWORK]")]
        cables: String,
        /// Delay in milliseconds, in each direction
        #[arg(value_parser = milliseconds)]
        ms: f64,
        /// Vary the delay by up to this many milliseconds in either direction; frames stay in order
        #[arg(long, value_name = "MS", value_parser = milliseconds, default_value = "0")]
        jitter: f64,
        /// Direction of the affected frames
        #[command(flatten)]
        direction: DirectionArgs,
    },
    /// Limit a server's bandwidth; 0 removes the fault
    Rate {
        /// The server, and optionally one of its networks
        #[arg(value_name = "SERVER[:NETWORK]")]
        cables: String,
        /// Megabits per second, in each direction
        #[arg(value_parser = megabits)]
        mbit: f64,
        /// Direction of the affected frames
        #[command(flatten)]
        direction: DirectionArgs,
    },
    /// Drop all traffic between two servers, on every network
    Partition {
        /// Name or id of the first server
        server: String,
        /// Name or id of the second server
        other: String,
        /// Drop only the traffic from SERVER to OTHER
        #[arg(long)]
        one_way: bool,
    },
    /// Drop all traffic on a network
    Cut {
        /// Name or id of the network
        network: String,
    },
    /// Restore a network that was cut
    Mend {
        /// Name or id of the network
        network: String,
    },
    /// Inject a fault into a volume or a byte range of it, attached or not
    Volume(VolumeFaultCommand),
    /// List the active faults
    List,
    /// Remove all partitions, those between two servers, or with --all every fault
    Heal {
        /// Name or id of the first server
        #[arg(requires = "other")]
        server: Option<String>,
        /// Name or id of the second server
        other: Option<String>,
        /// Heal every fault, and boot the servers that a fault stopped
        #[arg(long, conflicts_with = "server")]
        all: bool,
    },
}

/// The direction of the affected frames. The default is both.
#[derive(Args, Clone, Copy, Debug)]
pub struct DirectionArgs {
    /// Only frames that the server receives
    #[arg(long = "in", conflicts_with = "outbound")]
    inbound: bool,
    /// Only frames that the server sends
    #[arg(long = "out")]
    outbound: bool,
}

impl DirectionArgs {
    fn direction(self) -> Direction {
        match (self.inbound, self.outbound) {
            (true, _) => Direction::In,
            (_, true) => Direction::Out,
            _ => Direction::Both,
        }
    }
}

fn number(text: &str, max: f64, unit: &str) -> std::result::Result<f64, String> {
    match text.parse::<f64>() {
        Ok(number) if (0.0..=max).contains(&number) => Ok(number),
        _ => Err(format!("use a number of {unit} from 0 to {max}")),
    }
}

fn percent(text: &str) -> std::result::Result<f64, String> {
    number(text.strip_suffix('%').unwrap_or(text), 100.0, "percent")
}

fn milliseconds(text: &str) -> std::result::Result<f64, String> {
    number(text.strip_suffix("ms").unwrap_or(text), DELAY_MS_MAX, "milliseconds")
}

fn megabits(text: &str) -> std::result::Result<f64, String> {
    number(text, RATE_MBIT_MAX, "megabits per second")
}

impl Fault {
    /// Injects, lists or heals faults as this `lockstep lab fault` subcommand specifies, and returns the text
    /// to print.
    pub fn run(&self, lab: &Lab) -> Result<String> {
        match self {
            Self::PowerCut { server } => server::crash(lab, Crash::PowerCut, "fault power-cut", server)?,
            Self::PowerOn { server } => servers::start(lab, "fault power-on", server)?,
            Self::Kill { server } => server::crash(lab, Crash::Kill, "fault kill", server)?,
            Self::Pause { server } => server::set_paused(lab, server, true)?,
            Self::Resume { server } => server::set_paused(lab, server, false)?,
            Self::Clock { server, jump } => clock::set(lab, server, *jump)?,
            Self::LinkDown { cables, network } => link::set(lab, &joined(cables, network.as_deref()), false)?,
            Self::LinkUp { cables, network } => link::set(lab, &joined(cables, network.as_deref()), true)?,
            Self::Loss { cables, percent, direction } => {
                impairment::set(lab, cables, Impairment::Loss(*percent), direction.direction())?;
            }
            Self::Delay { cables, ms, jitter, direction } => {
                check_jitter(*ms, *jitter)?;
                impairment::set(lab, cables, Impairment::Delay(*ms, *jitter), direction.direction())?;
            }
            Self::Rate { cables, mbit, direction } => {
                impairment::set(lab, cables, Impairment::Rate(*mbit), direction.direction())?
            }
            Self::Partition { server, other, one_way } => network::partition(lab, server, other, *one_way)?,
            Self::Cut { network } => network::set_cut(lab, network, true)?,
            Self::Mend { network } => network::set_cut(lab, network, false)?,
            Self::Volume(command) => volume_fault::run(lab, command)?,
            Self::List => {
                revive_relay(lab)?;
                return Ok(list::text(&list::active_faults(lab)?));
            }
            Self::Heal { all: true, .. } => {
                return Ok(heal::all(lab)?.iter().map(|name| format!("booted server {name}\n")).collect());
            }
            Self::Heal { server, other, all: false } => {
                heal::partitions(lab, server.as_deref().zip(other.as_deref()))?;
            }
        }
        Ok(String::new())
    }

    /// Validates the names and numbers in this fault command without injecting anything, so that a whole file
    /// of such commands can be checked before the first one runs.
    pub fn check(&self, records: &Records) -> Result<()> {
        match self {
            Self::PowerCut { server }
            | Self::PowerOn { server }
            | Self::Kill { server }
            | Self::Pause { server }
            | Self::Resume { server }
            | Self::Clock { server, .. } => records.server("fault", server).map(drop),
            Self::Delay { cables, ms, jitter, .. } => {
                check_jitter(*ms, *jitter)?;
                NicSelection::resolve(records, "fault", cables).map(drop)
            }
            Self::Loss { cables, .. } | Self::Rate { cables, .. } => {
                NicSelection::resolve(records, "fault", cables).map(drop)
            }
            Self::LinkDown { cables, network } | Self::LinkUp { cables, network } => {
                NicSelection::resolve(records, "fault", &joined(cables, network.as_deref())).map(drop)
            }
            Self::Partition { server, other, .. } => {
                records.server("fault", server).and_then(|_| records.server("fault", other)).map(drop)
            }
            Self::Cut { network } | Self::Mend { network } => records.network("fault", network).map(drop),
            Self::Heal { server, other, .. } => {
                server.iter().chain(other).try_for_each(|server| records.server("fault", server).map(drop))
            }
            Self::Volume(command) => command.check(records),
            Self::List => Ok(()),
        }
    }
}

/// Rejects a jitter larger than the delay, which would deliver frames before they were sent.
fn check_jitter(ms: f64, jitter_ms: f64) -> Result<()> {
    if jitter_ms <= ms {
        return Ok(());
    }
    Err(Error::refused(format!(
        "fault delay: a jitter of {jitter_ms} ms exceeds the delay of {ms} ms; use at most the delay itself"
    )))
}

/// Restarts the link relay if it has died, and reports that on stderr.
fn revive_relay(lab: &Lab) -> Result<()> {
    let _lock = lab.lock()?;
    if link_emulation::revive(lab, &Records::load(lab)?)? {
        eprintln!("the relay for impaired links had died, so they passed no frames; it has been restarted");
    }
    Ok(())
}

/// Joins the arguments `SERVER NETWORK` into `SERVER:NETWORK`.
fn joined(server: &str, network: Option<&str>) -> String {
    network.map_or_else(|| server.to_owned(), |network| format!("{server}:{network}"))
}

/// Runs `lockstep lab fault` and returns the text to print.
pub fn run(lab: &Lab, command: &FaultCommand) -> Result<String> {
    let message = command.fault.run(lab)?;
    if !command.json {
        return Ok(message);
    }
    Ok(list::json(&list::active_faults(lab)?))
}
