//! Writes that a brick has applied only in part, because its disk or a quota ran out.

use gluster_format::ROOT;
use gluster_format::dict::{Dict, Value};
use gluster_format::fop::{Lookup, PrePost, Reply, Request, Write};
use gluster_format::quota;
use gluster_format::rpc::Caller;

use super::{Replicate, Replies};
use crate::Errno;
use crate::brick_set::BrickSet;
use crate::connection_snapshot::ConnectionSnapshot;

impl Replicate {
    /// Turns the reply of each brick that has written less than `payload` into an error. Such a reply has only the
    /// count, so the brick is sent the next byte. A full disk refuses it with ENOSPC, and a quota with
    /// EDQUOT. Either may admit it, and the cause is then taken to be the quota if the brick has one.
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
            let one = BrickSet::one(*replica);
            let byte = &payload[count..=count];
            let probe = match connected {
                Some(connected) => Box::pin(self.call_on(connected, one, caller, byte, next)).await,
                None => Box::pin(self.call(one, caller, byte, next)).await,
            };
            let refusal = probe.errors().next();
            let is_quota = match refusal {
                Some(errno) => errno == Errno::DQUOT,
                None => Box::pin(self.has_quota(*replica)).await,
            };
            *reply = Err(if is_quota { Errno::DQUOT } else { Errno::NOSPC });
        }
    }

    async fn has_quota(&self, replica: usize) -> bool {
        let xdata: Dict<'_> = Dict::from_iter([(quota::SIZE.as_bytes(), Value::Uint(1))]);
        let request = Request::Lookup(Lookup { gfid: ROOT, xdata, ..Lookup::default() });
        let Ok(root) = self.brick(replica).call(request).await else { return false };
        root.decode::<Reply<'_, PrePost>>().is_ok_and(|(it, _)| it.xdata.contains(quota::SIZE))
    }
}
