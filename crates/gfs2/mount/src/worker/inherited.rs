//! The state that a previous worker stored with the supervisor, which decides how this one starts.

use std::io;
use std::os::fd::OwnedFd;

use supervisor::{HandoverRecord, Supervisor};

use super::error::{WorkerError, supervisor_failed};
use super::shared;
use crate::options::MountRequest;
use crate::remount::REMOUNTED_OPTIONS;

/// The names under which the supervisor keeps the FUSE session, the redo log and the control socket.
pub(super) const SESSION: &str = "session";
pub(super) const REDO: &str = "redo";
pub(super) const CONTROL_SOCKET: &str = "admin";

pub(super) enum StartMode {
    /// No worker has mounted yet. The locks and the redo log of one that died before that are discarded.
    Mount,
    Resume(Predecessor),
}

/// What a worker that had mounted has left.
pub(super) struct Predecessor {
    pub session: HandoverRecord,
    pub locks: Option<HandoverRecord>,
    pub redo: Option<OwnedFd>,
}

pub(super) struct Inherited {
    pub mode: StartMode,
    pub control_socket: Option<OwnedFd>,
    /// The mount request, with the changes of any remount.
    pub request: MountRequest,
}

impl Inherited {
    pub fn restore(supervisor: Option<&mut Supervisor>, request: &MountRequest) -> Result<Self, WorkerError> {
        let mut session = None;
        let mut locks = None;
        let mut redo = None;
        let mut control_socket = None;
        let mut request = request.clone();
        for stored in supervisor.map_or(Ok(Vec::new()), Supervisor::restore).map_err(supervisor_failed)? {
            match stored.name.as_str() {
                SESSION => session = Some(stored),
                shared::LOCKS => locks = Some(stored),
                REDO => redo = stored.fds.into_iter().next(),
                REMOUNTED_OPTIONS => {
                    request = request
                        .remounted(&String::from_utf8_lossy(&stored.data))
                        .map_err(|why| supervisor_failed(io::Error::other(why)))?;
                }
                CONTROL_SOCKET => control_socket = stored.fds.into_iter().next(),
                _ => {}
            }
        }
        let mode = session
            .map_or(StartMode::Mount, |session| StartMode::Resume(Predecessor { session, locks, redo }));
        Ok(Self { mode, control_socket, request })
    }
}
