//! Sends one request to several bricks of a replica set.

use futures_channel::oneshot;
use gluster_format::fop::Request;
use gluster_format::rpc::Caller;

use super::{Replicate, Replies};
use crate::brick_set::BrickSet;
use crate::connection_snapshot::ConnectionSnapshot;
use crate::operation::Loc;
use crate::{Errno, Payload, RawReply};

impl Replicate {
    /// Sends a request to each of the given bricks in parallel, and waits for all replies.
    pub(super) async fn call<'r>(
        &self,
        bricks: BrickSet,
        caller: &Caller<'_>,
        payload: impl Into<Payload<'_>>,
        request: impl Fn(usize) -> Request<'r>,
    ) -> Replies {
        let payload = payload.into();
        let call = |replica: usize| {
            let request = request(replica);
            if self.delegations().lacks_delegation(replica, &request) {
                return oneshot::channel().1;
            }
            self.transport.call(self.bricks[replica].number, caller, &request, payload)
        };
        let calls: Vec<_> = bricks.iter().map(|replica| (replica, call(replica))).collect();
        let mut replies = Replies::default();
        for (replica, call) in calls {
            replies.all.push((replica, RawReply::receive(call).await));
        }
        replies
    }

    /// Like [`Self::call`], for requests under a lock. A brick that has reconnected since the snapshot has
    /// lost the lock, so it is skipped and reported as ENOTCONN.
    pub(super) async fn call_on<'r>(
        &self,
        connected: &ConnectionSnapshot,
        bricks: BrickSet,
        caller: &Caller<'_>,
        payload: impl Into<Payload<'_>>,
        request: impl Fn(usize) -> Request<'r>,
    ) -> Replies {
        let lasting = connected.still_connected();
        let mut replies = self.call(bricks.intersection(lasting), caller, payload, request).await;
        replies.all.extend(bricks.difference(lasting).iter().map(|replica| (replica, Err(Errno::NOTCONN))));
        replies
    }

    pub(super) async fn call_lookup(&self, bricks: BrickSet, caller: &Caller<'_>, place: Loc<'_>) -> Replies {
        self.call(bricks, caller, &[], |_| place.request(self.lookup_xdata.clone())).await
    }

    /// Sends a request to each of the given bricks and ignores the replies.
    pub(super) fn send<'r>(
        &self,
        bricks: BrickSet,
        caller: &Caller<'_>,
        request: impl Fn(usize) -> Request<'r>,
    ) {
        for replica in bricks.iter() {
            drop(self.transport.call(
                self.bricks[replica].number,
                caller,
                &request(replica),
                Payload::default(),
            ));
        }
    }
}
