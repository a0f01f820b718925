//! Waits until this server has applied every change that was committed before the wait began.
//!
//! It uses Raft's ReadIndex, which the leader answers only after a majority has confirmed its leadership. So it
//! also shows that the pool can be changed, and unlike a proposal it leaves nothing behind if it fails.

use raft::ReadState;
use threads::Instant;
use uuid::Uuid;

use super::{RaftDriver, Reply, TICK};
use crate::glusterd::random;

pub(super) struct CatchUp {
    id: Uuid,
    reply: Reply,
    deadline: Instant,
    /// When the leader was last asked. Raft drops the question during an election.
    asked_at: Option<Instant>,
    /// The leader's commit index, once it has answered.
    target: Option<u64>,
}

impl CatchUp {
    pub(super) fn new(reply: Reply, deadline: Instant) -> Self {
        Self { id: random::uuid(), reply, deadline, asked_at: None, target: None }
    }
}

impl RaftDriver {
    pub(super) fn record_read_indices(&mut self, answers: &[ReadState]) {
        for waiting in &mut self.catch_ups {
            let answer = answers.iter().find(|answer| answer.request_ctx == waiting.id.as_bytes());
            waiting.target = waiting.target.or(answer.map(|answer| answer.index));
        }
    }

    pub(super) fn advance_catch_ups(&mut self, now: Instant) {
        let applied = self.node.store().applied();
        for mut waiting in std::mem::take(&mut self.catch_ups) {
            if waiting.target.is_some_and(|target| target <= applied) {
                let _ = waiting.reply.send(Ok(()));
            } else if now > waiting.deadline {
                let _ = waiting.reply.send(Err(self.no_majority()));
            } else {
                if waiting.target.is_none() && waiting.asked_at.is_none_or(|at| now - at >= TICK) {
                    waiting.asked_at = Some(now);
                    self.node.read_index(waiting.id.as_bytes().to_vec());
                }
                self.catch_ups.push(waiting);
            }
        }
    }
}
