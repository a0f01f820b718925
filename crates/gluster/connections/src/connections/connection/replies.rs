//! Gives a brick's replies to their callers, and acts on its upcalls.

use std::io;
use std::sync::Arc;

use gluster_client::{CompoundPurpose, Payload, RawReply};
use gluster_format::Gfid;
use gluster_format::handshake::{CacheInvalidation, RangeContention};
use gluster_format::lease::Recall;
use gluster_format::program::{CALLBACK, Callback};
use gluster_format::rpc::{Caller, Message};
use gluster_format::xdr::{Reader, Xdr};
use gluster_rpc::client::protocol_error;

use super::{Connection, State, uptime};

/// The upcalls of one read, which are acted on after the connection's lock is released.
#[derive(Default)]
pub(super) struct Upcalls {
    /// The inodes whose leases are recalled.
    recalled: Vec<Gfid>,
    /// The inodes and domains of the locks that another client waits for.
    contended: Vec<(Gfid, Vec<u8>)>,
    /// The open files that have migrated away from the brick.
    migrated: Vec<Gfid>,
}

impl Connection {
    /// Delivers the received replies to their callers, and collects the upcalls.
    pub(super) fn deliver(&self, state: &mut State, upcalls: &mut Upcalls) -> io::Result<()> {
        state.has_received = true;
        let records = self.reception.take();
        if state.is_broken {
            return Ok(());
        }
        for record in records {
            let record = record?;
            let mut reader = Reader::new(&record);
            match (Message::read(&mut reader).map_err(protocol_error)?, &mut state.session) {
                (Message::Reply(reply), session) => {
                    let Some((waiter, sent)) = state.waiting.remove(&reply.xid) else { continue };
                    let mut answer = RawReply { results: record.len() - reader.rest().len(), record };
                    if let Some((session, sent)) = session.as_mut().zip(sent) {
                        answer = session.receive(uptime(), sent, answer).map_err(protocol_error)?;
                    }
                    // An RPC-level rejection cancels the call, like a lost reply.
                    if reply.outcome.is_ok() {
                        let _ = waiter.send(answer);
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

    pub(super) fn act_on(self: &Arc<Self>, upcalls: Upcalls) {
        for (gfid, domain) in upcalls.contended {
            let Some(volume) = self.volume.lock().upgrade() else { break };
            volume.yield_lock(&gfid, &domain);
        }
        for gfid in upcalls.migrated {
            let Some(volume) = self.volume.lock().upgrade() else { break };
            self.reactor.spawn_local(move || async move { volume.follow_migration(gfid).await });
        }
        if let Some(leasing) = &self.leasing
            && !upcalls.recalled.is_empty()
        {
            let this = Arc::clone(self);
            leasing.invalidate(upcalls.recalled, Arc::new(move |inodes| this.return_leases(inodes)));
        }
    }

    fn return_leases(self: &Arc<Self>, inodes: &[Gfid]) {
        self.with_session(|session| inodes.iter().for_each(|gfid| session.return_lease(*gfid)));
        drop(self.call(&Caller::default(), CompoundPurpose::Renewal, Payload::default()));
    }
}
