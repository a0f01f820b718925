//! What a volume needs of the world.

use std::future::Future;
use std::pin::Pin;
use std::time::Duration;

use futures_channel::oneshot;
use gluster_format::Gfid;
use gluster_format::fop::Request;
use gluster_format::lease::Survey;
use gluster_format::rpc::Caller;
use gluster_format::xdr::{Reader, Xdr};

use crate::{Errno, Session};

/// Something that goes on by itself.
pub type Task = Pin<Box<dyn Future<Output = ()> + Send>>;

/// The way to bricks, time, and chance.
pub trait Port: Send + Sync {
    /// Calls a brick at once; `payload` follows the request. The answer never comes if the connection ends before it does, or has ended.
    fn call(
        &self,
        brick: usize,
        caller: &Caller<'_>,
        request: &Request<'_>,
        payload: &[u8],
    ) -> oneshot::Receiver<Answer>;

    /// Shows the session of a brick and its time, if leases are agreed with it. Then `call` goes through that session.
    fn with_session(&self, _brick: usize, _look: &mut dyn FnMut(&mut Session, Duration)) {}

    /// Has the session of a brick fetch a page of a directory.
    fn survey(&self, _brick: usize, _caller: &Caller<'_>, _survey: &Survey) -> oneshot::Receiver<Answer> {
        oneshot::channel().1
    }

    /// The number of the connection to a brick, if there is one: another one each time.
    fn connection(&self, brick: usize) -> Option<u32>;

    /// Whether a brick is connected and its server is not suspected to be dead.
    fn is_responsive(&self, brick: usize) -> bool {
        self.connection(brick).is_some()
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

    /// Changes whenever any brick is connected or lost.
    fn epoch(&self) -> u64;

    /// Seconds since 1970, and nanoseconds.
    fn now(&self) -> (u64, u32);

    /// Something comes after so long.
    fn sleep(&self, duration: Duration) -> oneshot::Receiver<()>;

    /// Has something done while others go on.
    fn spawn(&self, task: Task);

    /// A name for a new inode that nobody else ever gives.
    fn new_gfid(&self) -> Gfid;

    /// A number that was never given before: by these, bricks tell apart what this client locks.
    fn new_owner(&self) -> u64;
}

/// What a brick has answered.
#[derive(Debug)]
pub struct Answer {
    /// The reply with its header.
    pub record: Vec<u8>,
    /// Where the results begin.
    pub results: usize,
}

impl Answer {
    /// How it went: every reply begins with that.
    pub(crate) fn outcome(&self) -> Result<(), Errno> {
        let mut from = Reader::new(&self.record[self.results..]);
        let mut next = || i32::read(&mut from).map_err(|_| Errno::IO);
        let (result, errno) = (next()?, next()?);
        // Some operations count something there.
        if result < 0 { Err(Errno(errno)) } else { Ok(()) }
    }

    /// The results, and the payload behind them.
    pub(crate) fn read<'a, T: Xdr<'a>>(&'a self) -> Result<(T, &'a [u8]), Errno> {
        let mut from = Reader::new(&self.record[self.results..]);
        // Whoever answers with something else is no brick.
        let results = T::read(&mut from).map_err(|_| Errno::IO)?;
        Ok((results, from.rest()))
    }
}
