//! The file system's client of the lock manager (DLM), in the role of the kernel's `lock_dlm`.

pub(crate) mod control;
mod file_locks;
pub(crate) mod lease;
pub(crate) mod locks;
pub(crate) mod recovery;
pub(crate) mod resume;

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use cluster_api::dlm::{ClientEvent, ClientRequest, LVB_BYTES, LockResult, Lvb, Mode};
use gfs2_format::lvb::ControlLvb;
use rustc_hash::FxHashMap;
use rustix::io::Errno;
use threads::{Condvar, Mutex};

use self::file_locks::FileLocks;
use self::lease::Writes;
use self::locks::NamedLocks;
use self::recovery::RecoveryState;
use crate::glock::name::{LockMode, LockName};
use crate::handover::{HandoverKey, HandoverStore};

/// A value block without the magic number, which makes the next holder read the disk.
pub(crate) const EMPTY_LVB: Lvb = [0; LVB_BYTES];

/// A connection to this node's lock manager.
pub trait DlmConnection: Send + Sync {
    /// Sends a request. Several threads may call this at once.
    ///
    /// # Errors
    /// ESHUTDOWN if the connection has ended.
    fn send(&self, request: &ClientRequest) -> Result<(), Errno>;

    /// Sends several requests, if possible in one message.
    ///
    /// # Errors
    /// ESHUTDOWN if the connection has ended.
    fn send_all(&self, requests: &[ClientRequest]) -> Result<(), Errno> {
        requests.iter().try_for_each(|request| self.send(request))
    }

    /// Blocks until the next event arrives. Returns `None` once the connection has ended.
    fn receive(&self) -> Option<ClientEvent>;

    /// Ends the connection, after the requests that were sent.
    fn close(&self);
}

/// The reason why a mount cannot join its lockspace.
#[derive(Debug, thiserror::Error)]
pub enum JoinError {
    #[error("the cluster's lock manager refused to join the lockspace: {0}")]
    Refused(String),
    #[error("the cluster's lock manager closed the connection")]
    Disconnected,
    #[error("the cluster's lock manager runs Lockstep 0.1.0; upgrade it to 0.3.0 first")]
    ObsoleteRelease,
    #[error("the file system has withdrawn, and has given its journal to the other nodes")]
    Withdrawn,
    #[error("cannot start a thread: {0}")]
    Thread(#[from] std::io::Error),
}

/// This node's membership in one file system's lockspace.
///
/// Callers block until the lock manager completes their requests. A reader thread receives all events, and
/// takes no lock of the file system, so that the write lease is renewed whatever the file system waits for.
/// Once the connection has ended, all requests and writes fail.
pub struct LockDlm {
    connection: Box<dyn DlmConnection>,
    /// This node's slot in the lockspace, starting at 1.
    slot: u16,
    has_kernel_peers: bool,
    state: Mutex<State>,
    /// These are used with `state`, and are all signalled when the connection ends.
    completed: Condvar,
    bast_queued: Condvar,
    recovery_changed: Condvar,
    /// Also signalled when writes are stopped, and when the last of them has ended.
    lease_renewed: Condvar,
}

#[derive(Default)]
struct State {
    status: Status,
    last_id: u64,
    locks: NamedLocks,
    /// Completed requests by lock ID, until the waiting thread collects them.
    completions: FxHashMap<u64, Completion>,
    /// The blocking callbacks (BASTs) that the file system has not collected yet.
    basts: VecDeque<(LockName, LockMode)>,
    file_locks: FileLocks,
    recovery: RecoveryState,
    /// This node's copy of the control lock's value block, from which the DLM may restore it after a failure.
    control_lvb: ControlLvb,
    /// The expiry of this node's write lease, on `CLOCK_BOOTTIME`.
    lease_expiry_ns: u64,
    writes: Writes,
    /// Set if another daemon may resume the mount.
    handover: Option<Arc<dyn HandoverStore>>,
}

/// The contents of `ClientEvent::Joined`.
#[derive(Clone, Copy, Debug)]
struct Membership {
    slot: u16,
    has_kernel_peers: bool,
}

#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
enum Status {
    #[default]
    Connected,
    /// The lock manager ended the connection, so this node's locks are invalid.
    Evicted,
    /// This node ended the connection.
    Left,
}

#[derive(Clone, Copy, Debug)]
struct Completion {
    result: LockResult,
    lvb: Lvb,
}

impl State {
    fn is_connected(&self) -> bool {
        self.status == Status::Connected
    }

