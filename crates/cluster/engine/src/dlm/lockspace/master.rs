//! The master's side of locking: applies local and remote operations to the queues, and delivers callbacks.

use cluster_api::dlm::{Flags, LockResult};
use cluster_format::NodeId;
use cluster_format::dlm::{LockState, Message, MessageKind};

use super::wire::{NOT_THE_MASTER, message, mode, reply_message};
use super::{Effect, Lkb, Lockspace};
use crate::dlm::resource::{Callback, Lock, LockId, LockQueues};

impl Lockspace {
    /// Handles a new local request on a resource that this node masters.
    pub(super) fn request_locally(&mut self, number: u32, out: &mut Vec<Effect>) {
        let lkb = self.locks.get_mut(&number).expect("the lock exists");
        // A reply from a node that is not the master may already have ended the request.
        let Some(mode) = lkb.process_copy.as_ref().and_then(|lock| lock.requested) else { return };
        let lock = lkb.process_copy.take().expect("the lock has a pending request");
        let resource = &mut self.rsbs.get_mut(&lkb.name).expect("this node masters the resource").queues;
        let mut pending_callbacks = Vec::new();
        let result = resource.request(lock.id, mode, lock.flags, lock.wants_bast, &mut pending_callbacks);
        let cancel_pending = std::mem::take(&mut lkb.cancel_pending) && result == LockResult::Queued;
        self.complete(number, result, out);
        self.send_callbacks(pending_callbacks, out);
        if cancel_pending {
            self.apply_locally(number, |resource, id, callbacks| resource.cancel(id, callbacks), out);
        }
    }

    /// Applies an operation to a local lock on a resource that this node masters, and delivers the callbacks.
    pub(super) fn apply_locally(
        &mut self,
        number: u32,
        operation: impl FnOnce(&mut LockQueues, LockId, &mut Vec<Callback>) -> LockResult,
        out: &mut Vec<Effect>,
    ) {
        let id = (self.me, number);
        let mut callbacks = Vec::new();
        let result = operation(self.queues_mut(number), id, &mut callbacks);
        self.complete(number, result, out);
        self.send_callbacks(callbacks, out);
    }

    pub(super) fn queues_mut(&mut self, number: u32) -> &mut LockQueues {
        &mut self.rsbs.get_mut(&self.locks[&number].name).expect("this node masters the resource").queues
    }

    /// Handles another node's request for a new lock. Replies with `EBADR` if this node is not the master.
    pub(super) fn receive_request(&mut self, from: NodeId, message: &Message, out: &mut Vec<Effect>) {
        let Message { lock, extra: name, .. } = message;
        let kind = MessageKind::RequestReply;
        self.idle.remove(name);
        let number = self.next_lock_id();
        let rsb = self.rsbs.get_mut(name).filter(|rsb| rsb.is_at(self.me));
        let (Some(rsb), Some(mode)) = (rsb, mode(lock.requested.get())) else {
            let remote_id = lock.id;
            let result = NOT_THE_MASTER.into();
            let lock = LockState { node: (from as i32).into(), remote_id, result, ..LockState::default() };
            let message = Message { kind, lock, extra: Vec::new() };
            return out.push(Effect::Send { to: from, message });
        };
        let flags = Flags(lock.flags.get());
        let mut callbacks = Vec::new();
        let id = (from, number);
        let outcome = rsb.queues.request(id, mode, flags, lock.asts.get() & 2 != 0, &mut callbacks);
        let remote_id = lock.id.get();
        let pid = lock.pid.get();
        let has_lvb = flags.has(Flags::VALBLK);
        let external_flags = lock.internal_flags.get() & 0xffff;
        let lkb = Lkb { remote_id, pid, has_lvb, external_flags, ..Lkb::new(name, from) };
        let refused = Lock::new(id, mode, flags, false);
        let state = rsb.queues.lock(id).unwrap_or(&refused);
        out.push(reply_message(from, kind, number, &lkb, state, outcome));
        if outcome != LockResult::Busy {
            self.last_lock_id = number;
            self.locks.insert(number, lkb);
        }
        self.send_callbacks(callbacks, out);
    }

