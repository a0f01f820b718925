//! The tools' connection to the daemon's control socket.

use std::fs::File;
use std::io;
use std::os::unix::process::CommandExt;
use std::path::PathBuf;
use std::process::{Child, ExitStatus, Stdio};
use std::thread;
use std::time::{Duration, Instant};

use control::{Client, ControlError, run_directory};
use drbd_api::admin::{Command, Configuration, ConfiguredDisk, Refusal, Response, SOCKET, StateChange};
use drbd_api::status::{DeviceStatus, ResourceStatus};

use crate::service_manager::{self, UNIT, UnitFailed};

/// How long to wait for the daemon to accept a connection.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);

/// How long a tool waits for a DRBD daemon that it has just started to accept connections.
const START_TIMEOUT: Duration = Duration::from_secs(20);

/// Interval between connection attempts while the daemon starts.
const START_POLL: Duration = Duration::from_millis(20);

/// How long the daemon may take for one command. Upstream's drbdsetup uses the same limit.
const REPLY_TIMEOUT: Duration = Duration::from_secs(121);

/// Why a command got no reply from the daemon.
#[derive(Debug, thiserror::Error)]
pub enum SessionError {
    /// Communication over the control socket failed.
    #[error(transparent)]
    Control(#[from] ControlError),
    /// A command was sent, and its reply did not arrive.
    #[error(
        "the outcome is unknown: {0}\nThe daemon may have carried out the command, or may still do so. \
         `drbdadm status` and `drbdsetup show` print the present state."
    )]
    OutcomeUnknown(ControlError),
    #[error("cannot start the daemon: {0}")]
    Start(StartError),
    /// The daemon's reply is of the wrong kind for the command.
    #[error("unexpected reply from the daemon: {0}")]
    UnexpectedReply(&'static str),
}