    fn record(&self, key: HandoverKey, value: u64) {
        self.handover.iter().for_each(|store| store.set(key, value));
    }

    fn erase(&self, key: HandoverKey) {
        self.handover.as_ref().and_then(|store| store.remove(key));
    }

    fn next_id(&mut self) -> u64 {
        self.last_id += 1;
        self.last_id
    }
}

impl LockDlm {
    /// Joins `lockspace`, and blocks until this node is a member.
    ///
    /// # Errors
    /// If the lock manager refuses, or the connection ends.
    pub fn join(connection: Box<dyn DlmConnection>, lockspace: &str) -> Result<Arc<Self>, JoinError> {
        // A refusal may end the connection at once, so a failure to send shows only when receiving.
        let _ = connection.send(&ClientRequest::Join(lockspace.to_owned()));
        let _ = connection.send(&ClientRequest::RequireRecovery);
        let mut state = State::default();
        let membership = loop {
            match connection.receive().ok_or(JoinError::Disconnected)? {
                ClientEvent::Joined { can_resume: false, .. } => return Err(JoinError::ObsoleteRelease),
                ClientEvent::Joined { slot, has_kernel_peers, .. } => {
                    break Membership { slot, has_kernel_peers };
                }
                ClientEvent::WriteLease(until_ns) => state.lease_expiry_ns = until_ns,
                ClientEvent::Refused(why) => return Err(JoinError::Refused(why)),
                // A mount begins with a recovery anyway.
                _ => {}
            }
        };
        if membership.has_kernel_peers {
            state.recovery.start_lockspace_recovery();
            connection.send(&ClientRequest::WatchRecovery).map_err(|_| JoinError::Disconnected)?;
        }
        Self::start(connection, membership, state, Vec::new())
    }

    /// Starts the reader thread, which first handles the events `received`.
    fn start(
        connection: Box<dyn DlmConnection>,
        membership: Membership,
        state: State,
        received: Vec<ClientEvent>,
    ) -> Result<Arc<Self>, JoinError> {
        let Membership { slot, has_kernel_peers } = membership;
        let dlm = Arc::new(Self {
            connection,
            slot,
            has_kernel_peers,
            state: Mutex::new(state),
            completed: Condvar::new(),
            bast_queued: Condvar::new(),
            recovery_changed: Condvar::new(),
            lease_renewed: Condvar::new(),
        });
        let reader = Arc::clone(&dlm);
        threads::spawn_named("dlm-reader", move || reader.receive_events(received))?;
        Ok(dlm)
    }

    /// The journal ID assigned to this node, which is unique among the lockspace's members.
    pub(crate) fn journal_id(&self) -> u32 {
        u32::from(self.slot).saturating_sub(1)
    }

    /// Whether nodes with the kernel's GFS2 may share the file system.
    pub(crate) fn has_kernel_peers(&self) -> bool {
        self.has_kernel_peers
    }

    /// Whether this node has left the lockspace of its own accord.
    pub(crate) fn has_left(&self) -> bool {
        self.state.lock().status == Status::Left
    }

    /// Leaves the lockspace, which releases all locks, once the writes in progress have ended. Unless `is_clean` is
    /// set, the other nodes recover this node's journal before they use those locks; see `require_fencing`.
    pub(crate) fn leave(&self, is_clean: bool) {
        self.stop_writes();
        if !self.disconnect(Status::Left) {
            return;
        }
        if is_clean {
            // If sending fails, the lock manager is gone, and the other nodes recover this one anyway.
            let _ = self.connection.send(&ClientRequest::MarkClean);
        }
        self.connection.close();
    }

    /// Blocks until another node needs a lock of this node, and returns the mode that it needs. Returns `None`
    /// once the connection has ended.
    pub(crate) fn next_bast(&self) -> Option<(LockName, LockMode)> {
        self.wait_for(&self.bast_queued, |state| state.basts.pop_front()).ok()
    }

