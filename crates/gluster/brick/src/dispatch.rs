//! Dispatches each request to its handler and encodes the reply.

use gluster_format::dict::{Dict, Value};
use gluster_format::fop::{
    FGetXattr, INTERRUPT_LOCK, Lk, LockCommand, LockRange, ReadReply, Request, Values,
};
use gluster_format::xdr::Xdr;
use gluster_format::{Gfid, write_delegation};
use rustix::io::Errno;

use crate::admission::error_response;
use crate::locks::{LockRequest, LockResult, Owner};
use crate::outcome::{Outcome, encode_reply};
use crate::{Brick, Call, Payload, PendingReply, Upcall};

/// Everything that the server must send as a result of one request.
#[derive(Debug, Default)]
pub struct Response {
    /// The encoded reply. `None` if the call is blocked on a lock, a lease recall or `quotad`.
    pub reply: Option<Vec<u8>>,
    /// The data that follows the reply to a READ.
    pub payload: Payload,
    /// Replies to earlier blocked calls that this request has unblocked.
    pub unblocked: Vec<PendingReply>,
    /// The upcalls that the request has caused. They may be addressed to any of the brick's clients, not only
    /// to the caller.
    pub upcalls: Vec<Upcall>,
}

impl From<Vec<u8>> for Response {
    fn from(reply: Vec<u8>) -> Self {
        Self { reply: Some(reply), ..Self::default() }
    }
}

/// Encodes the outcome of an operation whose reply has no body.
fn empty_response(outcome: Outcome<()>) -> Response {
    encode_reply(outcome).into()
}

impl Brick {
    /// Executes a request unless the volume options forbid it. Ignores leases. `payload` is the data that
    /// followed the request.
    pub(crate) fn execute(
        &self,
        call: &Call<'_>,
        xid: u32,
        request: &Request<'_>,
        payload: &[u8],
    ) -> Response {
        let policy = self.policy();
        let mut answer = match self.rejection(call, request) {
            Some(errno) => error_response(request, errno),
            None => {
                if let Some(trash) = &policy.trash {
                    self.copy_into_trash(trash, call, request);
                }
                let arbitrated = if policy.is_arbiter { self.serve_as_arbiter(call, request) } else { None };
                let dispatch = || {
                    self.serve_deferred(call, request)
                        .unwrap_or_else(|| self.dispatch(call, xid, request, payload))
                };
                arbitrated.unwrap_or_else(|| self.with_accounting(request, dispatch))
            }
        };
        if policy.invalidation_timeout.is_some() {
            answer.upcalls.append(&mut self.upcall_registry.take_upcalls());
        }
        answer
    }

