//! A client's way to the bricks.

use std::time::Duration;

use futures_channel::oneshot;
use gluster_client::{Answer, Port, Task};
use gluster_format::Gfid;
use gluster_format::fop::Request;
use gluster_format::rpc::Caller;

use super::S;
use super::history::ID_BYTES;
use super::world::{Event, Message, Shared, TO_BRICK};

/// One client's.
#[derive(Clone)]
pub struct Line {
    pub world: Shared,
    pub client: usize,
}

impl Port for Line {
    fn call(
        &self,
        brick: usize,
        caller: &Caller<'_>,
        request: &Request<'_>,
        payload: &[u8],
    ) -> oneshot::Receiver<Answer> {
        let (sender, receiver) = oneshot::channel();
        let mut world = self.world.lock();
        let Some(connection) = world.links[self.client].to[brick] else { return receiver };
        world.serial += 1;
        let mut message = Message {
            xid: world.serial,
            procedure: request.procedure(),
            arguments: Vec::with_capacity(512),
            payload: payload.to_vec(),
            caller: Caller { lock_owner: caller.lock_owner.to_vec().into(), groups: Vec::new(), ..*caller },
        };
        request.write(&mut message.arguments);
        world.connections[connection].waiting.push((message.xid, sender));
        world.send(connection, TO_BRICK, Event::Call(connection, message));
        receiver
    }

    fn connection(&self, brick: usize) -> Option<u32> {
        self.world.lock().links[self.client].to[brick].map(|connection| connection as u32)
    }

    fn epoch(&self) -> u64 {
        self.world.lock().links[self.client].epoch
    }

    fn now(&self) -> (u64, u32) {
        let now = self.world.lock().now;
        (1_700_000_000 + now / S, (now % S) as u32)
    }

    fn sleep(&self, duration: Duration) -> oneshot::Receiver<()> {
        let (sender, receiver) = oneshot::channel();
        self.world.lock().plan(duration.as_nanos() as u64, Event::Timer { client: self.client, sender });
        receiver
    }

    fn spawn(&self, task: Task) {
        self.world.lock().spawned.push((self.client, task));
    }

    fn new_gfid(&self) -> Gfid {
        let (mut world, mut gfid) = (self.world.lock(), [0; 16]);
        world.rng.fill(&mut gfid[1..]);
        // Few folders of handles are quicker to make and to search.
        gfid[1] &= 1;
        gfid[ID_BYTES].copy_from_slice(&world.creator.to_be_bytes());
        gfid
    }

    fn new_owner(&self) -> u64 {
        let mut world = self.world.lock();
        world.serial += 1;
        world.serial.into()
    }
}
