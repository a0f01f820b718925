//! INODELK, ENTRYLK and LK, and the lock counts that other requests ask for.

use std::sync::Arc;

use gluster_format::Gfid;
use gluster_format::dict::{Dict, Value};
use gluster_format::fop::{FGetXattr, INTERRUPT_LOCK, Lk, LockCommand, LockRange, Lookup, Values};
use rustix::io::Errno;

use crate::client::Call;
use crate::index::Index;
use crate::locks::{LockRequest, LockResult, Locks, Owner, PosixLock};
use crate::mandatory::MandatoryLocking;
use crate::outcome::{Outcome, encode_reply};
use crate::policy::CurrentPolicy;
use crate::response::{PendingReply, Response, empty_response};
use crate::store::Store;

#[derive(Debug)]
pub struct LockOps {
    store: Arc<Store>,
    policy: Arc<CurrentPolicy>,
    index: Arc<Index>,
    locks: Arc<Locks>,
    mandatory: Arc<MandatoryLocking>,
}

impl LockOps {
    pub fn new(
        store: &Arc<Store>,
        policy: &Arc<CurrentPolicy>,
        index: &Arc<Index>,
        locks: &Arc<Locks>,
        mandatory: &Arc<MandatoryLocking>,
    ) -> Self {
        Self {
            store: Arc::clone(store),
            policy: Arc::clone(policy),
            index: Arc::clone(index),
            locks: Arc::clone(locks),
            mandatory: Arc::clone(mandatory),
        }
    }

    pub fn inodelk(
        &self,
        call: &Call<'_>,
        xid: u32,
        gfid: Gfid,
        domain: &[u8],
        range: &LockRange<'_>,
        command: u32,
    ) -> Response {
        lock_response(self.locks.inodelk(self.lock_request(call, xid, gfid, domain), range, command))
    }

    pub fn entrylk(
        &self,
        call: &Call<'_>,
        xid: u32,
        gfid: Gfid,
        domain: &[u8],
        name: &[u8],
        command: u32,
    ) -> Response {
        lock_response(self.locks.entrylk(self.lock_request(call, xid, gfid, domain), name, command))
    }

    fn lock_request<'a>(&self, call: &Call<'_>, xid: u32, gfid: Gfid, domain: &'a [u8]) -> LockRequest<'a> {
        LockRequest {
            gfid,
            domain,
            owner: Owner::of(call),
            pid: call.caller.pid as u32,
            pending_reply: pending_reply(call, xid, encode_reply(Ok(().into()))),
            contention_interval: self.policy.get().contention_interval,
        }
    }

    pub fn posix_lock(&self, call: &Call<'_>, xid: u32, request: &Lk<'_>) -> Response {
        let Lk { command, range, .. } = request;
        let granted = encode_reply(Ok(range.clone().into()));
        let pending = pending_reply(call, xid, granted.clone());
        match self.locks.posix_lock(request, Owner::of(call), self.mandatory.preempts(call, request), pending)
        {
            Err(errno) => encode_reply::<LockRange<'_>>(Err(errno.into())).into(),
            Ok((LockResult::Blocked(_), _)) => Response::default(),
            Ok((LockResult::Done(unblocked), None)) if *command != LockCommand::Get as u32 => {
                Response { unblocked, ..granted.into() }
            }
            Ok((_, held)) => encode_reply(Ok(getlk_reply(held, range).into())).into(),
        }
    }

