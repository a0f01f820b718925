//! Where daemons are found: each has a directory with its identity and its socket.
//!
//! A daemon removes the directory when it stops, so one whose socket refuses connections marks a crash.

use std::fs::{self, Permissions};
use std::io::{self, Write};
use std::os::unix::fs::PermissionsExt;
use std::path::PathBuf;
use std::time::Duration;

use control::{Client, ControlError, Server};
use os::atomic_file::{AtomicFile, Durability};
use serde::{Deserialize, Serialize};

use crate::condition::{DAEMON_DEAD, DAEMON_UNRESPONSIVE, NOT_PERMITTED};
use crate::event::Event;
use crate::journal::EVENTS_MAX;
use crate::model::{Daemon, Kind, Program, Subject};

const IDENTITY: &str = "daemon.json";
const SOCKET: &str = "socket";

#[derive(Deserialize, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Request {
    /// Asks for the daemon's subjects. The reply is null if too many earlier reports are stuck.
    Report,
    /// Asks for the events after sequence number `after`. With `wait`, the daemon waits up to a second for
    /// one.
    Events { after: u64, wait: bool },
}

/// The registration of a daemon that is running or has crashed.
#[derive(Clone, Debug)]
pub struct Endpoint {
    pub daemon: Daemon,
    pub(crate) directory: PathBuf,
}

impl Endpoint {
    /// The directory of all endpoints.
    pub fn root() -> PathBuf {
        control::run_directory().join("observe")
    }

