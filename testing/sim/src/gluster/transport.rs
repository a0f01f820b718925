//! The simulated transport: the clients' ends of the connections, which drive lease sessions as
//! `gluster-connections` does.

use std::time::Duration;

use futures_channel::oneshot;
use gluster_brick::Upcall;
use gluster_client::{CompoundPurpose, Payload, RawReply, Session, Task, Transport};
use gluster_format::Gfid;
use gluster_format::fop::Request;
use gluster_format::handshake::{CacheInvalidation, RangeContention};
use gluster_format::lease::Recall;
use gluster_format::program::Callback;
use gluster_format::rpc::Caller;
use gluster_format::xdr::{Reader, Xdr};

use super::blocks::{BLOCKS, NUMBER_BYTES};
use super::history::{ID_BYTES, Key, id};
use super::mount::MODE;
use super::world::{Connection, Effect, Event, Message, SharedWorld, TO_BRICK, Waiter, World};
use super::{MS, S, trace};

/// A simulation run that makes more requests than this is assumed to be stuck in a loop.
const SERIAL_MAX: u32 = 500_000;

impl World {
    fn answer_from_session(
        &mut self,
        connection: usize,
        caller: &Caller<'_>,
        request: &Request<'_>,
    ) -> Option<RawReply> {
        let &mut Connection { client, brick, ref mut session, ref mut is_lingering, .. } =
            &mut self.connections[connection];
        let session = session.as_mut()?;
        let answer = session.try_reply_locally(Duration::from_nanos(self.now), caller, request)?;
        if session.has_prelude() && !std::mem::replace(is_lingering, true) {
            self.schedule_in(Session::LINGER.as_nanos() as u64, Event::Linger(connection));
        }
        self.note(|| {
            format!(
                "c{client}>b{brick} {} (session)",
                trace::format_request(request, &[], Some(&answer.record[answer.results..]))
            )
        });
        Some(answer)
    }

    fn call(
        &mut self,
        connection: usize,
        caller: &Caller<'_>,
        purpose: CompoundPurpose<'_>,
        payload: &[u8],
    ) -> oneshot::Receiver<RawReply> {
        let (sender, receiver) = oneshot::channel();
        let Connection { client, session, waiting, .. } = &mut self.connections[connection];
        let mut arguments = Vec::with_capacity(640);
        let (procedure, sent) = match (session, purpose) {
            (Some(session), _) => {
                (None, Some(session.send(Duration::from_nanos(self.now), caller, purpose, &mut arguments)))
            }
            (None, CompoundPurpose::Request(request)) => {
                request.write(&mut arguments);
                (Some(request.procedure()), None)
            }
            (None, _) => return receiver,
        };
        arguments.extend(payload);
        self.serial += 1;
        waiting.push(Waiter { xid: self.serial, sender, sent });
        let pid =
            if *client == self.shape.replicator() { super::geo::sent_pid(caller.pid) } else { caller.pid };
        let caller =
            Caller { lock_owner: caller.lock_owner.to_vec().into(), groups: Vec::new(), pid, ..*caller };
        self.send(
            connection,
            TO_BRICK,
            Event::Call(connection, Message { xid: self.serial, procedure, arguments, caller }),
        );
        receiver
    }

    /// Tells the simulation's consistency checker about a lookup that assigns a gfid to a directory left by
    /// an interrupted mkdir. The lookup counts as a new operation that completes that mkdir.
    fn record_adoption(&mut self, client: usize, request: &Request<'_>) {
        if let Request::MkDir(mkdir) = request
            && let [name] = *mkdir.name
        {
            self.history.note_mkdir(Key::Name(id(&mkdir.parent), name.into()), (mkdir.mode ^ MODE) & 0o777);
        }
        if let Request::Lookup(lookup) = request
            && let [name] = *lookup.name
            && let Some(gluster_format::dict::Value::Gfid(gfid)) = lookup.xdata.get("gfid-req")
        {
            let key: Key = Key::Name(id(&lookup.parent), name.into());
            let end: u64 = self.horizon(client);
            self.history.adopt(client, self.now..end, key, id(gfid));
        }
    }

    pub fn receive(&mut self, connection: usize, xid: u32, record: Vec<u8>) {
        let Connection { client, waiting, session, .. } = &mut self.connections[connection];
        let Some(at) = waiting.iter().position(|it| it.xid == xid) else { return };
        let Waiter { sender, sent, .. } = waiting.remove(at);
        let mut answer = RawReply { record, results: 0 };
        if let Some((session, sent)) = session.as_mut().zip(sent) {
            answer = session.receive(Duration::from_nanos(self.now), sent, answer).expect("a statement");
        }
        self.effects.extend(sender.send(answer).ok().map(|()| (*client, Effect::Woken)));
    }

