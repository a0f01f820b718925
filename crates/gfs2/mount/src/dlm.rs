//! The mount's client of the cluster's lock manager (DLM), in the role of the kernel's `lock_dlm`.

mod file_locks;
mod join;
mod lease;

use std::cell::Cell;
use std::io::BufReader;
use std::os::unix::net::UnixStream;
use std::sync::mpsc::{Receiver, Sender};
use std::sync::{Condvar, Mutex, MutexGuard, PoisonError};

use cluster_api::dlm::{ClientEvent, ClientRequest, Flags, LVB_BYTES, LockResult, Lvb, Mode};
use control::frame;
use gfs2_fs::{FileSystem, LockKind, LockMode, LockModule, LockName};
use rustc_hash::{FxHashMap, FxHashSet};
use rustix::io::Errno;

use crate::unlinked::UnlinkedInodes;
use file_locks::FileLocks;
pub use join::JoinError;
pub use lease::LeasedDevice;

/// An empty lock value block. GFS2 locks here do not use LVBs.
const EMPTY_LVB: Lvb = [0; LVB_BYTES];

/// An event from the lock manager that the file system must handle.
pub enum DlmEvent {
    /// A blocking callback (BAST): another node needs this glock in the given mode.
    Blocking(LockName, LockMode),
    /// An asynchronous exclusive request for this glock was granted.
    Granted(LockName),
    /// Another node has failed, and its journal must be recovered.
    NodeFailed,
    /// The connection to the lock manager ended, so this node's locks are no longer valid.
    Evicted,
}

/// A connection to the local lock manager, joined to one file system's lockspace.
///
/// Callers block until the lock manager completes their requests. A reader thread receives completions, write
/// leases and events, and `serve` applies the events to the file system. After a node failure, no inode or
/// resource group glock is granted until the journals are recovered. Once the connection ends, all requests
/// and writes fail.
pub struct DlmClient {
    /// This node's slot in the lockspace, starting at 1. It determines the journal ID.
    slot: u16,
    writer: Mutex<UnixStream>,
    state: Mutex<State>,
    changed: Condvar,
}

#[derive(Default)]
struct State {
    /// The lock ID and granted mode of each glock.
    locks: FxHashMap<LockName, (u64, Option<Mode>)>,
    names: FxHashMap<u64, LockName>,
    last_id: u64,
    /// Completed requests by lock ID, until the waiting thread collects them.
    completions: FxHashMap<u64, LockResult>,
    /// The lock IDs of outstanding asynchronous requests.
    async_requests: FxHashSet<u64>,
    file_locks: FileLocks,
    /// Number of node failures whose recovery is unfinished. New glocks are withheld while it is nonzero.
    pending_recoveries: u32,
    /// The expiry of this node's write lease, on `CLOCK_BOOTTIME`.
    lease_expiry_ns: u64,
    is_disconnected: bool,
}

impl State {
    fn has_lease(&self) -> bool {
        self.lease_expiry_ns > os::clock::boottime_ns()
    }
}

thread_local! {
    /// Whether the current thread is recovering from another node's failure. If so, its glock requests do not
    /// wait for that recovery to finish.
    static IS_RECOVERY_THREAD: Cell<bool> = const { Cell::new(false) };
}

/// Runs `act` as a recovery thread, which may acquire glocks while a node failure is being recovered.
pub fn as_recovery_thread<T>(act: impl FnOnce() -> T) -> T {
    IS_RECOVERY_THREAD.set(true);
    let done = act();
    IS_RECOVERY_THREAD.set(false);
    done
}

