//! Executes clients' lock requests in a lockspace, and releases the locks of clients that have disconnected.

use cluster_api::dlm::{ClientEvent, ClientRequest, Flags, LVB_BYTES, Lksb, LockResult, Mode};

use super::{ClientId, LockspaceEntry, Output};
use crate::dlm::lockspace::{Effect, LockError};

/// Why a client's request was refused. The text is sent in [`ClientEvent::Refused`].
#[derive(Debug, thiserror::Error)]
pub(super) enum RequestError {
    #[error("this connection has already joined a lockspace")]
    AlreadyJoined,
    #[error("this connection has not joined a lockspace")]
    NotJoined,
    #[error("the locks of that client are gone: this node was evicted, or its lock manager was restarted")]
    NotResumable,
    #[error("this client has no lock {0}")]
    UnknownLock(u64),
    #[error("this client already has a lock {0}")]
    DuplicateLock(u64),
    #[error("there is no orphan lock on this resource")]
    NoOrphan,
    #[error("the orphan lock has mode {granted:?}, not {requested:?}")]
    OrphanMode { granted: Option<Mode>, requested: Mode },
    #[error(transparent)]
    Lockspace(#[from] LockError),
}

impl LockspaceEntry {
    pub(super) fn execute(
        &mut self,
        client: ClientId,
        request: ClientRequest,
        out: &mut Vec<Effect>,
    ) -> Result<(), RequestError> {
        let client_state =
            self.clients.get_mut(&client).expect("a disconnect is queued after the client's requests");
        if let ClientRequest::Lock { lock, .. }
        | ClientRequest::Convert { lock, .. }
        | ClientRequest::Unlock { lock, .. } = request
        {
            client_state.resume.begin_operation(lock);
        }
        let number =
            |lock: u64| client_state.locks.get(&lock).copied().ok_or(RequestError::UnknownLock(lock));
        // The client id stands in for the pid, which means nothing on other nodes.
        let pid = client as u32;
        match request {
            ClientRequest::Join(_)
            | ClientRequest::RequireRecovery
            | ClientRequest::RequireFencing
            | ClientRequest::MarkClean
            | ClientRequest::WatchRecovery
            | ClientRequest::Resume(_) => {
                unreachable!("the manager handles these requests")
            }
            ClientRequest::AllowResume(token) => {
                client_state.resume.allow(token);
                Ok(())
            }
            ClientRequest::Lock { lock, name, mode, flags, wants_bast } => {
                if number(lock).is_ok() {
                    return Err(RequestError::DuplicateLock(lock));
                }
                if flags.has(Flags::ORPHAN) {
                    let number = self.find_orphan(&name, mode)?;
                    self.orphans.remove(&number);
                    self.owners.insert(number, (client, lock));
                    let client_state = self.clients.get_mut(&client).expect("the requesting client exists");
                    client_state.locks.insert(lock, number);
                    out.push(Effect::Completion(number, LockResult::Granted));
                    return Ok(());
                }
                let mut effects = Vec::new();
                let at = out.len();
                let number = self.lockspace.request(&name, mode, flags, wants_bast, pid, &mut effects)?;
                client_state.locks.insert(lock, number);
                self.owners.insert(number, (client, lock));
                debug_assert_eq!(at, out.len());
                out.append(&mut effects);
                Ok(())
            }
            ClientRequest::Convert { lock, mode, flags, lvb } => self
                .lockspace
                .convert(number(lock)?, mode, flags, lvb, pid, out)
                .map_err(RequestError::Lockspace),
            ClientRequest::Unlock { lock, flags, lvb } => {
                self.lockspace.unlock(number(lock)?, flags, lvb, pid, out).map_err(RequestError::Lockspace)
            }
            ClientRequest::Cancel(lock) => {
                self.lockspace.cancel(number(lock)?, out).map_err(RequestError::Lockspace)
            }
            ClientRequest::Purge => std::mem::take(&mut self.orphans).into_iter().try_for_each(|number| {
                self.lockspace
                    .unlock(number, Flags::default(), [0; LVB_BYTES], pid, out)
                    .map_err(RequestError::Lockspace)
            }),
            ClientRequest::Plock { number, op, range } => {
                self.lockspace.request_plock(client, number, op, &range, out);
                Ok(())
            }
            ClientRequest::CancelPlock(number) => {
                self.lockspace.cancel_plock(client, number, out);
                Ok(())
            }
        }
    }

