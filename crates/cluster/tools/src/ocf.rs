//! OCF resource agents for servers without the resource-agents package: a mount, an IP address, a program and
//! the lock manager.
//!
//! Their names and parameters are those of ocf:heartbeat:Filesystem, IPaddr2 and anything, and of
//! ocf:pacemaker:controld, so a configuration only needs to change the provider.

mod address;
mod controld;
mod filesystem;
mod program;

use std::fmt::Display;
use std::io;
use std::net::IpAddr;
use std::process::{Command, ExitCode, Stdio};
use std::time::Duration;

use cluster_model::exit_code::{ARGS, GENERIC, NOT_RUNNING, SUCCESS, UNIMPLEMENTED};
use rustix::process::Pid;

use crate::daemon::RequestError;

/// The interval for polling a process or mount that is being stopped.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Why an agent's action failed. Each is reported as `OCF_ERR_GENERIC`.
#[derive(Debug, thiserror::Error)]
enum AgentError {
    #[error("{subject}: {source}")]
    System { subject: String, source: io::Error },
    #[error("{command}: {stderr}")]
    ToolFailed { command: String, stderr: String },
    #[error(transparent)]
    MountTable(io::Error),
    #[error(
        "{mounted} is mounted on {directory}, and would get the writes: unmount it, and clean up the resource"
    )]
    OtherFileSystem { mounted: String, directory: String },
    #[error("the device is still mounted on {point} in the mount namespace of process {process}")]
    MountedElsewhere { point: String, process: Pid },
    #[error("`{0}` is not an IP address")]
    InvalidAddress(String),
    #[error("no interface is on the network of {0}: set the parameter `nic`")]
    NoInterface(IpAddr),
    #[error("{0} exited immediately after starting")]
    ExitedEarly(String),
    #[error("gfs_controld needs the lock manager: order a resource with daemon=\"dlm_controld\" before it")]
    NoLockManager,
    #[error(transparent)]
    Daemon(#[from] RequestError),
}

impl AgentError {
    /// Builds the error for a system call that failed on `subject`, which is a path or a program.
    fn system(subject: impl Display, source: io::Error) -> Self {
        Self::System { subject: subject.to_string(), source }
    }
}

/// The metadata and action handlers of one resource agent.
struct Agent {
    name: &'static str,
    description: &'static str,
    /// The resource agent's parameters, each as its name, whether it is required, and its description.
    parameters: &'static [(&'static str, bool, &'static str)],
    start: fn() -> Result<(), AgentError>,
    stop: fn() -> Result<(), AgentError>,
    /// The agent's `monitor` action, which returns whether the resource is running. It must work without the required
    /// parameters too.
    monitor: fn() -> Result<bool, AgentError>,
}

/// Runs an action of the agent `ocf:lockstep:Filesystem`, and returns its OCF exit code.
pub fn filesystem(action: &str) -> ExitCode {
    run(&filesystem::AGENT, action)
}

/// Runs an action of the agent `ocf:lockstep:IPaddr2`, and returns its OCF exit code.
pub fn address(action: &str) -> ExitCode {
    run(&address::AGENT, action)
}

/// Runs an action of the agent `ocf:lockstep:controld`, and returns its OCF exit code.
pub fn controld(action: &str) -> ExitCode {
    run(&controld::AGENT, action)
}

/// Runs an action of the agent `ocf:lockstep:anything`, and returns its OCF exit code.
pub fn program(action: &str) -> ExitCode {
    run(&program::AGENT, action)
}

/// Returns the XML that each of Lockstep's four OCF resource agents prints for the `meta-data` action.
pub fn all_metadata() -> [String; 4] {
    [&filesystem::AGENT, &address::AGENT, &program::AGENT, &controld::AGENT].map(metadata)
}