    /// Cancels an application's blocked lock request, which then fails with EINTR.
    pub fn interrupt(&self, call: &Call<'_>, request: &FGetXattr<'_>) -> Response {
        let range = request.name.strip_prefix(INTERRUPT_LOCK.as_bytes()).and_then(parse_interrupted_range);
        let Some(range) = range else { return encode_reply::<Values<'_>>(Err(Errno::INVAL.into())).into() };
        let mut unblocked = self.locks.interrupt(request.gfid, &Owner::of(call), &range);
        for pending in &mut unblocked {
            pending.reply = encode_reply::<LockRange<'_>>(Err(Errno::INTR.into()));
        }
        let message = match unblocked.len() {
            0 => "No locks cleared.".to_owned(),
            count => {
                format!(
                    "{}: posix blocked locks={count} granted locks=0",
                    self.store.config().directory.display()
                )
            }
        };
        let values = Dict::from_iter([(request.name.to_vec(), Value::text(message))]);
        Response { unblocked, ..encode_reply(Ok(Values { values, ..Values::default() }.into())).into() }
    }

    /// Adds the lock counts and the pending-heal flag (`link-count`) that the request's xdata asks for. Only a
    /// `lookup` can ask for the entry locks on its name.
    pub fn with_lock_counts<B>(
        &self,
        mut outcome: Outcome<B>,
        request_xdata: &Dict<'_>,
        gfid: &Gfid,
        lookup: Option<&Lookup<'_>>,
    ) -> Outcome<B> {
        let xdata = match &mut outcome {
            Ok(done) => &mut done.xdata,
            Err(failed) => &mut failed.xdata,
        };
        for (key, argument) in &request_xdata.pairs {
            let (key, count) = match &**key {
                b"glusterfs.inodelk-count" => (&**key, self.locks.inodelk_count(gfid, None)),
                b"glusterfs.entrylk-count" => (&**key, self.locks.entrylk_count(gfid, None)),
                b"glusterfs.posixlk-count" => (&**key, self.locks.posix_count(gfid)),
                b"glusterfs.inodelk-dom-count" => {
                    (&b"glusterfs.inodelk-count"[..], self.locks.inodelk_count(gfid, argument.as_text()))
                }
                b"glusterfs.parent-entrylk" => match lookup {
                    Some(Lookup { parent, name, .. }) if !name.is_empty() => {
                        (&**key, self.locks.entrylk_count(parent, Some(name)))
                    }
                    _ => continue,
                },
                b"link-count" => (&**key, usize::from(self.index.has_pending())),
                key => match key.strip_prefix(b"glusterfs.inodelk-dom-prefix:") {
                    Some(domain) => (key, self.locks.inodelk_count(gfid, Some(domain))),
                    None => continue,
                },
            };
            xdata.set(key.to_vec(), Value::Int(count as i64));
        }
        outcome
    }
}

fn parse_interrupted_range(text: &[u8]) -> Option<LockRange<'static>> {
    let (whence, range) = std::str::from_utf8(text).ok()?.split_once(',')?;
    let (start, length) = range.split_once('-')?;
    let whence = whence.parse().ok()?;
    let start = start.parse().ok()?;
    let length = length.parse().ok()?;
    Some(LockRange { whence, start, length, ..LockRange::default() })
}

fn pending_reply(call: &Call<'_>, xid: u32, reply: Vec<u8>) -> PendingReply {
    PendingReply { client: call.client.id, xid, reply }
}

fn lock_response(lock_result: Result<LockResult, Errno>) -> Response {
    match lock_result {
        Ok(LockResult::Done(unblocked)) => Response { unblocked, ..empty_response(Ok(().into())) },
        Ok(LockResult::Blocked(upcalls)) => Response { upcalls, ..Response::default() },
        Ok(LockResult::Busy(upcalls)) => Response { upcalls, ..empty_response(Err(Errno::AGAIN.into())) },
        Err(errno) => empty_response(Err(errno.into())),
    }
}

/// Builds the reply to F_GETLK: the conflicting lock, or the requested range with `F_UNLCK`.
fn getlk_reply<'a>(held: Option<PosixLock>, requested: &LockRange<'a>) -> LockRange<'a> {
    match held {
        None => LockRange { kind: gluster_format::fop::LockKind::Unlock as u32, ..requested.clone() },
        Some(held) => LockRange {
            kind: held.kind as u32,
            whence: 0,
            start: held.range.first,
            length: held.range.length(),
            pid: held.pid,
            owner: held.owner.name.into(),
        },
    }
}