impl DlmClient {
    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn receive_events(&self, mut reader: BufReader<UnixStream>, events: &Sender<DlmEvent>) {
        while let Ok(bytes) = frame::receive(&mut reader, "DLM event", None) {
            let Ok(event) = frame::decode::<ClientEvent>("DLM event", &bytes) else { break };
            let mut state = self.state();
            // Sending an event fails only if the mount is ending, so errors are ignored.
            match event {
                ClientEvent::Joined { .. }
                | ClientEvent::RecoveryStarted
                | ClientEvent::RecoveryDone { .. } => {}
                ClientEvent::Completion { lock, result, .. } if state.async_requests.remove(&lock) => {
                    if let Some(name) =
                        state.names.get(&lock).copied().filter(|_| result == LockResult::Granted)
                    {
                        state.locks.insert(name, (lock, Some(Mode::Ex)));
                        let _ = events.send(DlmEvent::Granted(name));
                    }
                }
                ClientEvent::Completion { lock, result, .. } => {
                    state.completions.insert(lock, result);
                }
                ClientEvent::PlockCompletion { number, result } => {
                    state.file_locks.complete_plock(number, result)
                }
                ClientEvent::Blocking { lock, mode } => {
                    let mode = if mode <= Mode::Pr && mode != Mode::Cw {
                        LockMode::Shared
                    } else {
                        LockMode::Exclusive
                    };
                    let name = state.names.get(&lock).copied();
                    let _ = name.map(|name| events.send(DlmEvent::Blocking(name, mode)));
                }
                ClientEvent::WriteLease(until_ns) => state.lease_expiry_ns = until_ns,
                ClientEvent::NodeFailed => {
                    state.pending_recoveries += 1;
                    let _ = events.send(DlmEvent::NodeFailed);
                }
                ClientEvent::Refused(why) => {
                    tracing::error!(
                        why,
                        "the cluster's lock manager disconnected this mount; unmount it and mount it again"
                    );
                    break;
                }
            }
            drop(state);
            self.changed.notify_all();
        }
        self.state().is_disconnected = true;
        self.changed.notify_all();
        let _ = events.send(DlmEvent::Evicted);
    }

    fn send(&self, request: &ClientRequest) -> Result<(), Errno> {
        let mut writer = self.writer.lock().unwrap_or_else(PoisonError::into_inner);
        frame::send(&mut *writer, "order", None, request).map_err(|_| Errno::SHUTDOWN)
    }

    /// Applies the lock manager's events to the file system, until the connection ends.
    pub fn serve(&self, fs: &FileSystem, unlinked: &UnlinkedInodes, receiver: &Receiver<DlmEvent>) {
        std::thread::scope(|scope| {
            for event in receiver {
                match event {
                    DlmEvent::Blocking(name, mode) => fs.request_demote(name, mode),
                    DlmEvent::Granted(name) => {
                        fs.lock_granted(name);
                        unlinked.iopen_granted(name.number);
                    }
                    // Recover in another thread: a node that is already recovering may need this one to
                    // demote glocks.
                    DlmEvent::NodeFailed => drop(scope.spawn(|| {
                        self.recover(fs);
                        unlinked.rescan();
                    })),
                    DlmEvent::Evicted => return fs.evicted(),
                }
            }
        });
    }

    fn recover(&self, fs: &FileSystem) {
        // On failure, the file system has withdrawn and logged the reason.
        let _ = as_recovery_thread(|| fs.recover_journals());
        self.state().pending_recoveries -= 1;
        self.changed.notify_all();
    }

    /// Leaves the lockspace and blocks all further writes. Unless `is_clean` is set, the other nodes recover
    /// this node's journal.
    pub fn leave(&self, is_clean: bool) {
        if is_clean {
            // If sending fails, the lock manager is gone, and the other nodes recover this one anyway.
            let _ = self.send(&ClientRequest::MarkClean);
        }
        // This also makes all further writes fail.
        self.state().is_disconnected = true;
        self.changed.notify_all();
        let writer = self.writer.lock().unwrap_or_else(PoisonError::into_inner);
        let _ = writer.shutdown(std::net::Shutdown::Both);
    }
}

impl State {
    fn is_recovered(&self) -> bool {
        self.is_disconnected || self.pending_recoveries == 0
    }

    /// Assigns a lock ID to the glock `name` and registers it as not yet granted.
    fn register(&mut self, name: LockName) -> u64 {
        self.last_id += 1;
        self.locks.insert(name, (self.last_id, None));
        self.names.insert(self.last_id, name);
        self.last_id
    }
}

