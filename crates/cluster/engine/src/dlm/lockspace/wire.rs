//! Conversions between locks and their form in DLM messages.

use cluster_api::dlm::{Flags, LockResult, Mode};
use cluster_format::NodeId;
use cluster_format::dlm::{LockState, Message, MessageKind, RcomLock, name_hash};

use super::{Effect, Lkb};
use crate::dlm::resource::{Lock, LockId};

/// In `m_flags`: the sender holds the master copy of the lock.
const MASTER_COPY: u32 = 0x1_0000;

/// Bits of `m_sbflags` (`DLM_SBF_…`).
pub(super) const DEMOTED: u32 = 1;

pub(super) const VALNOTVALID: u32 = 2;

pub(super) const ALTMODE: u32 = 4;

/// The `m_result` of a node that receives a request but is not the master (`EBADR`).
pub(super) const NOT_THE_MASTER: i32 = -53;

/// The same from a kernel that has the resource, with another master (`ENOTBLK`).
pub(super) const KNOWS_OTHER_MASTER: i32 = -15;

/// The queues in `rl_status` (`DLM_LKSTS_…`).
const GRANTED: i8 = 2;
const CONVERTING: i8 = 3;

/// The `m_result` code of each result.
pub(super) const RESULTS: [(LockResult, i32); 7] = [
    (LockResult::Granted, 0),
    (LockResult::Queued, -115),
    (LockResult::Busy, -11),
    (LockResult::Deadlock, -35),
    (LockResult::Unlocked, -0x1_0002),
    (LockResult::Cancelled, -0x1_0001),
    (LockResult::NoOp, -22),
];

/// Rebuilds another node's lock from the record that it sent to this node as the new master.
pub(super) fn lock_from_record(id: LockId, record: &RcomLock, lvb: &[u8]) -> Lock {
    let flags = Flags(record.flags.get());
    // A kernel's granted lock keeps the mode of a conversion that was refused, or that it will send again.
    let wanted = mode(record.requested.into()).filter(|_| record.queue != GRANTED);
    Lock {
        // A kernel leaves out the mode of a conversion between PR and CW that the old master has not answered.
        granted: mode(record.granted.into()).or((record.queue == CONVERTING).then_some(Mode::Cr)),
        requested: wanted,
        lvb: lvb.try_into().unwrap_or_default(),
        lvb_sequence: record.lvb_sequence.get(),
        // An owner that knows its value block to be invalid does not send it.
        is_lvb_invalid: lvb.is_empty(),
        ..Lock::new(id, Mode::Nl, flags, record.asts & 2 != 0)
    }
}

/// Builds the master's reply or grant message to a lock's owner.
pub(super) fn reply_message(
    to: NodeId,
    kind: MessageKind,
    number: u32,
    lkb: &Lkb,
    lock: &Lock,
    outcome: LockResult,
) -> Effect {
    let result = RESULTS.into_iter().find(|(known, _)| *known == outcome).map_or(0, |(_, result)| result);
    // A kernel logs an error for any other answer to a cancel that came too late.
    let result: i32 =
        if (kind, outcome) == (MessageKind::CancelReply, LockResult::NoOp) { 0 } else { result };
    let has_lvb = lkb.has_lvb && !matches!(kind, MessageKind::UnlockReply | MessageKind::CancelReply);
    let extra = if has_lvb { lock.lvb.to_vec() } else { Vec::new() };
    let lock = LockState { result: result.into(), ..message(number, lkb, lock) };
    Effect::Send { to, message: Message { kind, lock, extra } }
}

/// Converts a lock to its wire form, for either direction between owner and master.
pub(super) fn message(number: u32, lkb: &Lkb, lock: &Lock) -> LockState {
    let is_copy = lkb.process_copy.is_none();
    let number_of = |mode: Option<Mode>| mode.map_or(-1, |mode| mode as i32).into();
    let flags = [(lock.is_demoted, DEMOTED), (lock.is_lvb_invalid, VALNOTVALID), (lock.is_alt_mode, ALTMODE)];
    let queue = match (lock.granted, lock.requested) {
        (None, None) => 0,
        (None, Some(_)) => 1,
        (Some(_), None) => 2,
        (Some(_), Some(_)) => 3,
    };
    LockState {
        node: (lkb.owner as i32).into(),
        pid: lkb.pid.into(),
        id: number.into(),
        remote_id: lkb.remote_id.into(),
        flags: lock.flags.0.into(),
        status_flags: flags.into_iter().filter(|(holds, _)| *holds).map(|(_, flag)| flag).sum::<u32>().into(),
        internal_flags: (lkb.external_flags | if is_copy { MASTER_COPY } else { 0 }).into(),
        lvb_sequence: lock.lvb_sequence.into(),
        hash: name_hash(&lkb.name).into(),
        queue: queue.into(),
        granted: number_of(lock.granted),
        requested: number_of(lock.requested),
        asts: if lock.wants_bast { 3 } else { 1 }.into(),
        ..LockState::default()
    }
}

/// Converts a mode from its wire form, in which −1 means none.
pub(super) fn mode(number: i32) -> Option<Mode> {
    Mode::ALL.get(usize::try_from(number).ok()?).copied()
}
