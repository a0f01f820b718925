//! Gives a brick's replies to their callers, and acts on its upcalls.

use std::io;
use std::sync::Arc;

use futures_channel::oneshot;
use gluster_client::{CompoundPurpose, InFlightCall, Payload, RawReply};
use gluster_format::Gfid;
use gluster_format::handshake::{CacheInvalidation, RangeContention};
use gluster_format::lease::Recall;
use gluster_format::program::{CALLBACK, Callback};
use gluster_format::rpc::{Caller, Message, Reply};
use gluster_format::xdr::{Reader, Xdr};
use gluster_rpc::client::protocol_error;

use super::{Connection, State, uptime};
use crate::reactor::Origin;

type Record = io::Result<Vec<u8>>;

/// A call that awaits its reply.
pub(super) struct Waiter {
    sender: oneshot::Sender<RawReply>,
    sent: Option<InFlightCall>,
    origin: Option<Origin>,
    /// The reply, until the thread of `origin` takes it.
    parked: Option<Record>,
}

impl Waiter {
    /// For a call that the running task makes.
    pub fn new(sender: oneshot::Sender<RawReply>, sent: Option<InFlightCall>) -> Self {
        Self { sender, sent, origin: Origin::current(), parked: None }
    }
}

/// The upcalls of one read, which are acted on after the connection's lock is released.
#[derive(Default)]
struct Upcalls {
    /// The inodes whose leases are recalled.
    recalled: Vec<Gfid>,
    /// The inodes and domains of the locks that another client waits for.
    contended: Vec<(Gfid, Vec<u8>)>,
    /// The open files that have migrated away from the brick.
    migrated: Vec<Gfid>,
}

impl State {
    /// Keeps a record for the request thread whose call it answers, and returns that origin and the xid. Returns any
    /// other record as an error.
    fn park(&mut self, record: Record) -> Result<(Origin, u32), Record> {
        if let Ok(bytes) = &record
            && let Ok(Message::Reply(Reply { xid, .. })) = Message::read(&mut Reader::new(bytes))
            && let Some(Waiter { origin: Some(origin), parked, .. }) = self.waiting.get_mut(&xid)
        {
            *parked = Some(record);
            return Ok((*origin, xid));
        }
        Err(record)
    }
}

impl Connection {
    /// A reply to a request thread may be overtaken, as a brick's own threads can cause too. It overtakes no recall.
    pub(super) fn dispatch(self: &Arc<Self>, records: Vec<Record>) {
        let Some(threads) = self.reactor.request_threads() else { return self.deliver(records) };
        let (mut state, mut own, mut parked) = (self.state.lock(), Vec::new(), Vec::new());
        for record in records {
            state.park(record).map_or_else(|record| own.push(record), |call| parked.push(call));
        }
        if let Some(end) = own.iter().position(Result::is_err) {
            // A reply that has arrived is not lost with the connection.
            own.splice(end..end, state.waiting.values_mut().filter_map(|waiter| waiter.parked.take()));
        }
        drop(state);
        if !own.is_empty() {
            let _turn = self.reactor.exclude_request_threads();
            self.deliver(own);
        }
        for (origin, xid) in parked {
            let this = Arc::clone(self);
            threads.deliver(origin, move || this.deliver_parked(xid));
        }
    }

    /// Delivers replies to their callers, and acts on upcalls.
    fn deliver(self: &Arc<Self>, records: impl IntoIterator<Item = Record>) {
        let mut upcalls = Upcalls::default();
        self.apply(&mut self.state.lock(), records, &mut upcalls);
        for (gfid, domain) in upcalls.contended {
            let volume = self.volume.lock().upgrade();
            volume.inspect(|volume| volume.yield_lock(&gfid, &domain));
        }
        for gfid in upcalls.migrated {
            let Some(volume) = self.volume.lock().upgrade() else { break };
            self.reactor
                .spawn_local(move || async move { volume.descriptors().follow_migration(gfid).await });
        }
        if let Some(leasing) = self.leasing.as_ref().filter(|_| !upcalls.recalled.is_empty()) {
            let this = Arc::clone(self);
            leasing.invalidate(upcalls.recalled, Arc::new(move |inodes| this.return_leases(inodes)));
        }
    }

    fn deliver_parked(&self, xid: u32) {
        let state = &mut *self.state.lock();
        let reply = state.waiting.get_mut(&xid).and_then(|waiter| waiter.parked.take());
        self.apply(state, reply, &mut Upcalls::default());
    }

    fn apply(&self, state: &mut State, records: impl IntoIterator<Item = Record>, upcalls: &mut Upcalls) {
        if !state.is_broken
            && let Err(why) = Self::decode(state, records, upcalls)
        {
            self.fail(state, why);
        }
    }

    fn decode(
        state: &mut State,
        records: impl IntoIterator<Item = Record>,
        upcalls: &mut Upcalls,
    ) -> io::Result<()> {
        for record in records {
            let record = record?;
            let mut reader = Reader::new(&record);
            match (Message::read(&mut reader).map_err(protocol_error)?, &mut state.session) {
                (Message::Reply(reply), session) => {
                    let Some(Waiter { sender, sent, .. }) = state.waiting.remove(&reply.xid) else {
                        continue;
                    };
                    let mut answer = RawReply { results: record.len() - reader.rest().len(), record };
                    if let Some((session, sent)) = session.as_mut().zip(sent) {
                        answer = session.receive(uptime(), sent, answer).map_err(protocol_error)?;
                    }
                    // An RPC-level rejection cancels the call, like a lost reply.
                    if reply.outcome.is_ok() {
                        let _ = sender.send(answer);
                    }
                }
                (Message::Call(call), Some(session))
                    if call.procedure == (CALLBACK.0, CALLBACK.1, Callback::RecallLease as u32) =>
                {
                    let recall = Recall::read(&mut reader).map_err(protocol_error)?;
                    upcalls.recalled.extend(session.recall(uptime(), recall));
                }
                (Message::Call(call), _)
                    if call.procedure == (CALLBACK.0, CALLBACK.1, Callback::InodeLockContention as u32) =>
                {
                    let RangeContention { gfid, domain, .. } =
                        RangeContention::read(&mut reader).map_err(protocol_error)?;
                    upcalls.contended.push((gfid, domain.into_owned()));
                }
                (Message::Call(call), _)
                    if call.procedure == (CALLBACK.0, CALLBACK.1, Callback::CacheInvalidation as u32) =>
                {
                    let notice = CacheInvalidation::read(&mut reader).ok();
                    upcalls.migrated.extend(notice.and_then(|notice| notice.migrated_file()));
                }
                (Message::Call(_), _) => {}
            }
        }
        Ok(())
    }

    fn return_leases(self: &Arc<Self>, inodes: &[Gfid]) {
        self.with_session(|session| inodes.iter().for_each(|gfid| session.return_lease(*gfid)));
        drop(self.call(&Caller::default(), CompoundPurpose::Renewal, Payload::default()));
    }
}
