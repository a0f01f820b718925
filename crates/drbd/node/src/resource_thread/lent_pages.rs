//! Holds back the completion of a request while a disk may write to its memory. The engine completes such a request
//! early after a forced detach.

use drbd_engine::event::{IoRequestId, RequestError};
use rustc_hash::FxHashMap;

use crate::driver::{Chunk, DiskToken};

type Outcome = Result<Option<Chunk>, RequestError>;

#[derive(Default)]
pub(super) struct LentPages {
    reads: FxHashMap<DiskToken, IoRequestId>,
    held_back: FxHashMap<IoRequestId, Option<Outcome>>,
}

impl LentPages {
    pub fn contains(&self, request: IoRequestId) -> bool {
        self.held_back.contains_key(&request)
    }

    pub fn lend(&mut self, request: IoRequestId, to: DiskToken) {
        self.reads.insert(to, request);
        self.held_back.insert(request, None);
    }

    /// Returns the outcome if the request may be completed now, and otherwise keeps it.
    pub fn admit(&mut self, request: IoRequestId, outcome: Outcome) -> Option<Outcome> {
        let Some(held) = self.held_back.get_mut(&request) else { return Some(outcome) };
        *held = Some(outcome);
        None
    }

    /// Records the end of a disk operation, and returns the completion that has waited for it.
    pub fn take_back(&mut self, from: DiskToken) -> Option<(IoRequestId, Outcome)> {
        let request = self.reads.remove(&from)?;
        Some((request, self.held_back.remove(&request)??))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_request_completes_once_and_only_after_its_disk_read() {
        let (mut lent, early, late) = (LentPages::default(), IoRequestId(1), IoRequestId(2));
        lent.lend(early, DiskToken(10));
        lent.lend(late, DiskToken(20));
        assert!(lent.admit(early, Err(RequestError::Io)).is_none());
        assert!(lent.take_back(DiskToken(20)).is_none() && lent.admit(late, Ok(None)).is_some());
        assert!(matches!(lent.take_back(DiskToken(10)), Some((IoRequestId(1), Err(RequestError::Io)))));
        assert!(!lent.contains(early));
    }
}
