//! Writes that a brick has applied only in part, because its disk or a quota ran out.

use gluster_format::fop::{Request, Write};
use gluster_format::rpc::Caller;

use super::{Replicate, Replies};
use crate::Errno;
use crate::brick_set::BrickSet;
use crate::connection_snapshot::ConnectionSnapshot;

impl Replicate {
    /// Turns the reply of each brick that has written less than `payload` into an error. Such a reply has only the
    /// count, so the brick is sent the next byte. A full disk refuses it with ENOSPC. A quota refuses it with
    /// EDQUOT, or admits it because the brick has cached the usage.
    pub(super) async fn fail_short_writes<'r>(
        &self,
        replies: &mut Replies,
        connected: Option<&ConnectionSnapshot>,
        caller: &Caller<'_>,
        payload: &[u8],
        request: impl Fn(usize) -> Request<'r>,
    ) {
        for (replica, reply) in &mut replies.all {
            let count = reply.as_ref().ok().and_then(|reply| Some(reply.decode::<i32>().ok()?.0 as usize));
            let Some(count) = count.filter(|count| *count < payload.len()) else { continue };
            let next = |replica: usize| match request(replica) {
                Request::Write(write) => Request::Write(Write {
                    offset: write.offset.saturating_add(count as u64),
                    size: 1,
                    ..write
                }),
                other => other,
            };
            let (one, byte) = (BrickSet::one(*replica), &payload[count..=count]);
            let probe: Replies = match connected {
                Some(connected) => Box::pin(self.call_on(connected, one, caller, byte, next)).await,
                None => Box::pin(self.call(one, caller, byte, next)).await,
            };
            // A nearly full disk may admit the byte too. A brick with quota grants no write delegation.
            let is_buffered: bool =
                matches!(request(*replica), Request::Write(it) if self.is_confined(&it.gfid));
            let is_quota: bool = probe.errors().next().map_or(!is_buffered, |errno| errno == Errno::DQUOT);
            *reply = Err(if is_quota { Errno::DQUOT } else { Errno::NOSPC });
        }
    }
}
