//! Leaves the lockspace with a dirty journal.
//!
//! Kernel nodes replay the journal of a node that fails, but not of one that only leaves the lockspace. Beside them,
//! a withdrawn mount therefore keeps its glocks until another node has replayed its journal (`signal_our_withdraw`).

use std::time::Duration;

use gfs2_format::log::{LogHeader, UNMOUNT};
use rustix::io::Errno;
use threads::Instant;

use super::Recovery;
use crate::journal::disk::Journal;
use crate::lock_dlm::LockDlm;

/// How long another node may take to replay the journal. After that, the lock manager has this node fenced.
const REPLAY_TIMEOUT: Duration = Duration::from_secs(30);

const REPLAY_POLL_INTERVAL: Duration = Duration::from_millis(200);

impl Recovery {
    /// Stops all writes, and leaves the lockspace in such a way that other nodes recover this node's journal.
    pub fn leave_for_recovery(&self, dlm: &LockDlm) {
        let _departure = self.departure.lock();
        dlm.stop_writes();
        let journal = self.journal.journal().ok().filter(|_| dlm.has_kernel_peers());
        dlm.leave(journal.is_some_and(|journal| self.await_replay(dlm, journal) == Ok(true)));
    }

    /// Returns whether the other nodes can safely use this node's glocks.
    fn await_replay(&self, dlm: &LockDlm, journal: &Journal) -> Result<bool, Errno> {
        self.release_journal_locks(dlm)?;
        dlm.request_replay()?;
        let deadline = Instant::now() + REPLAY_TIMEOUT;
        let is_replayed = |head: LogHeader| head.flags.get() & UNMOUNT != 0 || head.tail == head.block;
        while Instant::now() < deadline {
            // The other nodes wait for this node's glocks, so do not wait for a disk that has failed.
            let Ok(head) = journal.find_head(&*self.state.device) else { return dlm.is_last_mounted() };
            if is_replayed(head) || dlm.is_last_mounted()? {
                return Ok(true);
            }
            threads::sleep(REPLAY_POLL_INTERVAL);
        }
        Ok(false)
    }
}
