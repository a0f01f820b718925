//! Requests, conversions and unlocks of the locks that belong to the node as a whole.

use std::time::Duration;

use cluster_api::dlm::{ClientRequest, Flags, LockResult, Lvb, Mode};
use rustc_hash::FxHashMap;
use rustix::io::Errno;

use super::{EMPTY_LVB, LockDlm};
use crate::glock::name::{LockKind, LockMode, LockName};

/// The lock ID of each lock that is granted or requested. Only one thread at a time changes a given lock.
#[derive(Default)]
pub(super) struct NamedLocks {
    ids: FxHashMap<LockName, u64>,
    names: FxHashMap<u64, LockName>,
}

impl NamedLocks {
    pub(super) fn name(&self, lock: u64) -> Option<LockName> {
        self.names.get(&lock).copied()
    }

    pub(super) fn insert(&mut self, name: LockName, lock: u64) {
        self.ids.insert(name, lock);
        self.names.insert(lock, name);
    }

    fn remove(&mut self, name: LockName) {
        if let Some(lock) = self.ids.remove(&name) {
            self.names.remove(&lock);
        }
    }
}

#[derive(Clone, Copy, Debug)]
pub(super) struct NewLock {
    pub lock: u64,
    pub name: LockName,
    pub mode: Mode,
    pub flags: Flags,
    pub wants_bast: bool,
}

impl NewLock {
    pub(super) fn request(self, more_flags: Flags) -> ClientRequest {
        let Self { lock, name, mode, flags, wants_bast } = self;
        ClientRequest::Lock { lock, name: name.to_bytes(), mode, flags: flags.union(more_flags), wants_bast }
    }
}

/// How far `LockDlm::submit` got with a request.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum Submitted {
    Granted,
    /// A completion follows. After a cancel, the lock is gone.
    Request,
    /// A completion follows. After a cancel, the lock remains in NL mode.
    Conversion,
}

/// A request that may still wait for other nodes.
#[must_use]
pub(crate) struct PendingLock<'a> {
    dlm: &'a LockDlm,
    /// The lock ID, or `None` if the lock is granted already.
    lock: Option<u64>,
}

impl PendingLock<'_> {
    /// Returns whether `wait` would return within `timeout`.
    pub fn completes_within(&self, timeout: Duration) -> bool {
        self.lock.is_none_or(|lock| self.dlm.completes_within(lock, timeout))
    }

    /// Blocks until the lock is granted.
    pub fn wait(self) -> Result<(), Errno> {
        self.lock.map_or(Ok(()), |lock| expect_granted(self.dlm.wait_for_completion(lock)?.result))
    }
}

pub(super) fn expect_granted(result: LockResult) -> Result<(), Errno> {
    if result == LockResult::Granted { Ok(()) } else { Err(Errno::IO) }
}

fn dlm_mode(mode: LockMode) -> Mode {
    match mode {
        LockMode::Shared => Mode::Pr,
        LockMode::Exclusive => Mode::Ex,
    }
}

impl LockDlm {
    /// Takes the live lock exclusively for a `lock_nolock` mount, which keeps other nodes from mounting until
    /// this process exits. Returns false if another node has the file system mounted.
    ///
    /// # Errors
    /// ESHUTDOWN if the connection has ended.
    pub fn exclude_other_nodes(&self) -> Result<bool, Errno> {
        // Other nodes need not recover this mount if it fails: it replays its own journal.
        self.connection.send(&ClientRequest::MarkClean)?;
        self.try_lock(LockName::LIVE, LockMode::Exclusive)
    }

    /// Acquires a lock that this node does not hold, waiting for other nodes if necessary.
    pub(crate) fn lock(&self, name: LockName, mode: LockMode) -> Result<(), Errno> {
        self.enqueue(name, mode)?.wait()
    }

