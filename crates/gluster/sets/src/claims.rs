//! Orders this client's own operations on an inode, which all run under one lock on the bricks.

use std::ops::Range;
use std::sync::Arc;

use futures_channel::oneshot;
use parking_lot::Mutex;

pub const fn overlap(a: &Range<u64>, b: &Range<u64>) -> bool {
    a.start < b.end && b.start < a.end
}

/// A readers-writer lock on ranges of a file. Conflicting claims are granted in the order of arrival.
#[derive(Clone, Default)]
pub struct Claims(Arc<Mutex<Queue>>);

#[derive(Default)]
struct Queue {
    entries: Vec<Entry>,
    next_id: u64,
}

struct Entry {
    id: u64,
    range: Range<u64>,
    is_exclusive: bool,
    /// Present while the claim waits.
    grant: Option<oneshot::Sender<()>>,
}

/// A granted claim, which is released on drop.
pub struct Claim {
    claims: Claims,
    id: u64,
}

impl Queue {
    fn is_blocked(&self, at: usize) -> bool {
        let entry = &self.entries[at];
        let conflicts =
            |other: &Entry| (entry.is_exclusive || other.is_exclusive) && overlap(&entry.range, &other.range);
        self.entries[..at].iter().any(conflicts)
    }
}

impl Claims {
    pub async fn acquire(&self, range: Range<u64>, is_exclusive: bool) -> Claim {
        let (id, granted): (u64, Option<oneshot::Receiver<()>>) = {
            let queue = &mut self.0.lock();
            let id = queue.next_id;
            let at = queue.entries.len();
            queue.next_id += 1;
            queue.entries.push(Entry { id, range, is_exclusive, grant: None });
            let (grant, granted) = queue.is_blocked(at).then(oneshot::channel).unzip();
            queue.entries[at].grant = grant;
            (id, granted)
        };
        let claim = Claim { claims: self.clone(), id };
        if let Some(granted) = granted {
            granted.await.expect("the sender stays in the queue until the claim is granted");
        }
        claim
    }
}

impl Drop for Claim {
    fn drop(&mut self) {
        let queue = &mut self.claims.0.lock();
        queue.entries.retain(|entry| entry.id != self.id);
        for at in 0..queue.entries.len() {
            if queue.entries[at].grant.is_some() && !queue.is_blocked(at) {
                queue.entries[at].grant.take().map(|grant| grant.send(()));
            }
            debug_assert_eq!(queue.entries[at].grant.is_some(), queue.is_blocked(at), "conflicting claims");
        }
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::*;

    #[test]
    fn a_waiting_writer_holds_back_later_readers_of_its_range_only() {
        let claims = Claims::default();
        let reader = claims.acquire(0..4, false).now_or_never().unwrap();
        let mut writer = Box::pin(claims.acquire(3..6, true));
        assert!((&mut writer).now_or_never().is_none());
        assert!(claims.acquire(5..7, false).now_or_never().is_none());
        assert!(claims.acquire(0..3, false).now_or_never().is_some());
        drop(reader);
        assert!(writer.now_or_never().is_some());
    }
}
