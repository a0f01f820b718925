//! Runs requests as a mount's request threads do: within [`Scope`]s, late, and beside the replies to other tasks.
//!
//! The client checks that a task keeps to its scope. Polls on other inodes then cannot affect it, except through the
//! sessions, so replies outside its scope are applied in the middle of its polls.

use std::future::poll_fn;
use std::pin::pin;
use std::task::Poll;
use std::time::Duration;

use futures_executor::LocalSpawner;
use futures_util::task::LocalSpawnExt;
use gluster_client::{Offspring, Scope, ScopedTask, Transport};
use gluster_format::Gfid;

use super::MS;
use super::transport::SimTransport;
use super::world::{Event, World};

/// The longest wait for a thread or a turn.
const DELAY_MAX: u64 = MS / 2;

#[derive(Clone)]
pub struct RequestThreads {
    pub transport: SimTransport,
    pub spawner: LocalSpawner,
}

impl RequestThreads {
    /// Runs most requests in a scope that begins with `inode`. A real mount also has others running when its load changes.
    pub async fn run<T>(&self, inode: Gfid, request: impl Future<Output = T>) -> T {
        if self.transport.world.lock().rng.chance(15) {
            return request.await;
        }
        self.drive(ScopedTask::new(Scope::of(inode), pin!(request))).await
    }

    fn spawn(&self, task: Offspring) {
        let this = self.clone();
        self.spawner.spawn_local(async move { this.drive(task).await }).expect("the pool is there");
    }

    async fn drive<F: Future + Unpin>(&self, mut task: ScopedTask<F>) -> F::Output {
        loop {
            let delay = {
                let rng = &mut self.transport.world.lock().rng;
                rng.chance(30).then(|| rng.below(DELAY_MAX))
            };
            if let Some(delay) = delay {
                self.transport.sleep(Duration::from_nanos(delay)).await.expect("timers fire");
            }
            let mut is_polled = false;
            let until_woken = poll_fn(|context| match std::mem::replace(&mut is_polled, true) {
                false => task.poll(context, |offspring| self.spawn(offspring)).map(Some),
                true => Poll::Ready(None),
            });
            if let Some(output) = until_woken.await {
                return output;
            }
        }
    }
}

/// A reply that has arrived, and waits for its caller's thread. Recalls and later replies overtake it.
pub struct ParkedReply {
    pub xid: u32,
    pub scope: Scope,
    pub record: Vec<u8>,
}

impl World {
    pub fn park(&mut self, connection: usize, reply: ParkedReply) {
        let delay = self.rng.below(DELAY_MAX);
        self.schedule_in(delay, Event::Unpark(connection, reply.xid));
        self.connections[connection].parked.push(reply);
    }

    pub fn unpark(&mut self, connection: usize, is_due: impl Fn(&ParkedReply) -> bool) {
        let parked = &mut self.connections[connection].parked;
        if let Some(ParkedReply { xid, record, .. }) =
            parked.iter().position(is_due).map(|at| parked.remove(at))
        {
            self.apply_reply(connection, xid, record);
        }
    }

    /// May apply a reply as another thread would while the calling task is being polled.
    pub fn interleave(&mut self, connection: usize) {
        if let Some(scope) = Scope::current().filter(|_| self.rng.chance(20)) {
            self.unpark(connection, |reply| !reply.scope.overlaps(&scope));
        }
    }
}
