//! The owner's side of a lock with a remote master: sends its operations, and handles the replies.

use cluster_api::dlm::LockResult;
use cluster_format::NodeId;
use cluster_format::dlm::{LockState, Message, MessageKind};

use super::wire::{ALTMODE, DEMOTED, NOT_THE_MASTER, RESULTS, VALNOTVALID, message, mode};
use super::{Effect, Lockspace};

impl Lockspace {
    /// Whether the master has yet to answer a cancel of this lock.
    pub fn is_cancelling(&self, number: u32) -> bool {
        self.locks.get(&number).is_some_and(|lkb| lkb.awaiting_reply == Some(MessageKind::Cancel))
    }

    /// Sends a conversion, unlock or cancel to the lock's master.
    pub(super) fn send_operation(&mut self, number: u32, kind: MessageKind, out: &mut Vec<Effect>) {
        self.send_operation_to(self.locks[&number].master, number, kind, out);
    }

    pub(super) fn send_operation_to(
        &mut self,
        to: NodeId,
        number: u32,
        kind: MessageKind,
        out: &mut Vec<Effect>,
    ) {
        let lkb = self.locks.get_mut(&number).expect("the lock exists");
        lkb.awaiting_reply = Some(kind);
        lkb.master = to;
        let lock = lkb.process_copy.as_ref().expect("the lock has a remote master");
        let is_new = matches!(kind, MessageKind::Lookup | MessageKind::Request);
        let has_lvb = lkb.has_lvb && kind != MessageKind::Cancel;
        let extra = match (is_new, has_lvb) {
            (true, _) => lkb.name.clone(),
            (false, true) => lock.lvb.to_vec(),
            (false, false) => Vec::new(),
        };
        let node = if kind == MessageKind::Lookup { -1 } else { to as i32 };
        let queue = if is_new { 0 } else { 2 };
        let lock = LockState { node: node.into(), queue: queue.into(), ..message(number, lkb, lock) };
        out.push(Effect::Send { to, message: Message { kind, lock, extra } });
    }

    /// Handles the master's reply, grant or blocking AST for a local lock.
    pub(super) fn receive_reply(&mut self, from: NodeId, message: &Message, out: &mut Vec<Effect>) {
        let Message { kind, lock, extra } = message;
        let kind = *kind;
        let number = lock.remote_id.get();
        let Some(lkb) = self.locks.get_mut(&number).filter(|lkb| lkb.owner == self.me) else { return };
        let Some(process_copy) = &mut lkb.process_copy else { return };
        let is_awaited = match kind {
            MessageKind::RequestReply => {
                matches!(lkb.awaiting_reply, Some(MessageKind::Lookup | MessageKind::Request))
            }
            // A cancel may have been sent since the conversion.
            MessageKind::ConvertReply => {
                matches!(lkb.awaiting_reply, Some(MessageKind::Convert | MessageKind::Cancel))
            }
            MessageKind::UnlockReply => lkb.awaiting_reply == Some(MessageKind::Unlock),
            MessageKind::CancelReply => lkb.awaiting_reply == Some(MessageKind::Cancel),
            _ => lkb.remote_id != 0 && lkb.master == from,
        };
        if !is_awaited {
            return;
        }
        lkb.needs_resend = false;
        if kind == MessageKind::Bast {
            return out.extend(mode(lock.bast_mode.get()).map(|mode| Effect::Blocking(number, mode)));
        }
        let is_unsolicited = kind == MessageKind::Grant
            || (kind, lkb.awaiting_reply) == (MessageKind::ConvertReply, Some(MessageKind::Cancel));
        if !is_unsolicited {
            lkb.awaiting_reply = None;
        }
        if kind == MessageKind::RequestReply && lock.result == NOT_THE_MASTER {
            return self.retry_lookup(number, from, out);
        }
        let Some((outcome, _)) = RESULTS.into_iter().find(|(_, result)| lock.result == *result) else {
            return;
        };
        match outcome {
            LockResult::Granted | LockResult::Queued if kind != MessageKind::CancelReply => {
                lkb.remote_id = lock.id.get();
                process_copy.granted = mode(lock.granted.get());
                process_copy.requested = mode(lock.requested.get());
                process_copy.lvb = extra[..].try_into().unwrap_or(process_copy.lvb);
                process_copy.lvb_sequence = lock.lvb_sequence.get();
                let has_flag = |flag| lock.status_flags.get() & flag != 0;
                process_copy.is_demoted = has_flag(DEMOTED);
                process_copy.is_lvb_invalid = has_flag(VALNOTVALID);
                process_copy.is_alt_mode = has_flag(ALTMODE);
            }
            LockResult::Busy | LockResult::Deadlock | LockResult::Cancelled => process_copy.requested = None,
            _ => {}
        }
        let cancel_pending = std::mem::take(&mut lkb.cancel_pending) && outcome == LockResult::Queued;
        if kind == MessageKind::RequestReply {
            self.confirm_master(number, from, out);
        }
        if cancel_pending {
            self.send_operation(number, MessageKind::Cancel, out);
        }
        if kind != MessageKind::CancelReply || outcome == LockResult::Cancelled {
            self.complete(number, outcome, out);
        } else {
            out.push(Effect::Completion(number, LockResult::NoOp));
        }
    }
}