    fn dispatch(&self, call: &Call<'_>, xid: u32, request: &Request<'_>, payload: &[u8]) -> Response {
        match request {
            Request::Lookup(r) => {
                let outcome = self.lookup(call, r);
                let gfid = outcome.as_ref().map_or(r.gfid, |done| done.body.pre.gfid);
                self.record_access(call.client.id, gfid);
                let outcome = call.client.root.present_as_root(outcome, |body| &mut body.pre);
                encode_reply(self.with_lock_counts(outcome, &r.xdata, &gfid, Some((&r.parent, &r.name))))
                    .into()
            }
            Request::Stat(r) => {
                let outcome = call.client.root.present_as_root(self.stat(r), |body| &mut body.attributes);
                encode_reply(self.with_lock_counts(outcome, &r.xdata, &r.gfid, None)).into()
            }
            Request::FStat(r) => {
                let outcome =
                    call.client.root.present_as_root(self.fstat(call, r), |body| &mut body.attributes);
                encode_reply(self.with_lock_counts(outcome, &r.xdata, &r.gfid, None)).into()
            }
            Request::Access(r) => empty_response(self.access(call, r)),
            Request::ReadLink(r) => encode_reply(self.read_link(call, r)).into(),
            Request::Create(r) => encode_reply(self.create(call, r)).into(),
            Request::MkNod(r) => encode_reply(self.mknod(call, r)).into(),
            Request::MkDir(r) => encode_reply(self.mkdir(call, r)).into(),
            Request::SymLink(r) => encode_reply(self.symlink(call, r)).into(),
            Request::Link(r) => encode_reply(self.link(call, r)).into(),
            Request::Unlink(r) => encode_reply(self.unlink(call, r)).into(),
            Request::RmDir(r) => encode_reply(self.rmdir(call, r)).into(),
            Request::Rename(r) => encode_reply(self.rename(call, r)).into(),
            Request::Open(r) => encode_reply(self.open_file(call, r)).into(),
            Request::OpenDir(r) => encode_reply(self.open_directory(call, r)).into(),
            Request::Release(r) | Request::ReleaseDir(r) => {
                match call.client.fd_table.remove(r.fd, &self.open_inodes) {
                    Ok(file) => {
                        if let Some(retention) = &self.policy().retention {
                            self.close_for_retention(retention, &file);
                        }
                        let unblocked = self.locks.release(&file.gfid, call.client.id, r.fd);
                        Response { unblocked, ..empty_response(Ok(().into())) }
                    }
                    Err(errno) => empty_response(Err(errno.into())),
                }
            }
            Request::Read(r) => read_response(self.read(call, r)),
            Request::Write(r) => {
                let size = r.size as usize;
                let outcome = payload.get(..size).ok_or(Errno::INVAL.into());
                let outcome =
                    self.with_write_delegation(outcome.and_then(|bytes| self.write(call, r, bytes)), call, r);
                encode_reply(self.with_lock_counts(outcome, &r.xdata, &r.gfid, None)).into()
            }
            Request::Truncate(r) => encode_reply(self.truncate(call, r)).into(),
            Request::FTruncate(r) => encode_reply(self.ftruncate(call, r)).into(),
            Request::Fsync(r) | Request::FsyncDir(r) => {
                encode_reply(self.with_lock_counts(self.fsync(call, r), &r.xdata, &r.gfid, None)).into()
            }
            Request::Fallocate(r) => encode_reply(self.fallocate(call, r)).into(),
            Request::Discard(r) => encode_reply(self.discard(call, r)).into(),
            Request::ZeroFill(r) => encode_reply(self.zero_fill(call, r)).into(),
            Request::Seek(r) => encode_reply(self.seek(call, r)).into(),
            Request::StatFs(r) => encode_reply(self.statfs(r)).into(),
            Request::RChecksum(r) => encode_reply(self.rchecksum(call, r)).into(),
            Request::SetAttr(r) => encode_reply(self.setattr(call, r)).into(),
            Request::FSetAttr(r) => encode_reply(self.fsetattr(call, r)).into(),
            Request::SetXattr(r) => empty_response(self.setxattr(call, r)),
            Request::FSetXattr(r) => empty_response(self.fsetxattr(call, r)),
            Request::RemoveXattr(r) => empty_response(self.removexattr(call, r)),
            Request::FRemoveXattr(r) => empty_response(self.fremovexattr(call, r)),
            Request::FGetXattr(r) if r.name.starts_with(INTERRUPT_LOCK.as_bytes()) => self.interrupt(call, r),
            Request::GetXattr(r) => encode_reply(self.getxattr(call, r)).into(),
            Request::FGetXattr(r) => encode_reply(self.fgetxattr(call, r)).into(),
            Request::XattrOp(r) => {
                encode_reply(self.with_lock_counts(self.xattrop(call, r), &r.xdata, &r.gfid, None)).into()
            }
            Request::FXattrOp(r) => {
                encode_reply(self.with_lock_counts(self.fxattrop(call, r), &r.xdata, &r.gfid, None)).into()
            }
            Request::ReadDir(r) => encode_reply(self.read_dir(call, r)).into(),
            Request::ReadDirP(r) => encode_reply(self.read_dir_plus(call, r)).into(),
            Request::Flush(r) => {
                let owner = owner(call);
                let known = self.inode_of_fd(call, r.fd, &r.gfid).map(|_| ().into()).map_err(Into::into);
                Response { unblocked: self.locks.flush(&r.gfid, &owner), ..empty_response(known) }
            }
            Request::InodeLk(r) => {
                let lock_request = self.lock_request(call, xid, r.gfid, &r.domain);
                lock_response(self.locks.inodelk(lock_request, &r.range, r.command))
            }
            Request::FInodeLk(r) => {
                let lock_request = self.lock_request(call, xid, r.gfid, &r.domain);
                lock_response(self.locks.inodelk(lock_request, &r.range, r.command))
            }
            Request::EntryLk(r) => {
                let lock_request = self.lock_request(call, xid, r.gfid, &r.domain);
                lock_response(self.locks.entrylk(lock_request, &r.name, r.command))
            }
            Request::FEntryLk(r) => {
                let lock_request = self.lock_request(call, xid, r.gfid, &r.domain);
                lock_response(self.locks.entrylk(lock_request, &r.name, r.command))
            }
            Request::Lk(r) => self.posix_lock(call, xid, r),
            Request::CopyFileRange(r) => encode_reply(self.copy_file_range(call, r)).into(),
            Request::Lease(r) if r.xdata.contains(write_delegation::KEY) => {
                encode_reply(self.delegate(call, r.gfid)).into()
            }
            // Clients send these only with translators that this brick does not implement.
            Request::Ipc(_)
            | Request::Lease(_)
            | Request::GetActiveLk(_)
            | Request::SetActiveLk(_)
            | Request::ICreate(_)
            | Request::NameLink(_)
            | Request::Put(_) => error_response(request, Errno::OPNOTSUPP),
        }
    }

