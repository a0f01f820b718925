//! Hands all locks, and the clients' connections, to the next daemon.
//!
//! The clients' threads stop between two requests, so that the rest of the input is in the sockets. Connections to other
//! nodes just close: what they lose has not been acknowledged, and is sent again.

use std::collections::BTreeMap;
use std::io;
use std::os::fd::{AsRawFd, BorrowedFd, FromRawFd, OwnedFd, RawFd};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use cluster_engine::dlm::{ClientId, Manager};
use cluster_format::NodeId;
use rustix::io::{FdFlags, dup, fcntl_setfd};
use serde::{Deserialize, Serialize};

use super::{DlmService, State};
use crate::host::SystemSocket;

/// More would take too much of the pause that the other nodes allow.
const LOCKS_MAX: usize = 400_000;

const PARK_TIMEOUT: Duration = Duration::from_secs(1);

/// `M` is the [`Manager`], or a reference to it.
#[derive(Deserialize, Serialize)]
pub struct LockSnapshot<M> {
    manager: M,
    is_running: bool,
    incarnation: u64,
    incarnations: BTreeMap<NodeId, u64>,
    /// Each with its process id, and its socket as the successor inherits it.
    clients: BTreeMap<ClientId, (u32, RawFd)>,
    #[serde(skip)]
    claimed: Vec<(ClientId, u32, OwnedFd)>,
    pinned: BTreeMap<String, ClientId>,
    last_id: u64,
}

#[derive(Debug, thiserror::Error)]
pub enum LockObstacle {
    #[error("a lockspace is recovering, or a client of the lock manager is not reading")]
    Busy,
    #[error(
        "this node knows {0} locks and resources, and only {LOCKS_MAX} can be handed over; unmount GFS2 first"
    )]
    TooMany(usize),
    #[error("cannot pass on a client's socket: {0}")]
    Socket(#[from] io::Error),
}

impl<M> LockSnapshot<M> {
    /// Takes over the inherited sockets, and keeps them from the programs that this process starts.
    ///
    /// # Safety
    /// This process must have taken the snapshot before it executed this binary, and not have touched its sockets since.
    ///
    /// # Errors
    /// If one of them is not open.
    #[expect(unsafe_code, reason = "it owns descriptors that survived execve(2)")]
    pub unsafe fn claim_sockets(&mut self) -> io::Result<()> {
        for (client, (pid, socket)) in std::mem::take(&mut self.clients) {
            // SAFETY: the descriptor was inherited, and stays open.
            fcntl_setfd(unsafe { BorrowedFd::borrow_raw(socket) }, FdFlags::CLOEXEC)?;
            // SAFETY: it is open, and nothing else owns it.
            self.claimed.push((client, pid, unsafe { OwnedFd::from_raw_fd(socket) }));
        }
        Ok(())
    }
}

impl DlmService {
    pub(super) fn park_if_asked(&self) {
        if self.is_parking.load(Relaxed) {
            let mut state = self.state();
            state.parked += 1;
            self.changed.notify_all();
            self.changed.wait_while(state, |_| self.is_parking.load(Relaxed)).parked -= 1;
        }
    }

    /// # Errors
    /// If this is not the moment for [`freeze`](Self::freeze).
    pub fn check_succession(&self) -> Result<(), LockObstacle> {
        self.check(&self.state())
    }

    fn check(&self, state: &State) -> Result<(), LockObstacle> {
        let locks = state.manager.size();
        if locks > LOCKS_MAX {
            Err(LockObstacle::TooMany(locks))
        } else if !state.manager.is_serializable() || (self.write_lease)().1 != state.evictions {
            Err(LockObstacle::Busy)
        } else {
            Ok(())
        }
    }

    /// Reads no request of a client while `then` runs, if all stop in time.
    pub fn park<T>(&self, then: impl FnOnce() -> T) -> T {
        self.is_parking.store(true, Relaxed);
        drop(
            self.changed
                .wait_timeout_while(self.state(), PARK_TIMEOUT, |state| state.parked < state.clients.len()),
        );
        let result = then();
        let _state = self.state();
        self.is_parking.store(false, Relaxed);
        self.changed.notify_all();
        result
    }

    /// Changes nothing while `then` runs. Call it within [`park`](Self::park).
    ///
    /// # Errors
    /// If this is not the moment.
    pub fn freeze<T>(&self, then: impl FnOnce(LockSnapshot<&Manager>) -> T) -> Result<T, LockObstacle> {
        let state = self.state();
        self.check(&state)?;
        if state.parked != state.clients.len() {
            return Err(LockObstacle::Busy);
        }
        let mut sockets = BTreeMap::new();
        for (client, queue) in &state.clients {
            // A duplicate stays open across execve(2).
            sockets.insert(
                *client,
                dup(queue.drained_socket().ok_or(LockObstacle::Busy)?.descriptor()?)
                    .map_err(io::Error::from)?,
            );
        }
        let pid = |client| state.pids.get(client).copied().unwrap_or_default();
        Ok(then(LockSnapshot {
            manager: &state.manager,
            is_running: state.run.is_some(),
            incarnation: state.incarnation,
            incarnations: state.incarnations.clone(),
            clients: sockets
                .iter()
                .map(|(client, socket)| (*client, (pid(client), socket.as_raw_fd())))
                .collect(),
            claimed: Vec::new(),
            pinned: state.pinned.clone(),
            last_id: state.last_id,
        }))
    }

    /// # Errors
    /// If the lock manager cannot listen again.
    pub(crate) fn resume(self: &Arc<Self>, snapshot: LockSnapshot<Manager>) -> io::Result<()> {
        let mut state = self.state();
        state.reports = snapshot.manager.reports();
        state.manager = snapshot.manager;
        state.incarnation = snapshot.incarnation;
        state.incarnations = snapshot.incarnations;
        state.pinned = snapshot.pinned;
        state.last_id = snapshot.last_id;
        let mut clients = Vec::new();
        for (client, pid, socket) in snapshot.claimed {
            let stream = SystemSocket::shared(socket);
            clients.push((client, state.add_client(client, pid, &stream)?, stream));
        }
        drop(state);
        if snapshot.is_running {
            self.start().map_err(io::Error::other)?;
        }
        for (client, queue, stream) in clients {
            let dlm = Arc::clone(self);
            threads::spawn(move || dlm.follow_client(client, queue, stream));
        }
        Ok(())
    }
}