/// Why a command-line tool could not start the DRBD daemon.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    #[error(transparent)]
    Io(#[from] io::Error),
    #[error(transparent)]
    Unit(#[from] UnitFailed),
    #[error("{UNIT} has started but does not answer")]
    UnitSilent,
    #[error("the process ended with {status}\n{}", .stderr.trim_end())]
    Exited { status: ExitStatus, stderr: String },
    #[error("no answer on {}", .0.display())]
    TimedOut(PathBuf),
}

/// The path of the daemon's control socket.
pub fn socket_path() -> PathBuf {
    run_directory().join(SOCKET)
}

/// A command-line tool's connection to the control socket of the DRBD daemon.
#[derive(Debug)]
pub struct Session {
    client: Client,
}

impl Session {
    /// Connects to the daemon. Returns `None` if none is running.
    ///
    /// # Errors
    /// If a running daemon does not accept the connection.
    pub fn open() -> Result<Option<Self>, SessionError> {
        match Client::connect(&socket_path(), CONNECT_TIMEOUT) {
            Ok(mut client) => {
                client
                    .set_answer_timeout(Some(REPLY_TIMEOUT))
                    .map_err(|error| SessionError::Start(error.into()))?;
                Ok(Some(Self { client }))
            }
            Err(ControlError::NotRunning { .. }) => Ok(None),
            Err(error) => Err(error.into()),
        }
    }

    /// Connects to the daemon, starting it first if necessary.
    ///
    /// # Errors
    /// If it fails to start or does not accept the connection.
    pub fn open_or_start() -> Result<Self, SessionError> {
        if let Some(session) = Self::open()? {
            return Ok(session);
        }
        if service_manager::start().map_err(|error| SessionError::Start(error.into()))? {
            return Self::open()?.ok_or(SessionError::Start(StartError::UnitSilent));
        }
        let error_path = run_directory().join("drbd/daemon.stderr");
        let mut daemon = spawn(&error_path).map_err(|error| SessionError::Start(error.into()))?;
        let deadline = Instant::now() + START_TIMEOUT;
        loop {
            if let Some(session) = Self::open()? {
                return Ok(session);
            }
            // Our daemon may have exited because another one was started at the same time.
            let ended = daemon.try_wait().map_err(|error| SessionError::Start(error.into()))?;
            if let Some(status) = ended
                && let None = Self::open()?
            {
                let stderr = std::fs::read_to_string(&error_path).unwrap_or_default();
                return Err(SessionError::Start(StartError::Exited { status, stderr }));
            }
            if Instant::now() > deadline {
                return Err(SessionError::Start(StartError::TimedOut(socket_path())));
            }
            thread::sleep(START_POLL);
        }
    }

    /// Sends a command and returns its warnings, or the daemon's refusal.
    ///
    /// # Errors
    /// If the daemon does not reply.
    pub fn command(&mut self, command: &Command) -> Result<Result<Vec<String>, Refusal>, SessionError> {
        if let Some(refusal) = crate::shrink::check(self, command)? {
            return Ok(Err(refusal));
        }
        let response = self.client.call(command).map_err(|error| {
            if error.is_unanswered() {
                SessionError::OutcomeUnknown(error)
            } else {
                SessionError::Control(error)
            }
        })?;
        match response {
            Response::Done { warnings } => Ok(Ok(warnings)),
            Response::Refused(refusal) => Ok(Err(refusal)),
            other => Err(SessionError::UnexpectedReply(kind(&other))),
        }
    }

    /// The status of one resource or all. Empty if the resource is unknown.
    ///
    /// # Errors
    /// If the daemon does not reply.
    pub fn status(&mut self, resource: Option<&str>) -> Result<Vec<ResourceStatus>, SessionError> {
        match self.client.call(&Command::Status { resource: resource.map(str::to_owned) })? {
            Response::Status(resources) => Ok(resources),
            // The daemon refuses a request for an unknown resource.
            Response::Refused(_) => Ok(Vec::new()),
            other => Err(SessionError::UnexpectedReply(kind(&other))),
        }
    }

    /// The status of a minor and of its resource, or `None` if the minor does not exist.
    ///
    /// # Errors
    /// If the daemon does not reply.
    pub fn minor(&mut self, minor: u32) -> Result<Option<(ResourceStatus, DeviceStatus)>, SessionError> {
        Ok(self.status(None)?.into_iter().find_map(|resource| {
            let device = resource.devices.iter().find(|device| device.minor == minor)?.clone();
            Some((resource, device))
        }))
    }

    /// Waits for state changes after the first `seen`, and returns the total count with those changes (see
    /// [`Command::Follow`]).
    ///
    /// # Errors
    /// If the daemon does not reply.
    pub fn follow(&mut self, seen: Option<u64>) -> Result<(u64, Option<Vec<StateChange>>), SessionError> {
        match self.client.call(&Command::Follow { seen })? {
            Response::Changes { count, changes } => Ok((count, changes)),
            other => Err(SessionError::UnexpectedReply(kind(&other))),
        }
    }

    /// The configuration of a minor's disk, or `None` if it is diskless.
    ///
    /// # Errors
    /// If the daemon does not reply.
    pub fn configured_disk(&mut self, minor: u32) -> Result<Option<ConfiguredDisk>, SessionError> {
        let minors = self.configurations(None)?.into_iter().flat_map(|resource| resource.minors);
        Ok(minors.filter(|found| found.minor == minor).find_map(|found| found.disk))
    }

    /// The running configuration of one resource or all.
    ///
    /// # Errors
    /// If the daemon does not reply.
    pub fn configurations(&mut self, resource: Option<&str>) -> Result<Vec<Configuration>, SessionError> {
        match self.client.call(&Command::Show { resource: resource.map(str::to_owned) })? {
            Response::Configuration(found) => Ok(found),
            other => Err(SessionError::UnexpectedReply(kind(&other))),
        }
    }
}

/// Names the kind of a response without its contents, which may include a secret.
fn kind(response: &Response) -> &'static str {
    match response {
        Response::Done { .. } => "done",
        Response::Refused(_) => "refused",
        Response::Status(_) => "a status",
        Response::Configuration(_) => "a configuration",
        Response::Changes { .. } => "changes",
    }
}

/// The daemon command for a drbdsetup command that takes only a minor.
pub fn minor_command(verb: &str, minor: u32) -> Command {
    match verb {
        "pause-sync" => Command::PauseSync { minor },
        "resume-sync" => Command::ResumeSync { minor },
        "invalidate" => Command::Invalidate { minor },
        "suspend-io" => Command::SuspendIo { minor },
        "resume-io" => Command::ResumeIo { minor },
        "outdate" => Command::Outdate { minor },
        _ => Command::InvalidateRemote { minor },
    }
}

/// Starts `lockstep drbd daemon` in its own session, so that it outlives the terminal. Used when systemd is
/// not available.
fn spawn(error_path: &std::path::Path) -> io::Result<Child> {
    if let Some(directory) = error_path.parent() {
        control::create_socket_directory(directory)?;
    }
    // An agent started by a cluster daemon from before an upgrade runs a deleted executable. Start the
    // installed one.
    let own = std::env::current_exe()?;
    let replaced = own.to_str().and_then(|path| path.strip_suffix(" (deleted)"));
    let mut command = std::process::Command::new(replaced.map_or(own.as_os_str(), AsRef::as_ref));
    command
        .arg0("lockstep")
        .args(["drbd", "daemon"])
        .current_dir("/")
        .stdin(Stdio::null())
        .stdout(Stdio::null())
        .stderr(File::create(error_path)?);
    // SAFETY: setsid(2) is safe to call between fork and exec, and touches no memory.
    unsafe {
        command.pre_exec(|| rustix::process::setsid().map(drop).map_err(io::Error::from));
    }
    command.spawn()
}
