//! The client side of the store, which is a lab's volume daemon. The store serves volumes as files of a FUSE
//! file system, to which loop devices are bound, and watches the disks of running servers for new partition
//! tables.
//!
//! Invariant: once [`cut`] has returned, no write that was in flight reaches the volume. Most requests do
//! nothing if the store is not running.

mod daemon;
mod faults;
mod files;
mod fuse_server;
mod parked;
pub mod supervisor;
mod watch;
mod write_cache;

use std::fs::File;
use std::io::{BufRead, BufReader};
use std::os::unix::process::CommandExt;
use std::path::PathBuf;
use std::process::{Command, Stdio};
use std::time::Duration;

use control::{Client, ControlError};
use rustix::process::Signal;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::error::{Context, Error, Result};
use crate::layout::{Lab, LabLock, read_json, write_json};
use crate::process::Process;
use crate::state::Volume;
use crate::supervisor::log_file;

/// How long to wait for the lab's volume daemon to accept a connection.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);

/// How long to wait for the lab's volume daemon to exit after SIGKILL.
const KILL_TIMEOUT: Duration = Duration::from_secs(5);

/// A request on the control socket of the daemon that serves the lab's volumes. All requests are idempotent.
#[derive(Debug, Deserialize, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Request {
    /// Reread the test lab's configuration (lab.json), and update the device nodes and partitions of its
    /// virtual disks to match the running servers.
    Refresh,
    /// Fail all further I/O to the volume, as in a power cut. A `volatile` volume also loses some unflushed
    /// writes.
    Cut(Uuid),
    /// Accept I/O to a virtual disk again after a simulated power cut. `generation` counts the disk's forced
    /// detaches, and selects the FUSE file that serves it.
    Restore {
        volume: Uuid,
        #[serde(rename = "plug")]
        generation: u32,
    },
    /// Close the volume's file, because the volume is being deleted.
    Close(Uuid),
    /// Reload the faults that are injected into this virtual disk from the test lab's configuration
    /// (lab.json).
    ReadFaults(Uuid),
    /// Suspend writes to a virtual disk of the test lab until a `Thaw` request arrives or the requesting
    /// process exits.
    Freeze {
        volume: Uuid,
        /// The process that requested the freeze. Writes resume when it exits.
        #[serde(rename = "tool")]
        requester: Process,
    },
    /// Resume writes after `Freeze`.
    Thaw(Uuid),
    /// Pick up the new size of the volume's backing file.
    Resize(Uuid),
    /// Replace one byte of a virtual disk of the test lab with `new`, if it equals `expected`.
    ExchangeByte {
        volume: Uuid,
        /// The offset in the volume of the byte to compare and swap.
        at: u64,
        expected: u8,
        new: u8,
    },
}

/// The reply of the daemon that serves the lab's volumes. `Ok(false)` means that a compare-and-swap of a byte
/// found another value.
pub type Reply = std::result::Result<bool, RequestError>;

/// Why the daemon that serves the lab's volumes could not carry out a request. It is sent as a plain string,
/// the message for the user.
#[derive(Debug, Deserialize, Serialize, thiserror::Error)]
#[error("{0}")]
#[serde(transparent)]
pub struct RequestError(String);

impl From<Error> for RequestError {
    fn from(error: Error) -> Self {
        Self(error.to_string())
    }
}

fn process_file(lab: &Lab) -> PathBuf {
    lab.run_dir().join("store.json")
}

/// Returns the name of the FUSE file that serves the volume. It is not a substring of the name for any other
/// volume, or for this one before a forced detach.
pub fn file_name(volume: &Volume) -> String {
    files::name(volume.id, volume.generation)
}

/// Returns the path at which the lab's volume daemon serves the volume as a FUSE file.
pub fn file(lab: &Lab, volume: &Volume) -> PathBuf {
    lab.store_mount().join(file_name(volume))
}

/// Connects to the store (the daemon that serves the lab's volumes), or returns `None` if it is not running.
fn connect(lab: &Lab) -> Result<Option<Client>> {
    let attempt = || Client::connect(&lab.store_socket(), CONNECT_TIMEOUT);
    let connected = attempt().or_else(|error| match error {
        // The daemon died during the greeting. Now either its successor listens, or nothing does.
        ControlError::Closed { .. } | ControlError::Transfer { .. } => attempt(),
        error => Err(error),
    });
    match connected {
        Err(ControlError::NotRunning { .. }) => Ok(None),
        connected => connected.map(Some).map_err(|error| control_error(lab, &error)),
    }
}

fn control_error(lab: &Lab, error: &ControlError) -> Error {
    Error::refused(format!("store of lab {}: {error}", lab.name()))
}

/// Sends a request to the daemon that serves the lab's volumes and returns its reply, or `None` if it is not
/// running.
fn call_if_running(lab: &Lab, request: &Request) -> Result<Option<bool>> {
    let Some(mut client) = connect(lab)? else { return Ok(None) };
    let reply: Reply = match client.call(request) {
        // The worker was killed during the request. Requests are idempotent, so repeat it to the new worker.
        Err(ControlError::Closed { .. } | ControlError::Transfer { .. }) => {
            let Some(mut successor) = connect(lab)? else { return Ok(None) };
            successor.call(request).map_err(|error| control_error(lab, &error))?
        }
        replied => replied.map_err(|error| control_error(lab, &error))?,
    };
    reply.map(Some).map_err(|why| Error::refused(format!("store of lab {}: {why}", lab.name())))
}

