//! The [`Transport`] through which DHT sees each disperse set as one brick.

use std::sync::Arc;
use std::time::Duration;

use futures_channel::oneshot;
use futures_util::FutureExt;
use gluster_format::Gfid;
use gluster_format::fop::{Reply, Request};
use gluster_format::rpc::Caller;
use gluster_format::xdr::Reader;

use super::DisperseSet;
use super::answers::encode;
use crate::Errno;
use crate::graph::Graph;
use crate::transport::{RawReply, Task, Transport};

/// The disperse sets of a volume. As a transport, it numbers them by their position among DHT's subvolumes.
pub(crate) struct Dispersal {
    sets: Vec<Arc<DisperseSet>>,
    below: Arc<dyn Transport>,
}

impl Dispersal {
    /// Returns `None` unless the volume is dispersed. `numbers` maps each brick of the graph to its number in
    /// the transport `below`.
    pub fn new(graph: &Graph, numbers: &[usize], below: &Arc<dyn Transport>) -> Option<Arc<Self>> {
        let sets = graph.subvolumes.iter().map(|subvolume| {
            let own: Vec<usize> = subvolume.bricks.iter().map(|brick| numbers[*brick]).collect();
            Some(Arc::new(DisperseSet::new(
                &subvolume.name,
                &own,
                subvolume.disperse.clone()?,
                Arc::clone(below),
            )))
        });
        Some(Arc::new(Self { sets: sets.collect::<Option<_>>()?, below: Arc::clone(below) }))
    }

    pub fn sets(&self) -> &[Arc<DisperseSet>] {
        &self.sets
    }
}

impl Transport for Dispersal {
    fn call(
        &self,
        brick: usize,
        caller: &Caller<'_>,
        request: &Request<'_>,
        payload: &[u8],
    ) -> oneshot::Receiver<RawReply> {
        let (set, (sender, receiver)) = (Arc::clone(&self.sets[brick]), oneshot::channel());
        if set.connection().is_none() {
            return receiver;
        }
        let caller = Caller {
            lock_owner: caller.lock_owner.to_vec().into(),
            groups: caller.groups.clone(),
            ..*caller
        };
        // The task outlives this call, so it gets the request as a brick would.
        let (procedure, mut arguments) = (request.procedure(), Vec::with_capacity(512 + payload.len()));
        request.write(&mut arguments);
        arguments.extend_from_slice(payload);
        let mut task = Box::pin(async move {
            let mut from = Reader::new(&arguments);
            let outcome = match Request::read(procedure, &mut from) {
                Ok(request) => set.serve(&caller, &request, from.rest()).await,
                Err(_) => Err(Errno::INVAL),
            };
            let failure = |Errno(errno)| encode(&Reply::<()> { result: -1, errno, ..Reply::default() });
            drop(sender.send(outcome.unwrap_or_else(failure)));
        });
        // Polling at once keeps requests in the order of their calls.
        if (&mut task).now_or_never().is_none() {
            self.below.spawn(task);
        }
        receiver
    }

    fn connection(&self, brick: usize) -> Option<u32> {
        self.sets[brick].connection()
    }

    fn is_responsive(&self, brick: usize) -> bool {
        self.sets[brick].is_served_by(|number| self.below.is_responsive(number))
    }

    fn epoch(&self) -> u64 {
        self.below.epoch()
    }

    fn now(&self) -> (u64, u32) {
        self.below.now()
    }

    fn sleep(&self, duration: Duration) -> oneshot::Receiver<()> {
        self.below.sleep(duration)
    }

    fn spawn(&self, task: Task) {
        self.below.spawn(task);
    }

    fn new_gfid(&self) -> Gfid {
        self.below.new_gfid()
    }

    fn new_lock_owner(&self) -> u64 {
        self.below.new_lock_owner()
    }
}