impl LockModule for DlmClient {
    fn journal_id(&self) -> u32 {
        u32::from(self.slot).saturating_sub(1)
    }

    fn lock_async(&self, name: LockName) -> Result<(), Errno> {
        let mut state = self.state();
        let lock = state.register(name);
        state.async_requests.insert(lock);
        drop(state);
        let (name, flags) = (name.to_bytes(), Flags::default());
        self.send(&ClientRequest::Lock { lock, name, mode: Mode::Ex, flags, wants_bast: true })
    }

    fn is_recovered(&self) -> bool {
        IS_RECOVERY_THREAD.get() || self.state().is_recovered()
    }

    fn wait_for_recovery(&self) {
        if !IS_RECOVERY_THREAD.get() {
            drop(self.changed.wait_while(self.state(), |state| !state.is_recovered()));
        }
    }

    fn set_mode(&self, name: LockName, mode: Option<LockMode>, waits: bool) -> Result<bool, Errno> {
        let before = self.state().locks.get(&name).and_then(|(_, mode)| *mode);
        let wanted = mode.map(|mode| if mode == LockMode::Shared { Mode::Pr } else { Mode::Ex });
        let flags = if waits { Flags::default() } else { Flags::NO_QUEUE };
        let is_done = self.convert(name, wanted, flags)?;
        let needs_recovery = wanted > before && !matches!(name.kind, LockKind::NonDisk | LockKind::Journal);
        if is_done && needs_recovery && !self.is_recovered() {
            // A failed node may have held the glock, and recovery may need it, so give it back.
            self.convert(name, before, Flags::default())?;
            return Ok(false);
        }
        Ok(is_done)
    }
}

impl DlmClient {
    /// Sends a request for the lock with ID `lock` and waits for its completion.
    fn request_and_wait(&self, lock: u64, request: &ClientRequest) -> Result<LockResult, Errno> {
        self.send(request)?;
        self.wait_for_completion(lock)
    }

    /// Waits for the completion of the request for lock ID `lock`. Fails with ESHUTDOWN if the connection
    /// ends.
    fn wait_for_completion(&self, lock: u64) -> Result<LockResult, Errno> {
        let waiting = |state: &mut State| !state.is_disconnected && !state.completions.contains_key(&lock);
        let waited = self.changed.wait_while(self.state(), waiting);
        waited.unwrap_or_else(PoisonError::into_inner).completions.remove(&lock).ok_or(Errno::SHUTDOWN)
    }

    /// Acquires, converts or releases a glock and waits for the result. Returns false if the mode is
    /// unchanged because of a conflict.
    fn convert(&self, name: LockName, wanted: Option<Mode>, flags: Flags) -> Result<bool, Errno> {
        let mut state = self.state();
        let known = state.locks.get(&name).map(|(lock, _)| *lock);
        let (lock, request) = match (known, wanted) {
            (None, None) => return Ok(true),
            (Some(lock), None) => (lock, ClientRequest::Unlock { lock, flags, lvb: EMPTY_LVB }),
            (Some(lock), Some(mode)) => (lock, ClientRequest::Convert { lock, mode, flags, lvb: EMPTY_LVB }),
            (None, Some(mode)) => {
                let lock = state.register(name);
                (lock, ClientRequest::Lock { lock, name: name.to_bytes(), mode, flags, wants_bast: true })
            }
        };
        drop(state);
        let result = self.request_and_wait(lock, &request)?;
        let mut state = self.state();
        if result == LockResult::Unlocked || known.is_none() && result != LockResult::Granted {
            state.locks.remove(&name);
            state.names.remove(&lock);
        }
        match result {
            LockResult::Granted => {
                state.locks.insert(name, (lock, wanted));
                Ok(true)
            }
            LockResult::Unlocked => Ok(true),
            LockResult::Busy | LockResult::Deadlock => Ok(false),
            _ => Err(Errno::IO),
        }
    }
}
