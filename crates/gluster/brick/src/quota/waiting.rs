//! Suspends the requests that need an answer from `quotad`. They must occupy no thread and no lock, because `quotad`
//! gets its answer from this brick too.

use std::time::Duration;

use gluster_format::Gfid;
use gluster_format::fop::{Request, Write};
use gluster_format::lease::Statement;
use parking_lot::{Condvar, Mutex, MutexGuard};
use rustix::io::{Errno, Result};

use super::limits::{QuotaReport, Verdict, VolumeUsage};
use crate::admission::error_response;
use crate::leases::{Incoming, ParkedCall};
use crate::{Brick, Policy, Response};

/// The maximum total size, including payloads, of the requests in the queue.
const WAITING_BYTES_MAX: usize = 256 << 20;

#[derive(Debug, Default)]
struct Batch {
    calls: Vec<ParkedCall>,
    directories: Vec<Gfid>,
    bytes: usize,
}

/// The requests that wait for [`Brick::serve_quota_waiters`].
#[derive(Debug, Default)]
pub struct WaitQueue {
    batch: Mutex<Batch>,
    filled: Condvar,
}

impl WaitQueue {
    fn batch(&self) -> MutexGuard<'_, Batch> {
        self.batch.lock()
    }

    fn add(&self, incoming: &Incoming<'_>, directories: Vec<Gfid>) -> Response {
        let parked = incoming.parked();
        let mut batch = self.batch();
        if batch.bytes > WAITING_BYTES_MAX {
            return error_response(incoming.request, Errno::NOMEM);
        }
        batch.bytes += size_of::<ParkedCall>() + parked.call.call.len() + size_of_val(&directories[..]);
        batch.calls.push(parked);
        batch.directories.extend(directories);
        self.filled.notify_one();
        Response::default()
    }

    fn take(&self, timeout: Duration) -> Batch {
        let mut batch = self.batch();
        self.filled.wait_while_for(&mut batch, |batch| batch.calls.is_empty(), timeout);
        std::mem::take(&mut batch)
    }
}

impl Brick {
    /// Passes a request on to the leases if it fits the limits. Otherwise rejects, shortens or suspends it.
    pub(crate) fn serve_within_limits(
        &self,
        policy: &Policy,
        incoming: &Incoming<'_>,
        fresh: &VolumeUsage,
    ) -> (Response, Statement<'static>) {
        if !policy.quota.is_enforced {
            return self.serve_with_leases(incoming);
        }
        let response =
            match (self.judge(&policy.quota, incoming.call, incoming.request, fresh), incoming.request) {
                (Verdict::Shorten(size), Request::Write(write)) => {
                    let request = Request::Write(Write { size, ..write.clone() });
                    return self.serve_with_leases(&Incoming { request: &request, ..*incoming });
                }
                (Verdict::Allow | Verdict::Shorten(_), _) => return self.serve_with_leases(incoming),
                (Verdict::Reject(errno), request) => error_response(request, errno),
                (Verdict::Ask(directories), _) => self.quota.waiting.add(incoming, directories),
            };
        (response, Statement::default())
    }

    /// Waits up to `timeout` for requests that need reports on inodes of the whole volume, gets those from `ask`,
    /// executes them and passes their replies to `send`. The server must call this in a loop, on a thread of its own.
    pub fn serve_quota_waiters(
        &self,
        timeout: Duration,
        mut ask: impl FnMut(&Gfid) -> Result<QuotaReport>,
        mut send: impl FnMut(Response),
    ) {
        let Batch { calls, directories, .. } = self.quota.waiting.take(timeout);
        let mut fresh = VolumeUsage::new();
        for gfid in directories {
            fresh.entry(gfid).or_insert_with(|| {
                ask(&gfid).inspect(|report| self.quota.cache.record(gfid, report.clone()))
            });
        }
        // A client that is gone has lost its locks, so its write could overwrite a newer one.
        for call in calls.into_iter().filter(|call| !call.client.is_disconnected()) {
            let unblocked = self.resume_with(vec![call], |incoming| {
                self.serve_within_limits(&self.policy(), incoming, &fresh)
            });
            send(Response { unblocked, upcalls: self.leases.take_upcalls(), ..Response::default() });
        }
    }
}
