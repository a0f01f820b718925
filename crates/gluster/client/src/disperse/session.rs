//! The connection that DHT has to a disperse set, and the locks that DHT takes through it.
//!
//! DHT expects a brick's locks and descriptors to last exactly as long as the connection. The set's connection
//! therefore ends, and everything is released, when too few bricks are left or a lock has lost too many.

use gluster_format::fop::{EntryLockCommand, LockCommand, LockKind, LockRange, Request};
use gluster_format::rpc::Caller;
use parking_lot::Mutex;

use super::DisperseSet;
use super::answers::success;
use super::brick_lock::{BrickLock, LockId, Scope};
use crate::{Errno, RawReply, Result};

#[derive(Default)]
pub struct Session(Mutex<State>);

#[derive(Default)]
struct State {
    /// The transport's epoch for which `is_connected` was determined.
    epoch: Option<u64>,
    is_connected: bool,
    /// The number of connections that have ended.
    generation: u32,
    locks: Vec<BrickLock>,
}

impl DisperseSet {
    /// The number of the current connection to the set, as [`crate::Transport::connection`] defines it.
    pub fn connection(&self) -> Option<u32> {
        let epoch = self.transport.epoch();
        let mut state = self.session.0.lock();
        if state.epoch != Some(epoch) {
            let is_connected = self.is_served_by(|number| self.transport.connection(number).is_some());
            let has_lost_lock = state.locks.iter().any(|lock| lock.holders().len() < self.data_bricks());
            if state.is_connected && !is_connected || has_lost_lock {
                state.generation += 1;
                for lock in state.locks.drain(..) {
                    self.transport.spawn(Box::pin(self.unlock_bricks(&lock)));
                }
                self.files.close_all();
            }
            state.epoch = Some(epoch);
            state.is_connected = is_connected;
        }
        debug_assert!(state.is_connected || state.locks.is_empty(), "a lock outlives its connection");
        state.is_connected.then_some(state.generation)
    }

    /// Takes or releases one of DHT's locks.
    pub(super) async fn forward_lock(
        &self,
        caller: &Caller<'static>,
        request: &Request<'_>,
    ) -> Result<RawReply> {
        let bytes = |range: &LockRange<'_>, command: u32| {
            let waits = command == LockCommand::SetWait as u32;
            (Scope::Bytes(range.start, range.length), LockKind::of(range.kind), waits)
        };
        let (gfid, domain, (scope, kind, waits)) = match request {
            Request::InodeLk(lock) => (lock.gfid, &lock.domain, bytes(&lock.range, lock.command)),
            Request::FInodeLk(lock) => (lock.gfid, &lock.domain, bytes(&lock.range, lock.command)),
            Request::EntryLk(lock) => {
                let is_unlock = lock.command == EntryLockCommand::Unlock as u32;
                let kind = if is_unlock { LockKind::Unlock } else { LockKind::Write };
                let waits = lock.command == EntryLockCommand::Lock as u32;
                (lock.gfid, &lock.domain, (Scope::Name(lock.name.to_vec()), Some(kind), waits))
            }
            _ => return Err(Errno::INVAL),
        };
        // Rebalance locks in the subvolume's own domain, which would block this layer's transactions.
        let suffix: &[u8] = if **domain == *self.name.as_bytes() { b":dht" } else { b"" };
        let id = LockId { gfid, domain: [domain, suffix].concat(), scope, owner: caller.clone() };
        match kind.ok_or(Errno::INVAL)? {
            LockKind::Unlock => {
                let lock = {
                    let locks = &mut self.session.0.lock().locks;
                    locks.swap_remove(locks.iter().position(|lock| *lock.id() == id).ok_or(Errno::INVAL)?)
                };
                self.unlock_bricks(&lock).await;
            }
            kind => {
                let connection = self.connection();
                let lock = self.lock_bricks(id, kind, waits).await?;
                if self.connection() != connection {
                    self.unlock_bricks(&lock).await;
                    return Err(Errno::NOTCONN);
                }
                let state = &mut self.session.0.lock();
                state.locks.push(lock);
                // A brick may have disconnected since the check.
                state.epoch = None;
            }
        }
        Ok(success(()))
    }
}
