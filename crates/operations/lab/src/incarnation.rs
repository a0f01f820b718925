//! The runtime record of a booted server. It is kept below /run, so it disappears when the host reboots.

use std::path::PathBuf;

use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::cgroup::Limits;
use crate::error::{Error, Result};
use crate::layout::{Lab, LabLock, read_json, write_json};
use crate::process::Process;

const MAGIC: &str = "lockstep-life";
const VERSION: u32 = 2;

/// A volume that is bound to a loop device in a running server.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct Disk {
    pub volume: Uuid,
    /// The device's name below the server's /dev.
    pub device: String,
    pub loop_index: u32,
}

/// One run of a server, from boot to shutdown. Changed only under the lab's lock.
///
/// The record can outlive the processes that it names, so use [`Incarnation::status`] to learn whether the
/// server runs.
#[derive(Clone, Debug, Deserialize, Serialize)]
pub struct Incarnation {
    magic: String,
    version: u32,
    /// The process that waits for init and boots the server again after a reboot.
    pub supervisor: Process,
    /// The server's process 1, with its id in the host's PID namespace.
    pub init: Process,
    /// Whether the boot has completed: addresses are assigned and devices exist.
    pub up: bool,
    /// Whether the server is frozen by `lockstep lab fault pause`.
    pub paused: bool,
    /// The volumes that are currently attached.
    pub disks: Vec<Disk>,
    /// The resource limits that were applied to the server's container at boot, or `None` until the boot has
    /// completed.
    pub limits: Option<Limits>,
}

/// A server's status, as `nova list` shows it.
#[derive(Clone, Copy, Debug, Eq, PartialEq, Serialize)]
#[serde(rename_all = "UPPERCASE")]
pub enum Status {
    /// The server has booted and its init is running.
    Active,
    /// The supervisor is running, but the server is booting or between two boots.
    Reboot,
    /// The server is powered off.
    Shutoff,
}

impl Status {
    /// Returns the status as `nova list` prints it.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Active => "ACTIVE",
            Self::Reboot => "REBOOT",
            Self::Shutoff => "SHUTOFF",
        }
    }
}

fn path(lab: &Lab, server: Uuid) -> PathBuf {
    lab.run_dir().join("servers").join(format!("{server}.json"))
}

impl Incarnation {
    /// Creates the runtime record, which lists processes and disks, for a test lab server that is starting to
    /// boot.
    pub fn new(supervisor: Process, init: Process) -> Self {
        Self {
            magic: MAGIC.into(),
            version: VERSION,
            supervisor,
            init,
            up: false,
            paused: false,
            disks: Vec::new(),
            limits: None,
        }
    }

    /// Reads the runtime record of a lab server's latest boot. The processes that it names may have exited
    /// since. Returns `None` after a clean power-off.
    pub fn load(lab: &Lab, server: Uuid) -> Result<Option<Self>> {
        let path = path(lab, server);
        match read_json::<Self>(&path)? {
            Some(incarnation) if incarnation.magic != MAGIC || incarnation.version != VERSION => {
                Err(Error::refused(format!(
                    "{}: the record was written by another version of Lockstep",
                    path.display()
                )))
            }
            incarnation => Ok(incarnation),
        }
    }

    /// Reads a server's record if the server has booted and is still running.
    pub fn running(lab: &Lab, server: Uuid) -> Result<Option<Self>> {
        Ok(Self::load(lab, server)?.filter(|incarnation| incarnation.up && incarnation.init.is_alive()))
    }

    /// Atomically replaces the file that records the processes and disks of a test lab server's current boot.
    pub fn save(&self, lab: &Lab, server: Uuid, _lock: &LabLock) -> Result<()> {
        write_json(&path(lab, server), self)
    }

    /// Deletes the runtime record of a lab server's current boot, if there is one.
    pub fn remove(lab: &Lab, server: Uuid, _lock: &LabLock) {
        let _ = std::fs::remove_file(path(lab, server));
    }

    /// Derives a server's status by checking which of the recorded processes are alive.
    pub fn status(incarnation: Option<&Self>) -> Status {
        match incarnation {
            Some(incarnation) if incarnation.up && incarnation.init.is_alive() => Status::Active,
            Some(incarnation) if incarnation.supervisor.is_alive() => Status::Reboot,
            _ => Status::Shutoff,
        }
    }

    /// Translates a path inside the server into one that the host can open, through /proc/PID/root.
    pub fn host_path(&self, inside: &str) -> PathBuf {
        PathBuf::from(format!("/proc/{}/root/{}", self.init.pid, inside.trim_start_matches('/')))
    }
}