    /// Handles another node's conversion, unlock or cancel as the master.
    pub(super) fn receive_lock_operation(&mut self, from: NodeId, message: &Message, out: &mut Vec<Effect>) {
        let Message { kind, lock, extra } = message;
        let number = lock.remote_id.get();
        let id = (from, number);
        let Some(lkb) = self.locks.get_mut(&number).filter(|lkb| lkb.owner == from) else { return };
        lkb.has_lvb |= *kind == MessageKind::Convert && lock.flags.get() & Flags::VALBLK.0 != 0;
        lkb.external_flags = lock.internal_flags.get() & 0xffff;
        let lkb = lkb.clone();
        let Some(before) = self.queues_mut(number).lock(id).cloned() else { return };
        let flags = Flags(lock.flags.get());
        let mut callbacks = Vec::new();
        let lvb = extra[..].try_into().unwrap_or(before.lvb);
        let resource = self.queues_mut(number);
        let (reply, result) = match kind {
            MessageKind::Convert => {
                let Some(mode) = mode(lock.requested.get()) else { return };
                let result = resource.convert(id, mode, flags, lvb, &mut callbacks);
                let is_weaker = before.granted.is_some_and(|granted| mode.is_down_conversion_from(granted));
                ((!is_weaker).then_some(MessageKind::ConvertReply), result)
            }
            MessageKind::Unlock => {
                (Some(MessageKind::UnlockReply), resource.unlock(id, flags, lvb, &mut callbacks))
            }
            _ => (Some(MessageKind::CancelReply), resource.cancel(id, &mut callbacks)),
        };
        if let Some(kind) = reply {
            let mut state = resource.lock(id).cloned().unwrap_or_else(|| before.into_unlocked(flags));
            if matches!(result, LockResult::Busy | LockResult::Deadlock) {
                // The reply to a refused conversion still carries the requested mode.
                state.requested = mode(lock.requested.get());
            }
            out.push(reply_message(from, kind, number, &lkb, &state, result));
        }
        if self.queues_mut(number).lock(id).is_none() {
            self.locks.remove(&number);
        }
        self.send_callbacks(callbacks, out);
    }

    /// Delivers grants and blocking ASTs: as effects for local locks, and as messages for remote ones.
    pub(super) fn send_callbacks(&self, callbacks: Vec<Callback>, out: &mut Vec<Effect>) {
        for callback in callbacks {
            let (Callback::Granted(id) | Callback::Blocking(id, _)) = callback;
            let lkb = &self.locks[&id.1];
            let lock = self.state(id.1, lkb).expect("a callback refers to an existing lock");
            out.push(match callback {
                Callback::Granted(_) if id.0 == self.me => Effect::Completion(id.1, LockResult::Granted),
                Callback::Blocking(_, mode) if id.0 == self.me => Effect::Blocking(id.1, mode),
                Callback::Granted(_) => {
                    reply_message(id.0, MessageKind::Grant, id.1, lkb, lock, LockResult::Granted)
                }
                Callback::Blocking(_, mode) => {
                    let lock = LockState { bast_mode: (mode as i32).into(), ..message(id.1, lkb, lock) };
                    let message = Message { kind: MessageKind::Bast, lock, extra: Vec::new() };
                    Effect::Send { to: id.0, message }
                }
            });
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lock_ids_wrap_around_and_skip_those_in_use() {
        let mut lockspace = Lockspace::new(1, vec![1]);
        lockspace.locks.insert(1, Lkb::new(b"held", 1));
        lockspace.last_lock_id = u32::MAX - 1;
        assert_eq!([(); 2].map(|()| lockspace.allocate_lock_id()), [u32::MAX, 2]);
    }
}