fn run(agent: &Agent, action: &str) -> ExitCode {
    if action == "meta-data" {
        print!("{}", metadata(agent));
        return ExitCode::SUCCESS;
    }
    let missing =
        agent.parameters.iter().find(|(name, is_required, _)| *is_required && parameter(name).is_none());
    let code = if let Some((name, ..)) = missing {
        eprintln!("{}: the parameter {name} is missing", agent.name);
        // A failed stop gets the node fenced, which is needless if the remaining parameters show nothing running.
        if action == "stop" && matches!((agent.monitor)(), Ok(false)) { SUCCESS } else { ARGS }
    } else {
        let monitored = || (agent.monitor)().map(|is_running| if is_running { SUCCESS } else { NOT_RUNNING });
        let done = match action {
            "monitor" | "status" => monitored(),
            // OCF requires start and stop to be idempotent.
            "start" => (agent.monitor)()
                .and_then(|is_running| if is_running { Ok(()) } else { (agent.start)() })
                .map(|()| SUCCESS),
            "stop" if matches!((agent.monitor)(), Ok(false)) => Ok(SUCCESS),
            "stop" => (agent.stop)().map(|()| SUCCESS),
            "validate-all" => Ok(SUCCESS),
            _ => Ok(UNIMPLEMENTED),
        };
        done.unwrap_or_else(|why| {
            eprintln!("{}: {why}", agent.name);
            GENERIC
        })
    };
    ExitCode::from(u8::try_from(code).unwrap_or(1))
}

/// The value of a resource parameter (`OCF_RESKEY_name`), or `None` if it is unset or empty.
fn parameter(name: &str) -> Option<String> {
    std::env::var(format!("OCF_RESKEY_{name}")).ok().filter(|value| !value.is_empty())
}

/// The id of the resource that the agent acts on (`OCF_RESOURCE_INSTANCE`).
fn instance() -> String {
    std::env::var("OCF_RESOURCE_INSTANCE").unwrap_or_else(|_| "default".to_owned())
}

/// Runs a program and returns its standard output. On failure, the error includes its standard error.
fn tool(program: &str, args: &[&str]) -> Result<String, AgentError> {
    let output = Command::new(program).args(args).stdin(Stdio::null()).output();
    let output = output.map_err(|why| AgentError::system(program, why))?;
    if output.status.success() {
        return Ok(String::from_utf8_lossy(&output.stdout).into_owned());
    }
    Err(AgentError::ToolFailed {
        command: format!("{program} {}", args.join(" ")),
        stderr: String::from_utf8_lossy(&output.stderr).trim().to_owned(),
    })
}

fn metadata(agent: &Agent) -> String {
    let name = agent.name;
    let description = agent.description;
    let version = env!("CARGO_PKG_VERSION");
    let mut text = format!(
        "<?xml version=\"1.0\"?>\n<!DOCTYPE resource-agent SYSTEM \"ra-api-1.dtd\">\n<resource-agent name=\"{name}\" version=\"{version}\">\n\
         <version>1.1</version>\n<longdesc lang=\"en\">{description}</longdesc>\n<shortdesc lang=\"en\">{description}</shortdesc>\n\
         <parameters>\n"
    );
    for (name, is_required, description) in agent.parameters {
        text += &format!(
            "<parameter name=\"{name}\" unique=\"0\" required=\"{}\">\n<longdesc lang=\"en\">{description}</longdesc>\n\
             <shortdesc lang=\"en\">{description}</shortdesc>\n<content type=\"string\"/>\n</parameter>\n",
            u8::from(*is_required)
        );
    }
    text += "</parameters>\n<actions>\n";
    for (action, timeout) in
        [("start", 60), ("stop", 60), ("monitor", 30), ("validate-all", 5), ("meta-data", 5)]
    {
        let interval = if action == "monitor" { " depth=\"0\" interval=\"10s\"" } else { "" };
        text += &format!("<action name=\"{action}\" timeout=\"{timeout}s\"{interval}/>\n");
    }
    text + "</actions>\n</resource-agent>\n"
}
