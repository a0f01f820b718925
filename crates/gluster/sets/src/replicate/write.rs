//! The path of a write on a replica set: join the file's [eager lock](super::eager_lock), send the request
//! within its [data transaction](super::data_transaction), and leave the lock for the next write.

use std::ops::Range;
use std::sync::Arc;

use gluster_format::dict::{Dict, Value};
use gluster_format::fop::{Reply, Request};
use gluster_format::open_flags::O_APPEND;
use gluster_format::rpc::Caller;

use super::eager_lock::EagerLock;
use super::{Replicate, Replies};
use crate::inode::{Fds, Inode};
use crate::keys::{LOCK_COUNT, LOCKS_IN_DOMAIN};
use crate::{Errno, Payload, Result};

/// Whether another client is waiting for the file's lock.
fn is_contended(replies: &Replies) -> bool {
    let decoded = replies.successes().filter_map(|(_, answer)| answer.decode::<Reply<'_, ()>>().ok());
    decoded.filter_map(|(reply, _)| reply.xdata.number(LOCK_COUNT)).any(|locks| locks > 1)
}

fn changed_bytes(request: &Request<'_>) -> Range<u64> {
    let (offset, length): (u64, u64) = match request {
        Request::Write(it) if it.flags.intersects(O_APPEND) => (0, u64::MAX),
        Request::Write(it) => (it.offset, it.size.into()),
        Request::Fallocate(it) => (it.offset, it.size),
        Request::Discard(it) => (it.offset, it.size),
        Request::ZeroFill(it) => (it.offset, it.size),
        Request::Truncate(_) | Request::FTruncate(_) => (0, u64::MAX),
        _ => (0, 0),
    };
    offset..offset.saturating_add(length)
}

impl Replicate {
    /// Runs an operation that changes a file's data within a data transaction, and returns the bricks'
    /// replies. Each attempt is sent only if `precondition` holds then.
    pub(super) async fn write<'r>(
        self: &Arc<Self>,
        (inode, fds): (&Arc<Inode>, &Fds),
        caller: &Caller<'_>,
        payload: Payload<'_>,
        precondition: impl Fn() -> Result<()>,
        request: impl Fn(usize) -> Request<'r>,
    ) -> Result<Replies> {
        loop {
            precondition()?;
            let epoch = self.transport.epoch();
            match self.try_to_write((inode, fds), caller, payload, &precondition, &request).await {
                // The set of connected bricks has changed, so retry. Bricks that have already applied the
                // write apply it again.
                Err(Errno::IO | Errno::NOTCONN) if self.transport.epoch() != epoch => {}
                outcome => return outcome,
            }
        }
    }

    async fn try_to_write<'r>(
        self: &Arc<Self>,
        (inode, fds): (&Arc<Inode>, &Fds),
        caller: &Caller<'_>,
        payload: Payload<'_>,
        precondition: impl Fn() -> Result<()>,
        request: impl Fn(usize) -> Request<'r>,
    ) -> Result<Replies> {
        if self.bricks.len() == 1 {
            let mut replies = self.call(self.all(), caller, payload, &request).await;
            self.fail_short_writes(&mut replies, None, caller, &payload, request).await;
            return if replies.succeeded().is_empty() { Err(replies.error()) } else { Ok(replies) };
        }
        self.refuse_split_brain(inode).await?;
        let eager_lock = inode.eager_lock::<EagerLock>(self.index);
        let claim = eager_lock.claim(changed_bytes(&request(0))).await;
        let transaction = eager_lock.join(self, inode, fds).await?;
        let outcome = match precondition() {
            Ok(()) => transaction.write(caller, payload, request).await,
            Err(errno) => Err(errno),
        };
        drop(claim);
        let keeps_lock = outcome.as_ref().is_ok_and(|it| transaction.is_on_all(it) && !is_contended(it));
        eager_lock.leave(self, inode, !keeps_lock).await;
        outcome
    }

    /// The xdata for WRITE and FSYNC, which asks whether other clients are waiting for the lock.
    pub(super) fn write_xdata(&self) -> Dict<'static> {
        if self.bricks.len() == 1 {
            return Dict::default();
        }
        Dict::from_iter([(LOCKS_IN_DOMAIN.as_bytes().to_vec(), Value::text(&self.name))])
    }

    /// Called on flush and fsync, so that the application then finds no lock of this client on the file.
    pub async fn release_eager_lock(&self, inode: &Inode) {
        inode.eager_lock::<EagerLock>(self.index).release().await;
    }

    /// Handles a brick's notice that another client wants a lock in `domain`. Only a write's reply would tell otherwise,
    /// so clients that write in turns would each wait for the other's idle second.
    pub fn yield_eager_lock(self: &Arc<Self>, inode: &Arc<Inode>, domain: &[u8]) {
        if domain == self.name.as_bytes() {
            let set = Arc::clone(self);
            let file = Arc::clone(inode);
            self.transport.spawn(Box::pin(async move { set.release_eager_lock(&file).await }));
        }
    }

    /// Releases the eager lock if it was taken through `fds`, so that they can be closed.
    pub async fn release_before_close(&self, inode: &Inode, fds: &Fds) {
        inode.eager_lock::<EagerLock>(self.index).release_before_close(fds).await;
    }
}
