//! The client's interface to its environment.

use std::future::Future;
use std::pin::Pin;
use std::time::Duration;

use futures_channel::oneshot;
use gluster_format::Gfid;
use gluster_format::fop::Request;
use gluster_format::rpc::Caller;

use crate::payload::Payload;
use crate::reply::RawReply;
use crate::session::{CompoundPurpose, Session};

pub type Task = Pin<Box<dyn Future<Output = ()> + Send>>;

/// Provides the client with RPC to bricks, time, task spawning and unique identifiers. The mount implements
/// it on sockets, the simulation in memory. Bricks are identified by number.
pub trait Transport: Send + Sync {
    /// Sends a request and its `payload` to a brick immediately. The receiver is cancelled if the brick is
    /// disconnected, or disconnects before it replies.
    fn call(
        &self,
        brick: usize,
        caller: &Caller<'_>,
        request: &Request<'_>,
        payload: Payload<'_>,
    ) -> oneshot::Receiver<RawReply>;

    /// Calls the closure with the leases and cached data of the connection to a brick, and the current time
    /// on the clock by which they expire. Does nothing if leases were not negotiated with the brick.
    fn with_session(&self, _brick: usize, _look: &mut dyn FnMut(&mut Session, Duration)) {}

    /// Sends a prefetch or a renewal. The receiver is cancelled if the connection has no session.
    fn call_session(
        &self,
        _brick: usize,
        _caller: &Caller<'_>,
        _purpose: CompoundPurpose<'_>,
    ) -> oneshot::Receiver<RawReply> {
        oneshot::channel().1
    }

    /// The number of the current connection to a brick, which changes on every reconnect. `None` while
    /// disconnected.
    fn connection(&self, brick: usize) -> Option<u32>;

    /// Whether a brick is connected and its server is not suspected to be dead.
    fn is_responsive(&self, brick: usize) -> bool {
        self.connection(brick).is_some()
    }

    /// The number of calls that have been sent on the current connections, if they are counted.
    fn calls(&self) -> u64 {
        0
    }

    /// How long acknowledged changes wait for bricks that are away (`network.ping-timeout`).
    fn retention(&self) -> Duration {
        gluster_format::ping_timeout::DEFAULT
    }

    /// Whether a brick runs on this machine (`choose-local`).
    fn is_local(&self, _brick: usize) -> bool {
        false
    }

    /// The unit of `data-self-heal-window-size`, which a simulation scales down. A file up to this size is healed under a single lock,
    /// together with its metadata.
    fn heal_unit_bytes(&self) -> u64 {
        128 << 10
    }

    /// How many entries a listing takes from a lease cache at a time, which a simulation scales down.
    fn listing_batch(&self) -> usize {
        4096
    }

    /// A counter that changes whenever any brick connects or disconnects.
    fn epoch(&self) -> u64;

    /// The wall-clock time, as seconds and nanoseconds since the Unix epoch.
    fn now(&self) -> (u64, u32);

    /// Whether changes carry that time to the bricks (`features.ctime`).
    fn stamps_changes(&self) -> bool {
        true
    }

    fn sleep(&self, duration: Duration) -> oneshot::Receiver<()>;

    fn spawn(&self, task: Task);

    /// Generates a globally unique gfid for a new inode.
    fn new_gfid(&self) -> Gfid;

    /// A lock owner that this client has not used before.
    fn new_lock_owner(&self) -> u64;
}
