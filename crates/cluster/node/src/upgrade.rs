//! Replaces the daemon with the installed binary, in the same process, without a change of membership, resources or locks.
//!
//! The daemon announces a pause, waits for a moment without work in progress, writes its state to a file and executes the new binary.

use std::convert::Infallible;
use std::ffi::OsStr;
use std::io;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;
use std::time::Duration;

use cluster_api::membership::{Reply, Request, Status};
use cluster_controller::{ExecutorSnapshot, LockTable};
use cluster_engine::dlm::Manager;
use os::atomic_file::{self, Durability};
use rustix::process::{Pid, WaitOptions, waitpid};
use serde::{Deserialize, Serialize};
use threads::Instant;

use crate::client::{CallError, call_daemon};
use crate::configured::{ConfigurationError, Configured};
use crate::dlm::{DlmService, LockObstacle, LockSnapshot};
use crate::host::System;
use crate::node::{Node, NodeObstacle, NodeSnapshot};
use crate::resources::{ResourceObstacle, ResourceService, check_stored_cib};
use crate::token_store;
use crate::view_store::ViewStore;

/// The version of the record. A daemon hands over only to a binary that asks for this one.
pub const RECORD_FORMAT: u32 = 1;

/// How long the daemon waits for a calm moment, and a client for the successor.
const PATIENCE: Duration = Duration::from_secs(10);

/// Reading the record takes longer than writing it, and both must fit into the pause that the other nodes, and any watchdog, allow.
const WRITE_TIME_MAX: Duration = Duration::from_secs(2);

const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// What a daemon hands to its successor.
#[derive(Deserialize, Serialize)]
pub struct Record<M = Manager> {
    /// Only the same process may go on as the same member. Any other may have missed votes that were given since.
    pid: u32,
    node: NodeSnapshot,
    resources: ExecutorSnapshot,
    shutdown_locks: LockTable,
    locks: LockSnapshot<M>,
}