fn call(lab: &Lab, request: &Request) -> Result<bool> {
    call_if_running(lab, request)?
        .ok_or_else(|| Error::refused(format!("the store of lab {} is not running", lab.name())))
}

/// Asks the lab's volume daemon to update device nodes and partitions to match the lab's records, and waits
/// for that. Fails if the daemon is not running.
pub fn refresh(lab: &Lab) -> Result<()> {
    call(lab, &Request::Refresh).map(drop)
}

/// Asks the lab's volume daemon to update device nodes and partitions to match the lab's records. Does
/// nothing if the daemon is not running.
pub fn refresh_if_running(lab: &Lab) -> Result<()> {
    call_if_running(lab, &Request::Refresh).map(drop)
}

/// Makes a lab volume fail all I/O, as in a power cut. If the daemon that serves the volumes is not running,
/// no write can reach the volume anyway.
pub fn cut(lab: &Lab, volume: Uuid) -> Result<()> {
    call_if_running(lab, &Request::Cut(volume)).map(drop)
}

/// Lets a volume accept I/O again after a simulated power cut. The volume must not be in use.
pub fn restore(lab: &Lab, volume: &Volume) -> Result<()> {
    call_if_running(lab, &Request::Restore { volume: volume.id, generation: volume.generation }).map(drop)
}

/// Makes the lab's volume daemon reload a volume's injected faults from the lab's records.
pub fn read_faults(lab: &Lab, volume: Uuid) -> Result<()> {
    call_if_running(lab, &Request::ReadFaults(volume)).map(drop)
}

/// Replaces the byte at offset `at` of a virtual disk of the test lab with `new` if it equals `expected`, and
/// returns whether it did.
pub fn exchange_byte(lab: &Lab, volume: Uuid, at: u64, expected: u8, new: u8) -> Result<bool> {
    if let Some(done) = call_if_running(lab, &Request::ExchangeByte { volume, at, expected, new })? {
        return Ok(done);
    }
    let path = lab.volume_file(volume);
    let exchange = || {
        let file = File::options().read(true).write(true).open(&path)?;
        files::exchange_byte(&file, at, expected, new)
    };
    exchange().context(|| format!("change a byte of {}", path.display()))
}

/// Suspends writes to a volume until [`thaw`] is called or this process exits.
pub fn freeze(lab: &Lab, volume: Uuid) -> Result<()> {
    let requester =
        Process::of(std::process::id() as i32).context(|| "read this process's /proc entry".into())?;
    call_if_running(lab, &Request::Freeze { volume, requester }).map(drop)
}

/// Resumes the writes to a virtual disk of the test lab that [`freeze`] suspended.
pub fn thaw(lab: &Lab, volume: Uuid) -> Result<()> {
    call_if_running(lab, &Request::Thaw(volume)).map(drop)
}

/// Notifies the lab's volume daemon, and through it the kernel, that a volume's backing file has grown.
pub fn resize(lab: &Lab, volume: Uuid) -> Result<()> {
    call_if_running(lab, &Request::Resize(volume)).map(drop)
}

/// Makes the lab's volume daemon close the file of a deleted volume.
pub fn close(lab: &Lab, volume: Uuid) -> Result<()> {
    call_if_running(lab, &Request::Close(volume)).map(drop)
}

/// Starts the store, the daemon that serves the lab's volumes, unless it is running.
pub fn ensure_running(lab: &Lab, lock: &LabLock) -> Result<()> {
    if Client::connect(&lab.store_socket(), CONNECT_TIMEOUT).is_ok() {
        return Ok(());
    }
    // A previous store may be hung, or may have died and left its mount behind.
    stop(lab, lock);
    let mut child = Command::new("/proc/self/exe")
        .arg0("lockstep")
        .args(["lab", "store", "--lab", lab.name()])
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        .stderr(log_file(&lab.run_dir().join("store.log"))?)
        .spawn()
        .context(|| "start the lab's store".into())?;
    let mut line = String::new();
    if let Some(stdout) = child.stdout.take() {
        BufReader::new(stdout)
            .read_line(&mut line)
            .context(|| "read the status of the lab's store".into())?;
    }
    if line.trim() != "up" {
        let why = if line.trim().is_empty() { "it exited; see store.log" } else { line.trim() };
        return Err(Error::refused(format!("the store of lab {} failed to start: {why}", lab.name())));
    }
    let process = Process::of(child.id() as i32).context(|| "find the lab's store".into())?;
    write_json(&process_file(lab), &process)
}

/// Kills the lab's volume daemon if it is running, and removes its mount and runtime files.
pub fn stop(lab: &Lab, _lock: &LabLock) {
    if let Ok(Some(process)) = read_json::<Process>(&process_file(lab)) {
        process.signal(Signal::KILL);
        process.wait_for_exit(KILL_TIMEOUT);
    }
    // Loop, because starting the store by hand can stack several mounts.
    while fuse::detach(&lab.store_mount()).is_ok() {}
    for path in [process_file(lab), lab.store_socket()] {
        let _ = std::fs::remove_file(path);
    }
}

/// Returns the supervisor process of the lab's volume daemon, if it is running.
pub fn process(lab: &Lab) -> Option<Process> {
    read_json::<Process>(&process_file(lab)).ok().flatten().filter(|process| process.is_alive())
}