    fn lock_request<'a>(&self, call: &Call<'_>, xid: u32, gfid: Gfid, domain: &'a [u8]) -> LockRequest<'a> {
        LockRequest {
            gfid,
            domain,
            owner: owner(call),
            pid: call.caller.pid as u32,
            pending_reply: pending_reply(call, xid, encode_reply(Ok(().into()))),
            contention_interval: self.policy().contention_interval,
        }
    }

    fn posix_lock(&self, call: &Call<'_>, xid: u32, request: &Lk<'_>) -> Response {
        let Lk { command, range, .. } = request;
        let granted = encode_reply(Ok(range.clone().into()));
        let pending = pending_reply(call, xid, granted.clone());
        match self.locks.posix_lock(request, owner(call), self.preempts(call, request), pending) {
            Err(errno) => encode_reply::<LockRange<'_>>(Err(errno.into())).into(),
            Ok((LockResult::Blocked(_), _)) => Response::default(),
            Ok((LockResult::Done(unblocked), None)) if *command != LockCommand::Get as u32 => {
                Response { unblocked, ..granted.into() }
            }
            Ok((_, held)) => encode_reply(Ok(getlk_reply(held, range).into())).into(),
        }
    }

    /// Cancels an application's blocked lock request, which then fails with EINTR.
    fn interrupt(&self, call: &Call<'_>, request: &FGetXattr<'_>) -> Response {
        let range = request.name.strip_prefix(INTERRUPT_LOCK.as_bytes()).and_then(parse_interrupted_range);
        let Some(range) = range else { return encode_reply::<Values<'_>>(Err(Errno::INVAL.into())).into() };
        let mut unblocked = self.locks.interrupt(request.gfid, &owner(call), &range);
        for pending in &mut unblocked {
            pending.reply = encode_reply::<LockRange<'_>>(Err(Errno::INTR.into()));
        }
        let message = match unblocked.len() {
            0 => "No locks cleared.".to_owned(),
            count => {
                format!("{}: posix blocked locks={count} granted locks=0", self.config.directory.display())
            }
        };
        let values = Dict::from_iter([(request.name.to_vec(), Value::text(message))]);
        Response { unblocked, ..encode_reply(Ok(Values { values, ..Values::default() }.into())).into() }
    }

    /// Adds the lock counts and the pending-heal flag (`link-count`) that the request's xdata asks for.
    pub(crate) fn with_lock_counts<B>(
        &self,
        mut outcome: Outcome<B>,
        request_xdata: &Dict<'_>,
        gfid: &Gfid,
        name: Option<(&Gfid, &[u8])>,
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
                b"glusterfs.parent-entrylk" => match name {
                    Some((parent, name)) if !name.is_empty() => {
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

fn owner(call: &Call<'_>) -> Owner {
    Owner { client: call.client.id, name: call.caller.lock_owner.to_vec() }
}

fn parse_interrupted_range(text: &[u8]) -> Option<LockRange<'static>> {
    let (whence, range) = std::str::from_utf8(text).ok()?.split_once(',')?;
    let (start, length) = range.split_once('-')?;
    let (whence, start, length) = (whence.parse().ok()?, start.parse().ok()?, length.parse().ok()?);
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
fn getlk_reply<'a>(held: Option<crate::locks::PosixLock>, requested: &LockRange<'a>) -> LockRange<'a> {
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

/// Encodes a READ reply, whose layout differs from that of all other replies.
pub fn read_response(outcome: rustix::io::Result<(ReadReply<'static>, Payload)>) -> Response {
    let (reply, payload) = outcome.unwrap_or_else(|errno| {
        let failed = ReadReply {
            result: -1,
            errno: errno.raw_os_error(),
            xdata: Dict::ABSENT,
            ..ReadReply::default()
        };
        (failed, Payload::default())
    });
    let mut bytes = Vec::with_capacity(256);
    reply.write(&mut bytes);
    Response { reply: Some(bytes), payload, ..Response::default() }
}