    /// Whether the next deferred request changes a lock that was granted while a cancel was on its way to the
    /// master. It must wait for the master's reply, of which the client knows nothing.
    pub(super) fn next_awaits_cancel_reply(&self) -> bool {
        let Some((client, Some(ClientRequest::Convert { lock, .. } | ClientRequest::Unlock { lock, .. }))) =
            self.deferred.front()
        else {
            return false;
        };
        let number = self.clients.get(client).and_then(|client| client.locks.get(lock));
        number.is_some_and(|number| self.lockspace.is_cancelling(*number))
    }

    pub(super) fn release_client(&mut self, client: ClientId, out: &mut Vec<Effect>) {
        let Some(client_state) = self.clients.get_mut(&client) else { return };
        client_state.is_gone = true;
        self.lockspace.release_plocks(client, out);
        let locks: Vec<u32> = client_state.locks.values().copied().collect();
        if locks.is_empty() {
            self.clients.remove(&client);
        }
        locks.into_iter().for_each(|number| self.release_abandoned_lock(client, number, out));
    }

    /// Finds the local orphan lock on resource `name`, which must be granted in `mode`.
    fn find_orphan(&self, name: &[u8], mode: Mode) -> Result<u32, RequestError> {
        let is_meant = |number: &u32| self.lockspace.name(*number) == Some(name);
        let found = self.orphans.iter().copied().find(is_meant).ok_or(RequestError::NoOrphan)?;
        let has = self.lockspace.lock(found).and_then(|lock| lock.granted);
        if has == Some(mode) {
            Ok(found)
        } else {
            Err(RequestError::OrphanMode { granted: has, requested: mode })
        }
    }

    /// Releases a lock of a disconnected client, or orphans it if it is persistent. The value block is
    /// invalidated, because the client may have died before updating it.
    fn release_abandoned_lock(&mut self, client: ClientId, number: u32, out: &mut Vec<Effect>) {
        let lock = self.lockspace.lock(number);
        if lock.is_some_and(|lock| {
            lock.flags.has(Flags::PERSISTENT) && lock.requested.is_none() && lock.granted.is_some()
        }) {
            self.orphans.insert(number);
            if let Some((_, lock)) = self.owners.remove(&number)
                && let Some(client_state) = self.clients.get_mut(&client)
            {
                client_state.locks.remove(&lock);
                if client_state.locks.is_empty() {
                    self.clients.remove(&client);
                }
            }
            return;
        }
        match self.lockspace.unlock(number, Flags::IVVALBLK, [0; LVB_BYTES], 0, out) {
            Err(LockError::Recovering) => self.deferred.push_back((client, None)),
            // The lock is released when the cancel completes.
            Err(LockError::Busy(_)) => drop(self.lockspace.cancel(number, out)),
            _ => {}
        }
    }

    /// Handles the completion of a lock operation. Returns the event for the client, and further effects if
    /// the client is gone.
    pub(super) fn complete(&mut self, number: u32, result: LockResult) -> (Option<Output>, Vec<Effect>) {
        let state = self.lockspace.lock(number).map(Lksb::from).filter(|state| state.mode.is_some());
        let Some(&(client, lock)) = self.owners.get(&number) else { return (None, Vec::new()) };
        if self.must_leave {
            return (None, Vec::new());
        }
        let is_released = state.is_none();
        let client_state = self.clients.get_mut(&client).expect("a lock's owner exists");
        if result != LockResult::NoOp {
            client_state.resume.end_operation(lock, is_released);
        }
        if is_released {
            client_state.locks.remove(&lock);
            self.owners.remove(&number);
        }
        if !client_state.is_gone {
            if result == LockResult::NoOp {
                return (None, Vec::new());
            }
            return (
                Some(Output::Event(client, ClientEvent::Completion { lock, result, state })),
                Vec::new(),
            );
        }
        let mut further = Vec::new();
        if !is_released {
            self.release_abandoned_lock(client, number, &mut further);
        } else if client_state.locks.is_empty() {
            self.clients.remove(&client);
        }
        (None, further)
    }
}