    /// Returns false if the connection has ended already.
    fn disconnect(&self, status: Status) -> bool {
        let mut state = self.state.lock();
        if !state.is_connected() {
            return false;
        }
        state.status = status;
        drop(state);
        for changed in [&self.completed, &self.bast_queued, &self.recovery_changed, &self.lease_renewed] {
            changed.notify_all();
        }
        true
    }

    /// Blocks on `changed` until `poll` returns a value. Fails with ESHUTDOWN if the connection has ended.
    fn wait_for<T>(
        &self,
        changed: &Condvar,
        mut poll: impl FnMut(&mut State) -> Option<T>,
    ) -> Result<T, Errno> {
        let mut state = self.state.lock();
        while state.is_connected() {
            if let Some(value) = poll(&mut state) {
                return Ok(value);
            }
            state = changed.wait(state);
        }
        Err(Errno::SHUTDOWN)
    }

    fn receive_events(&self, received: Vec<ClientEvent>) {
        for event in received.into_iter().chain(std::iter::from_fn(|| self.connection.receive())) {
            let mut state = self.state.lock();
            let changed = match event {
                ClientEvent::Completion { lock, result, state: lksb } => {
                    state
                        .completions
                        .insert(lock, Completion { result, lvb: lksb.map_or(EMPTY_LVB, |lksb| lksb.lvb) });
                    &self.completed
                }
                ClientEvent::PlockCompletion { number, result } => {
                    state.file_locks.complete_plock(number, result);
                    &self.completed
                }
                ClientEvent::Blocking { lock, mode } => {
                    let Some(name) = state.locks.name(lock) else { continue };
                    // The kernel does direct I/O in CW mode, which conflicts with PR.
                    let is_shared = matches!(mode, Mode::Nl | Mode::Cr | Mode::Pr);
                    state
                        .basts
                        .push_back((name, if is_shared { LockMode::Shared } else { LockMode::Exclusive }));
                    &self.bast_queued
                }
                ClientEvent::WriteLease(until_ns) => {
                    state.lease_expiry_ns = until_ns;
                    &self.lease_renewed
                }
                ClientEvent::NodeFailed if !self.has_kernel_peers => {
                    state.recovery.block();
                    &self.recovery_changed
                }
                ClientEvent::RecoveryStarted => {
                    state.recovery.start_lockspace_recovery();
                    &self.recovery_changed
                }
                ClientEvent::EarlierDeparture { generation, slot } => {
                    state.recovery.add_departures(generation, &[slot]);
                    continue;
                }
                ClientEvent::RecoveryDone { generation, departed_slots } => {
                    state.recovery.finish_lockspace_recovery(generation, &departed_slots);
                    &self.recovery_changed
                }
                ClientEvent::Joined { .. } | ClientEvent::HeldLock { .. } | ClientEvent::NodeFailed => {
                    continue;
                }
                ClientEvent::Refused(why) => {
                    tracing::error!(
                        why,
                        "the cluster's lock manager disconnected this mount; unmount it and mount it again"
                    );
                    break;
                }
            };
            drop(state);
            changed.notify_all();
        }
        if self.disconnect(Status::Evicted) {
            self.connection.close();
        }
    }

    /// Sends a request for the lock with ID `lock` and waits for its completion.
    fn call(&self, lock: u64, request: &ClientRequest) -> Result<Completion, Errno> {
        self.connection.send(request)?;
        self.wait_for_completion(lock)
    }

    fn wait_for_completion(&self, lock: u64) -> Result<Completion, Errno> {
        self.wait_for(&self.completed, |state| state.completions.remove(&lock))
    }

    /// Returns whether `wait_for_completion` would return within `timeout`, and leaves the completion to it.
    fn completes_within(&self, lock: u64, timeout: Duration) -> bool {
        let is_pending = |state: &mut State| state.is_connected() && !state.completions.contains_key(&lock);
        !self.completed.wait_timeout_while(self.state.lock(), timeout, is_pending).1.timed_out()
    }
}
