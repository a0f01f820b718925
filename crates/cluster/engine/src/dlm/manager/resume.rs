//! Hands a client's locks to a new process, such as the next daemon of a GFS2 mount.

use std::collections::{BTreeMap, BTreeSet};

use cluster_api::dlm::{ClientEvent, Flags, Lksb, Mode};
use serde::{Deserialize, Serialize};

use super::{ClientId, LockspaceEntry, Manager, Output};
use crate::dlm::lockspace::Effect;

/// The events that a client's process may have received without acting on them.
#[derive(Debug, Default, Deserialize, Serialize)]
pub(super) struct ResumeState {
    /// Set by `ClientRequest::AllowResume`.
    token: Option<u64>,
    /// The locks for which a completion is still to come.
    pending: BTreeSet<u64>,
    /// The mode of each lock's blocking callbacks, or EX if they differed.
    blocking: BTreeMap<u64, Mode>,
}

impl ResumeState {
    pub(super) fn allow(&mut self, token: u64) {
        self.token = Some(token);
    }

    pub(super) fn begin_operation(&mut self, lock: u64) {
        self.pending.insert(lock);
    }

    pub(super) fn end_operation(&mut self, lock: u64, is_released: bool) {
        self.pending.remove(&lock);
        if is_released {
            self.blocking.remove(&lock);
        }
    }

    pub(super) fn record_bast(&mut self, lock: u64, mode: Mode) {
        let known = self.blocking.entry(lock).or_insert(mode);
        if mode != *known {
            *known = Mode::Ex;
        }
    }
}

impl Manager {
    /// The connected client that has allowed `token`. The caller moves that client to the connection on which
    /// `ClientRequest::Resume` arrived, and then passes the request on as that client's.
    pub fn resumable_client(&self, token: u64) -> Option<ClientId> {
        let clients = self.lockspaces.values().flat_map(|entry| &entry.clients);
        clients
            .filter(|(id, client)| client.resume.token == Some(token) && self.clients.contains_key(id))
            .map(|(id, _)| *id)
            .next()
    }
}

impl LockspaceEntry {
    /// Lists the client's locks, cancels those that wait for other holders, and repeats the events that its
    /// previous process may have lost. The lockspace must be running.
    pub(super) fn resume(
        &mut self,
        id: ClientId,
        joined: ClientEvent,
        effects: &mut Vec<Effect>,
        out: &mut Vec<Output>,
    ) {
        let Some(client) = self.clients.get(&id) else { return };
        let mut events: Vec<ClientEvent> = Vec::new();
        let mut waiting: Vec<u32> = Vec::new();
        for (lock, number) in &client.locks {
            let (Some(name), Some(state)) = (self.lockspace.name(*number), self.lockspace.lock(*number))
            else {
                continue;
            };
            let is_pending = client.resume.pending.contains(lock);
            if is_pending && state.requested.is_some() && !state.flags.has(Flags::NO_QUEUE) {
                waiting.push(*number);
            }
            let state = Some(Lksb::from(state)).filter(|state| state.mode.is_some());
            events.push(ClientEvent::HeldLock { lock: *lock, name: name.to_vec(), state, is_pending });
        }
        events.push(joined);
        events.extend(
            client
                .resume
                .blocking
                .iter()
                .map(|(lock, mode)| ClientEvent::Blocking { lock: *lock, mode: *mode }),
        );
        events.extend(client.recovery_watch.iter().flat_map(|watch| watch.repeat(self.generation)));
        out.extend(events.into_iter().map(|event| Output::Event(id, event)));
        for number in waiting {
            // The lockspace runs and knows the lock, so this cannot fail.
            let _ = self.lockspace.cancel(number, effects);
        }
    }
}