    /// Requests a lock that this node does not hold, without waiting for its holders.
    pub(crate) fn enqueue(&self, name: LockName, mode: LockMode) -> Result<PendingLock<'_>, Errno> {
        let new = self.register(name, dlm_mode(mode), self.lvb_flags(name, mode));
        let is_granted = self.submit(new)? == Submitted::Granted;
        Ok(PendingLock { dlm: self, lock: (!is_granted).then_some(new.lock) })
    }

    /// Acquires or promotes a lock if no other node blocks that. Returns false, with the mode unchanged,
    /// otherwise. The holders of an iopen glock then get a blocking callback (`LM_FLAG_TRY_1CB`).
    pub(crate) fn try_lock(&self, name: LockName, mode: LockMode) -> Result<bool, Errno> {
        let bast = if name.kind == LockKind::Iopen { Flags::NO_QUEUE_BAST } else { Flags::default() };
        self.try_mode(name, dlm_mode(mode), self.lvb_flags(name, mode).union(bast))
    }

    /// Requests locks that this node does not hold, all at once, without waiting for their holders or disturbing them.
    /// Returns whether each was granted.
    pub(crate) fn try_lock_all(&self, wanted: &[(LockName, LockMode)]) -> Result<Vec<bool>, Errno> {
        let register = |(name, mode): &(LockName, LockMode)| {
            self.register(*name, dlm_mode(*mode), self.lvb_flags(*name, *mode))
        };
        let locks: Vec<NewLock> = wanted.iter().map(register).collect();
        self.connection
            .send_all(&locks.iter().map(|new| new.request(Flags::NO_QUEUE)).collect::<Vec<_>>())?;
        locks.into_iter().map(|new| self.finish_try(new)).collect()
    }

    /// Demotes each lock to its mode, or releases it if that is `None`, in one round trip. An exclusive resource
    /// group or quota glock leaves the value block for the next holder.
    pub(crate) fn demote(&self, changes: &[(LockName, Option<LockMode>, Lvb)]) -> Result<(), Errno> {
        let mut requests: Vec<ClientRequest> = Vec::new();
        let mut pending: Vec<(u64, LockName, Option<LockMode>)> = Vec::new();
        for &(name, target, lvb) in changes {
            let Some(lock) = self.lock_id(name) else { continue };
            let flags = self.lvb_flags(name, LockMode::Exclusive);
            requests.push(match target.map(dlm_mode) {
                Some(mode) => ClientRequest::Convert { lock, mode, flags, lvb },
                None => ClientRequest::Unlock { lock, flags, lvb },
            });
            pending.push((lock, name, target));
        }
        self.connection.send_all(&requests)?;
        for (lock, name, target) in pending {
            let result = self.wait_for_completion(lock)?.result;
            if target.is_some() {
                expect_granted(result)?;
            } else {
                self.state.lock().locks.remove(name);
            }
        }
        Ok(())
    }

    /// Releases a lock, and leaves an empty value block if it has one.
    pub(crate) fn unlock(&self, name: LockName) -> Result<(), Errno> {
        self.demote(&[(name, None, EMPTY_LVB)])
    }

    /// Releases all locks of one kind. No other thread may be using them.
    pub(crate) fn unlock_all(&self, kind: LockKind) -> Result<(), Errno> {
        let names: Vec<LockName> =
            self.state.lock().locks.ids.keys().copied().filter(|name| name.kind == kind).collect();
        names.into_iter().try_for_each(|name| self.unlock(name))
    }

    pub(super) fn lock_id(&self, name: LockName) -> Option<u64> {
        self.state.lock().locks.ids.get(&name).copied()
    }

    pub(super) fn try_mode(&self, name: LockName, mode: Mode, flags: Flags) -> Result<bool, Errno> {
        let flags = flags.union(Flags::NO_QUEUE);
        if let Some(lock) = self.lock_id(name) {
            let request = ClientRequest::Convert { lock, mode, flags, lvb: EMPTY_LVB };
            return Ok(self.call(lock, &request)?.result == LockResult::Granted);
        }
        let new = self.register(name, mode, flags);
        self.connection.send(&new.request(Flags::default()))?;
        self.finish_try(new)
    }

    fn finish_try(&self, new: NewLock) -> Result<bool, Errno> {
        let is_granted = self.wait_for_completion(new.lock)?.result == LockResult::Granted;
        if !is_granted {
            self.state.lock().locks.remove(new.name);
        }
        Ok(is_granted)
    }

    pub(super) fn register(&self, name: LockName, mode: Mode, flags: Flags) -> NewLock {
        let mut state = self.state.lock();
        let lock = state.next_id();
        state.locks.insert(name, lock);
        NewLock { lock, name, mode, flags, wants_bast: true }
    }

    /// Queues a request for a new lock.
    ///
    /// The DLM serves conversions before new requests, and the kernel's GFS2 converts its cached NL locks. Two
    /// kernel nodes that pass a lock back and forth would starve a new request, so beside them a request that
    /// must wait is queued as a conversion too.
    pub(super) fn submit(&self, new: NewLock) -> Result<Submitted, Errno> {
        let NewLock { lock, mode, flags, .. } = new;
        if !self.has_kernel_peers {
            return self.connection.send(&new.request(Flags::default())).map(|()| Submitted::Request);
        }
        if self.call(lock, &new.request(Flags::NO_QUEUE))?.result == LockResult::Granted {
            return Ok(Submitted::Granted);
        }
        let null = NewLock { mode: Mode::Nl, flags: Flags::default(), ..new };
        expect_granted(self.call(lock, &null.request(Flags::EXPEDITE))?.result)?;
        let flags = flags.union(Flags::QUEUE_CONVERSION);
        self.connection.send(&ClientRequest::Convert { lock, mode, flags, lvb: EMPTY_LVB })?;
        Ok(Submitted::Conversion)
    }

    /// Only the kernel reads value blocks. An exclusive lock must be requested with one, or the DLM would not
    /// invalidate it if this node failed.
    fn lvb_flags(&self, name: LockName, mode: LockMode) -> Flags {
        let has_lvb = self.has_kernel_peers && matches!(name.kind, LockKind::ResourceGroup | LockKind::Quota);
        if has_lvb && mode == LockMode::Exclusive { Flags::VALBLK } else { Flags::default() }
    }
}
