//! Lets concurrent writes to a file share one update of its stored times.
//!
//! setxattr(2) locks the inode exclusively, and so waits for all direct I/O in flight. One for each write would reduce
//! the disk's queue depth to one.

use std::collections::BTreeMap;
use std::sync::{Mutex, PoisonError};

use gluster_format::Gfid;
use gluster_format::rpc::CallTime;

use crate::striped_locks::StripedLocks;

#[derive(Debug, Default)]
pub struct WriteTimes {
    /// The latest time of each file's writes that wait for their turn.
    waiting: Mutex<BTreeMap<Gfid, (u64, u32)>>,
    turns: StripedLocks,
}

impl WriteTimes {
    /// Calls `store` with the latest time of the file's finished writes. The data must have been written, so that no
    /// client sees a time before the data that belongs to it.
    pub fn store<T>(
        &self,
        gfid: Gfid,
        time: Option<CallTime>,
        store: impl FnOnce(Option<CallTime>) -> T,
    ) -> T {
        let Some(time) = time.filter(|time| time.changes != 0) else { return store(time) };
        let own: (u64, u32) = (time.s, time.nsec);
        let waiting = || self.waiting.lock().unwrap_or_else(PoisonError::into_inner);
        waiting().entry(gfid).and_modify(|latest| *latest = own.max(*latest)).or_insert(own);
        let _turn = self.turns.lock(&gfid);
        let (s, nsec): (u64, u32) = waiting().remove(&gfid).unwrap_or(own).max(own);
        store(Some(CallTime { s, nsec, ..time }))
    }
}

#[cfg(test)]
mod tests {
    use gluster_format::ROOT;
    use gluster_format::rpc::MTIME;

    use super::*;

    #[test]
    fn the_first_waiting_write_stores_the_latest_time() {
        let (times, stored) = (&WriteTimes::default(), &Mutex::new(Vec::new()));
        std::thread::scope(|scope| {
            let _turn = times.turns.lock(&ROOT);
            for s in 1..=4 {
                let time = Some(CallTime { s, nsec: 0, changes: MTIME });
                scope.spawn(move || {
                    times.store(ROOT, time, |time| stored.lock().unwrap().push(time.unwrap().s))
                });
                while times.waiting.lock().unwrap().get(&ROOT) != Some(&(s, 0)) {
                    std::thread::yield_now();
                }
            }
        });
        assert_eq!(stored.lock().unwrap()[0], 4);
        assert!(times.waiting.lock().unwrap().is_empty());
    }
}