    pub fn receive_upcall(&mut self, connection: usize, notice: &Upcall) {
        // A pool can switch these notices off.
        if notice.procedure == Callback::InodeLockContention
            && if self.shape.is_dispersed() { self.rng.chance(90) } else { connection.is_multiple_of(2) }
        {
            let RangeContention { gfid, domain, .. } =
                RangeContention::read(&mut Reader::new(&notice.arguments)).expect("a notice");
            self.effects.push((self.connections[connection].client, Effect::Contended(gfid, domain.into())));
        }
        if notice.procedure == Callback::CacheInvalidation {
            let file = CacheInvalidation::read(&mut Reader::new(&notice.arguments))
                .expect("a notice")
                .migrated_file();
            self.effects
                .extend(file.map(|gfid| (self.connections[connection].client, Effect::Migrated(gfid))));
        }
        if let (Callback::RecallLease, Some(session)) =
            (notice.procedure, &mut self.connections[connection].session)
        {
            let recall = Recall::read(&mut Reader::new(&notice.arguments)).expect("a recall");
            for gfid in session.recall(Duration::from_nanos(self.now), recall) {
                // The kernel has to drop its caches first.
                let delay = self.rng.below(MS / 2);
                self.schedule_in(delay, Event::ReturnLease(connection, gfid));
            }
        }
    }

    /// Sends a lease renewal on a simulated connection, if it has a lease session and the `is_due` callback
    /// returns true.
    pub fn renew(&mut self, connection: usize, is_due: impl FnOnce(&mut Session) -> bool) {
        if self.connections[connection].session.as_mut().is_some_and(is_due) {
            drop(self.call(connection, &Caller::default(), CompoundPurpose::Renewal, &[]));
        }
    }
}

/// One client's [`Transport`] into the simulated world.
#[derive(Clone)]
pub struct SimTransport {
    pub world: SharedWorld,
    pub client: usize,
}

impl Transport for SimTransport {
    fn call(
        &self,
        brick: usize,
        caller: &Caller<'_>,
        request: &Request<'_>,
        payload: Payload<'_>,
    ) -> oneshot::Receiver<RawReply> {
        let mut world = self.world.lock();
        world.serial += 1;
        // A destructor may call while the first panic unwinds.
        assert!(world.serial < SERIAL_MAX || std::thread::panicking(), "calls go on for ever");
        let Some(connection) = world.links[self.client].to[brick] else { return oneshot::channel().1 };
        if let Some(answer) = world.answer_from_session(connection, caller, request) {
            let (sender, receiver) = oneshot::channel();
            drop(sender.send(answer));
            return receiver;
        }
        let receiver = world.call(connection, caller, CompoundPurpose::Request(request), payload.bytes());
        if brick < world.shape.servers() {
            world.record_adoption(self.client, request);
        }
        receiver
    }

    fn with_session(&self, brick: usize, look: &mut dyn FnMut(&mut Session, Duration)) {
        let world = &mut *self.world.lock();
        if let Some(connection) = world.links[self.client].to[brick]
            && let Some(session) = &mut world.connections[connection].session
        {
            look(session, Duration::from_nanos(world.now));
        }
    }

    fn call_session(
        &self,
        brick: usize,
        caller: &Caller<'_>,
        purpose: CompoundPurpose<'_>,
    ) -> oneshot::Receiver<RawReply> {
        let mut world = self.world.lock();
        let Some(connection) = world.links[self.client].to[brick] else { return oneshot::channel().1 };
        world.call(connection, caller, purpose, &[])
    }

    fn connection(&self, brick: usize) -> Option<u32> {
        self.world.lock().links[self.client].to[brick].map(|connection| connection as u32)
    }

    /// The block size of data self-heal. It is so small in the simulation that the longest files take two
    /// blocks, and are healed concurrently with their writers.
    fn listing_batch(&self) -> usize {
        2
    }

    fn heal_unit_bytes(&self) -> u64 {
        ((BLOCKS - 1) * NUMBER_BYTES).into()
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
        let mut world = self.world.lock();
        if self.client == world.shape.rebalancer() && world.shape.rebalance.is_some() {
            world.rebalance_wakes_at = world.now + duration.as_nanos() as u64;
        }
        world.schedule_in(duration.as_nanos() as u64, Event::Timer { client: self.client, sender });
        receiver
    }

    fn spawn(&self, task: Task) {
        self.world.lock().spawned.push((self.client, task));
    }

    fn new_gfid(&self) -> Gfid {
        let mut world = self.world.lock();
        let mut gfid = [0; 16];
        world.rng.fill(&mut gfid[1..]);
        // Few handle directories are quicker to create and to search.
        gfid[1] &= 1;
        let creator = world.creator.unwrap_or_else(|| world.history.begin(self.client, 0, Vec::new()));
        gfid[ID_BYTES].copy_from_slice(&creator.to_be_bytes());
        gfid
    }

    fn new_lock_owner(&self) -> u64 {
        let mut world = self.world.lock();
        world.serial += 1;
        world.serial.into()
    }
}