    /// Lists the endpoints on this host, sorted by daemon.
    ///
    /// # Errors
    /// If the directory or an identity file exists and cannot be read.
    pub fn list() -> io::Result<Vec<Self>> {
        let entries = match fs::read_dir(Self::root()) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
            entries => entries?,
        };
        let mut all = Vec::new();
        for entry in entries {
            match Self::read(entry?.path()) {
                // The daemon is starting or stopping.
                Err(error)
                    if matches!(error.kind(), io::ErrorKind::NotFound | io::ErrorKind::NotADirectory) => {}
                endpoint => all.push(endpoint?),
            }
        }
        all.sort_by(|a, b| a.daemon.cmp(&b.daemon));
        Ok(all)
    }

    fn read(directory: PathBuf) -> io::Result<Self> {
        Ok(Self { daemon: serde_json::from_slice(&fs::read(directory.join(IDENTITY))?)?, directory })
    }

    /// Registers this process, replacing a crashed predecessor.
    pub(crate) fn create(daemon: Daemon) -> io::Result<(Self, Server)> {
        let (directory, server) = Self::bind(&daemon)?;
        let mut staged = AtomicFile::create(&directory.join(IDENTITY), "new", 0o600)?;
        staged.file().write_all(&serde_json::to_vec(&daemon)?)?;
        staged.file().set_permissions(Permissions::from_mode(0o644))?;
        staged.commit(Durability::Unsynced)?;
        Ok((Self { daemon, directory }, server))
    }

    /// Binds the socket in the first free directory. A lazily unmounted file system's daemon may still run
    /// beside that of a new mount.
    fn bind(daemon: &Daemon) -> io::Result<(PathBuf, Server)> {
        // An instance may be longer than the path of a socket can be.
        let hash = xxhash_rust::xxh64::xxh64(daemon.instance.as_bytes(), 0);
        let mut slot = 0;
        loop {
            let directory = Self::root().join(format!("{}-{hash:016x}-{slot}", daemon.program));
            control::create_socket_directory(&directory)?;
            // Binding locks the directory, and any user who can open it could hold that lock.
            fs::set_permissions(&directory, Permissions::from_mode(0o711))?;
            match Server::bind(&directory.join(SOCKET)) {
                Err(ControlError::AlreadyServed { .. }) => slot += 1,
                bound => return Ok((directory, bound.map_err(io::Error::other)?)),
            }
        }
    }

    pub(crate) fn remove(&self) -> io::Result<()> {
        // The identity goes first: without its socket it would mark a crash.
        fs::remove_file(self.directory.join(IDENTITY))?;
        fs::remove_dir_all(&self.directory)
    }

    /// Whether this run of the daemon is still registered: it has neither stopped cleanly nor been replaced.
    pub fn is_current(&self) -> bool {
        Self::read(self.directory.clone()).is_ok_and(|now| now.daemon == self.daemon)
    }

    /// Whether the daemon has stopped cleanly and has no successor.
    pub(crate) fn is_removed(&self) -> bool {
        !self.directory.join(IDENTITY).exists()
    }

    pub(crate) fn connect(&self, timeout: Duration) -> Result<Client, ControlError> {
        let mut client = Client::connect(&self.directory.join(SOCKET), timeout)?;
        client
            .set_answer_timeout(Some(timeout))
            .map_err(|source| ControlError::Transfer { what: "answer", source })?;
        Ok(client)
    }

    /// Fetches the daemon's subjects. `timeout` bounds each step.
    ///
    /// # Errors
    /// If the daemon does not reply; see [`Self::failure`].
    pub fn report(&self, timeout: Duration) -> Result<Vec<Subject>, ControlError> {
        let subjects: Option<_> = self.connect(timeout)?.call(&Request::Report)?;
        subjects.ok_or(ControlError::Timeout { awaited: "report", timeout })
    }

    /// Fetches the events that the daemon still has, oldest first. `timeout` bounds each step.
    ///
    /// # Errors
    /// If the daemon does not reply; see [`Self::failure`].
    pub fn history(&self, timeout: Duration) -> Result<Vec<Event>, ControlError> {
        let mut client = self.connect(timeout)?;
        let mut all = Vec::<Event>::new();
        while all.len() < EVENTS_MAX {
            let after = all.last().and_then(|event| event.sequence).unwrap_or(0);
            let batch: Vec<Event> = client.call(&Request::Events { after, wait: false })?;
            if batch.is_empty() {
                break;
            }
            all.extend(batch);
        }
        Ok(all)
    }

    /// A subject for a daemon that could not be queried, with the condition that corresponds to `error`.
    pub fn failure(&self, error: &ControlError) -> Subject {
        let pid = self.daemon.pid;
        let (state, code, reason) = match error {
            ControlError::NotRunning { .. } => {
                ("dead", &DAEMON_DEAD, format!("process {pid} ended unexpectedly"))
            }
            ControlError::Timeout { timeout, .. } => (
                "not answering",
                &DAEMON_UNRESPONSIVE,
                format!("process {pid} did not answer within {timeout:?}"),
            ),
            error if error.is_permission_denied() => {
                ("not asked", &NOT_PERMITTED, "this user may not view its state".to_owned())
            }
            error => ("not answering", &DAEMON_UNRESPONSIVE, format!("process {pid}: {error}")),
        };
        let mut subject = Subject::new(Kind::Daemon, self.daemon.to_string(), state);
        subject.set("pid", pid);
        subject.set("start_command", self.daemon.program.start_command(&self.daemon.instance));
        subject.raise(code, reason);
        subject
    }

    /// The error that connecting to this daemon gives once it is dead.
    pub(crate) fn not_running(&self) -> ControlError {
        ControlError::NotRunning { path: self.directory.join(SOCKET) }
    }
}

impl Program {
    /// The shell command that starts an instance which is not running.
    pub fn start_command(self, instance: &str) -> String {
        match self {
            Self::Drbd => "drbdadm adjust all".to_owned(),
            Self::Cluster => "systemctl start corosync".to_owned(),
            Self::Witness => "systemctl start lockstep-witness".to_owned(),
            Self::Glusterd | Self::GlusterRebalance => "systemctl start glusterd".to_owned(),
            // The daemon of all volumes, which a running `glusterd` restarts.
            Self::Glustershd if instance.is_empty() => "systemctl start glusterd".to_owned(),
            Self::Glusterfsd | Self::Glustershd => {
                let volume = instance.split_once(':').map_or(instance, |(volume, _brick)| volume);
                format!("gluster volume start {volume} force")
            }
            Self::Gfs2Mount | Self::GlusterMount => format!("umount {instance} && mount {instance}"),
        }
    }
}