#[derive(Debug, thiserror::Error)]
#[error("cannot take over from the previous daemon: {0}")]
pub struct ResumeError(#[from] io::Error);

#[derive(Debug, thiserror::Error)]
pub enum UpgradeError {
    #[error(transparent)]
    Node(#[from] NodeObstacle),
    #[error(transparent)]
    Resources(#[from] ResourceObstacle),
    #[error(transparent)]
    Locks(#[from] LockObstacle),
    #[error(transparent)]
    Configuration(#[from] ConfigurationError),
    #[error("{0}")]
    Stored(Box<dyn std::error::Error>),
    #[error("the installed release cannot take over from this one")]
    Format,
    #[error("another upgrade is in progress")]
    Busy,
    #[error("it runs Lockstep 0.2.0 or earlier, which must be upgraded to 0.3.0 first")]
    OldDaemon,
    #[error("cannot start the new binary: {0}")]
    Exec(#[from] io::Error),
    #[error("the new daemon does not answer; see its log")]
    NoSuccessor,
    #[error(transparent)]
    Call(#[from] CallError),
}

fn path() -> PathBuf {
    control::run_directory().join("cluster-handover.json")
}

fn status() -> Result<Status, CallError> {
    match call_daemon(&Request::Status)? {
        Reply::Status(status) => Ok(status),
        _ => Err(CallError::UnexpectedReply),
    }
}

/// Runs `lockstep cluster upgrade`, in the new binary.
///
/// # Errors
/// Why the old daemon stays.
pub fn request() -> Result<(), UpgradeError> {
    let before = status()?.daemon_id.ok_or(UpgradeError::OldDaemon)?;
    let system = Arc::new(System::default());
    Configured::read(&*system, Path::new("/"))?;
    check_stored_state(system).map_err(UpgradeError::Stored)?;
    // Success closes the connection.
    if let Err(refusal @ CallError::Refused(_)) =
        call_daemon(&Request::Upgrade { reads_format: RECORD_FORMAT })
    {
        return Err(refusal.into());
    }
    let began = Instant::now();
    while !status().is_ok_and(|status| status.daemon_id != Some(before) && status.write_lease_ms.is_some()) {
        if began.elapsed() >= PATIENCE {
            return Err(UpgradeError::NoSuccessor);
        }
        threads::sleep(POLL_INTERVAL);
    }
    Ok(())
}

fn check_stored_state(system: Arc<System>) -> Result<(), Box<dyn std::error::Error>> {
    ViewStore::new(system.clone(), Path::new("/"), "node").read::<1>()?;
    token_store::read(&*system, Path::new("/"), "node")?;
    Ok(check_stored_cib(system)?)
}

/// Returns only if this daemon stays.
pub fn hand_over(
    reads_format: u32,
    node: &Node,
    resources: &ResourceService,
    dlm: &DlmService,
) -> UpgradeError {
    if let Err(why) = check(reads_format, node) {
        return why;
    }
    node.announce_pause(true);
    let began = Instant::now();
    loop {
        let Err(why) = attempt(node, resources, dlm);
        if matches!(why, UpgradeError::Exec(_)) || began.elapsed() >= PATIENCE {
            node.announce_pause(false);
            return why;
        }
        threads::sleep(POLL_INTERVAL);
    }
}

fn check(reads_format: u32, node: &Node) -> Result<(), UpgradeError> {
    if reads_format != RECORD_FORMAT {
        return Err(UpgradeError::Format);
    }
    Ok(node.check_succession(&Configured::read(&**node.host(), Path::new("/"))?)?)
}

fn attempt(node: &Node, resources: &ResourceService, dlm: &DlmService) -> Result<Infallible, UpgradeError> {
    // The lock manager's clients wait only for an attempt that is likely to succeed.
    resources.freeze(|_, _| ())?;
    node.freeze(drop)?;
    dlm.check_succession()?;
    let limit = node.watchdog_timeout().map_or(WRITE_TIME_MAX, |timeout| WRITE_TIME_MAX.min(timeout / 5));
    // The locks are taken in the order in which the services call each other.
    let failure = dlm.park(|| {
        resources.freeze(|resources, shutdown_locks| {
            dlm.freeze(|locks| {
                node.freeze(|snapshot| {
                    let began = Instant::now();
                    let pid = std::process::id();
                    match serde_json::to_vec(&Record {
                        pid,
                        node: snapshot,
                        resources,
                        shutdown_locks,
                        locks,
                    }) {
                        Ok(record) => node.host().execute(&record, &|| began.elapsed() > limit),
                        Err(why) => why.into(),
                    }
                })
            })
        })
    });
    Err(failure???.into())
}

/// Returns only if it fails.
pub fn execute(record: &[u8], is_too_late: &dyn Fn() -> bool) -> io::Error {
    let Err(why) = save_and_execute(record, is_too_late);
    let _ = std::fs::remove_file(path());
    why
}

fn save_and_execute(record: &[u8], is_too_late: &dyn Fn() -> bool) -> io::Result<Infallible> {
    let link = std::fs::read_link("/proc/self/exe")?;
    let bytes = link.as_os_str().as_bytes();
    let program = OsStr::from_bytes(bytes.strip_suffix(b" (deleted)").unwrap_or(bytes));
    atomic_file::replace(&path(), record, 0o600, Durability::Unsynced)?;
    if is_too_late() {
        return Err(io::Error::other(
            "saving the locks took too long; unmount GFS2, or try again under less load",
        ));
    }
    let mut words = std::env::args_os();
    let failure = Command::new(program).arg0(words.next().unwrap_or_default()).args(words).exec();
    // The attempt has reset SIGPIPE, which would end the daemon.
    cluster_bindings::linux::ignore_sigpipe();
    Err(failure)
}

impl Record {
    /// The record that this process has written before it executed this binary, if any.
    ///
    /// # Errors
    /// If it is damaged. The process must then end, because it may hold the sockets of the lock manager's clients.
    #[expect(unsafe_code, reason = "it owns descriptors that survived execve(2)")]
    pub(crate) fn take() -> Result<Option<Self>, ResumeError> {
        let bytes = match std::fs::read(path()) {
            Err(why) if why.kind() == io::ErrorKind::NotFound => return Ok(None),
            read => read?,
        };
        std::fs::remove_file(path())?;
        let mut record: Self = serde_json::from_slice(&bytes).map_err(io::Error::from)?;
        if record.pid != std::process::id() {
            return Ok(None);
        }
        // SAFETY: the record is this process's.
        unsafe { record.locks.claim_sockets() }?;
        reap_children();
        Ok(Some(record))
    }

    /// Call it before the daemon's threads start.
    ///
    /// # Errors
    /// If the record is damaged, or the lock manager cannot listen again.
    pub(crate) fn resume(
        self,
        node: &Node,
        resources: &Arc<ResourceService>,
        dlm: &Arc<DlmService>,
    ) -> Result<(), ResumeError> {
        node.resume(self.node).map_err(io::Error::other)?;
        resources.resume(self.resources, self.shutdown_locks);
        dlm.resume(self.locks)?;
        tracing::info!("the cluster daemon was upgraded");
        Ok(())
    }
}

/// The previous daemon's monitors may still have been running.
fn reap_children() {
    let children = std::fs::read_to_string("/proc/thread-self/children").unwrap_or_default();
    for child in children.split_whitespace().filter_map(|pid| Pid::from_raw(pid.parse().ok()?)) {
        std::thread::spawn(move || waitpid(Some(child), WaitOptions::empty()));
    }
}
