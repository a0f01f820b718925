//! Starts DHT's requests on a disperse set.
//!
//! *Invariant:* requests start in the order of their calls, and run to their end even if the caller is dropped. An
//! operation that stopped halfway would keep its locks and leave the fragments torn.

use std::sync::Arc;

use futures_channel::oneshot;
use futures_util::FutureExt;
use gluster_format::fop::{Reply, Request};
use gluster_format::rpc::Caller;

use super::DisperseSet;
use crate::detach::Detach;
use crate::{Errno, RawReply};

impl DisperseSet {
    /// The receiver is cancelled if too few bricks are connected.
    pub fn submit(
        self: &Arc<Self>,
        caller: &Caller<'_>,
        request: Request<'static>,
        payload: &[u8],
    ) -> oneshot::Receiver<RawReply> {
        let (sender, receiver) = oneshot::channel();
        if self.connection().is_none() {
            return receiver;
        }
        let lock_owner = caller.lock_owner.clone().detach();
        let groups = caller.groups.clone();
        let caller = Caller { lock_owner, groups, ..*caller };
        let set = Arc::clone(self);
        let payload = self.write_data(&request, payload);
        let mut task = Box::pin(async move {
            let failure =
                |Errno(errno)| RawReply::encode(&Reply::<()> { result: -1, errno, ..Reply::default() });
            drop(sender.send(set.serve(&caller, &request, &payload).await.unwrap_or_else(failure)));
        });
        if (&mut task).now_or_never().is_none() {
            self.transport.spawn(task);
        }
        receiver
    }
}
