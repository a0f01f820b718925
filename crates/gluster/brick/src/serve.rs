//! Dispatches each request to its handler and encodes the reply.

use gluster_format::Gfid;
use gluster_format::dict::{Dict, Value};
use gluster_format::fop::{
    FGetXattr, INTERRUPT_LOCK, Lk, LockCommand, LockRange, ReadReply, Request, Values,
};
use gluster_format::xdr::Xdr;
use rustix::io::Errno;

use crate::answer::{Outcome, encode};
use crate::gate::refused;
use crate::locks::{Claim, Owner, Verdict};
use crate::{Brick, Call, Notice, Ticket};

/// Everything that the server must send as a result of one request.
#[derive(Debug, Default)]
pub struct Answer {
    /// The encoded reply. `None` if the call is blocked on a lock or a lease recall.
    pub reply: Option<Vec<u8>>,
    /// The data that follows the reply to a READ.
    pub payload: Vec<u8>,
    /// Replies to earlier blocked calls that this request has unblocked.
    pub turns: Vec<Ticket>,
    /// Upcalls for any of the brick's clients.
    pub notices: Vec<Notice>,
}

impl From<Vec<u8>> for Answer {
    fn from(reply: Vec<u8>) -> Self {
        Self { reply: Some(reply), ..Self::default() }
    }
}

/// Encodes the outcome of an operation whose reply has no body.
fn plain(outcome: Outcome<()>) -> Answer {
    encode(outcome).into()
}

impl Brick {
    /// Executes a request unless the volume options forbid it. Ignores leases. `payload` is the data that
    /// followed the request.
    pub(crate) fn execute(&self, call: &Call<'_>, xid: u32, request: &Request<'_>, payload: &[u8]) -> Answer {
        let arbitrates = self.policy().is_arbiter;
        let mut answer = match self.forbids(call, request) {
            Some(errno) => refused(request, errno),
            None => {
                let arbitrated = if arbitrates { self.arbitrate(call, request) } else { None };
                arbitrated.unwrap_or_else(|| self.carry_out(call, xid, request, payload))
            }
        };
        if self.policy().cached_for.is_some() {
            answer.notices.append(&mut self.interests.take());
        }
        answer
    }

    fn carry_out(&self, call: &Call<'_>, xid: u32, request: &Request<'_>, payload: &[u8]) -> Answer {
        match request {
            Request::Lookup(r) => {
                let outcome = self.lookup(call, r);
                let gfid = outcome.as_ref().map_or(r.gfid, |done| done.body.pre.gfid);
                self.seen(call.client.id, gfid);
                let outcome = call.client.show(outcome, |body| &mut body.pre);
                encode(self.counted(outcome, &r.xdata, &gfid, Some((&r.parent, &r.name)))).into()
            }
            Request::Stat(r) => {
                let outcome = call.client.show(self.stat(r), |body| &mut body.attributes);
                encode(self.counted(outcome, &r.xdata, &r.gfid, None)).into()
            }
            Request::FStat(r) => {
                let outcome = call.client.show(self.fstat(call, r), |body| &mut body.attributes);
                encode(self.counted(outcome, &r.xdata, &r.gfid, None)).into()
            }
            Request::Access(r) => plain(self.access(call, r)),
            Request::ReadLink(r) => encode(self.read_link(call, r)).into(),
            Request::Create(r) => encode(self.create(call, r)).into(),
            Request::MkNod(r) => encode(self.mknod(call, r)).into(),
            Request::MkDir(r) => encode(self.mkdir(call, r)).into(),
            Request::SymLink(r) => encode(self.symlink(call, r)).into(),
            Request::Link(r) => encode(self.link(call, r)).into(),
            Request::Unlink(r) => encode(self.unlink(call, r)).into(),
            Request::RmDir(r) => encode(self.rmdir(call, r)).into(),
            Request::Rename(r) => encode(self.rename(call, r)).into(),
            Request::Open(r) => encode(self.open_file(call, r)).into(),
            Request::OpenDir(r) => encode(self.open_directory(call, r)).into(),
            Request::Release(r) | Request::ReleaseDir(r) => {
                match call.client.files.remove(r.fd, &self.opened) {
                    Ok(file) => {
                        let turns = self.locks.release(&file.gfid, call.client.id, r.fd);
                        Answer { turns, ..plain(Ok(().into())) }
                    }
                    Err(errno) => plain(Err(errno.into())),
                }
            }
            Request::Read(r) => read_answer(self.read(call, r)),
            Request::Write(r) => {
                let size = r.size as usize;
                let outcome = payload.get(..size).ok_or(Errno::INVAL.into());
                let outcome = outcome.and_then(|bytes| self.write(call, r, bytes));
                encode(self.counted(outcome, &r.xdata, &r.gfid, None)).into()
            }
            Request::Truncate(r) => encode(self.truncate(call, r)).into(),
            Request::FTruncate(r) => encode(self.ftruncate(call, r)).into(),
            Request::Fsync(r) | Request::FsyncDir(r) => {
                encode(self.counted(self.fsync(call, r), &r.xdata, &r.gfid, None)).into()
            }
            Request::Fallocate(r) => encode(self.fallocate(call, r)).into(),
            Request::Discard(r) => encode(self.discard(call, r)).into(),
            Request::ZeroFill(r) => encode(self.zero_fill(call, r)).into(),
            Request::Seek(r) => encode(self.seek(call, r)).into(),
            Request::StatFs(_) => encode(self.statfs()).into(),
            Request::RChecksum(r) => encode(self.checksum(call, r)).into(),
            Request::SetAttr(r) => encode(self.set_attributes(call, r)).into(),
            Request::FSetAttr(r) => encode(self.set_attributes_of_fd(call, r)).into(),
            Request::SetXattr(r) => plain(self.set_xattrs(call, r)),
            Request::FSetXattr(r) => plain(self.set_xattrs_of_fd(call, r)),
            Request::RemoveXattr(r) => plain(self.remove_xattr(call, r)),
            Request::FRemoveXattr(r) => plain(self.remove_xattr_of_fd(call, r)),
            Request::FGetXattr(r) if r.name.starts_with(INTERRUPT_LOCK.as_bytes()) => self.interrupt(call, r),
            Request::GetXattr(r) => encode(self.get_xattr(call, r)).into(),
            Request::FGetXattr(r) => encode(self.get_xattr_of_fd(call, r)).into(),
            Request::XattrOp(r) => encode(self.counted(self.add_up(call, r), &r.xdata, &r.gfid, None)).into(),
            Request::FXattrOp(r) => {
                encode(self.counted(self.add_up_of_fd(call, r), &r.xdata, &r.gfid, None)).into()
            }
            Request::ReadDir(r) => encode(self.read_dir(call, r)).into(),
            Request::ReadDirP(r) => encode(self.read_dir_plus(call, r)).into(),
            Request::Flush(r) => {
                let owner = owner(call);
                let known = self.inode_of(call, r.fd, &r.gfid).map(|_| ().into()).map_err(Into::into);
                Answer { turns: self.locks.flush(&r.gfid, &owner), ..plain(known) }
            }
            Request::InodeLk(r) => {
                let claim = self.claim(call, xid, r.gfid, &r.domain);
                answered(self.locks.range(claim, &r.range, r.command))
            }
            Request::FInodeLk(r) => {
                let claim = self.claim(call, xid, r.gfid, &r.domain);
                answered(self.locks.range(claim, &r.range, r.command))
            }
            Request::EntryLk(r) => {
                let claim = self.claim(call, xid, r.gfid, &r.domain);
                answered(self.locks.entry(claim, &r.name, r.command))
            }
            Request::FEntryLk(r) => {
                let claim = self.claim(call, xid, r.gfid, &r.domain);
                answered(self.locks.entry(claim, &r.name, r.command))
            }
            Request::Lk(r) => self.lock_for_program(call, xid, r),
            Request::CopyFileRange(r) => encode(self.copy_range(call, r)).into(),
            // Clients send these only with translators that this brick does not implement.
            Request::Ipc(_)
            | Request::Lease(_)
            | Request::GetActiveLk(_)
            | Request::SetActiveLk(_)
            | Request::ICreate(_)
            | Request::NameLink(_)
            | Request::Put(_) => refused(request, Errno::OPNOTSUPP),
        }
    }

    fn claim<'a>(&self, call: &Call<'_>, xid: u32, gfid: Gfid, domain: &'a [u8]) -> Claim<'a> {
        Claim {
            gfid,
            domain,
            owner: owner(call),
            pid: call.caller.pid as u32,
            ticket: ticket(call, xid, encode(Ok(().into()))),
            pause: self.policy().contention_pause,
        }
    }

    fn lock_for_program(&self, call: &Call<'_>, xid: u32, request: &Lk<'_>) -> Answer {
        let Lk { gfid, fd, command, range, .. } = request;
        let granted = encode(Ok(range.clone().into()));
        let ticket = ticket(call, xid, granted.clone());
        let outcome = LockCommand::of(*command)
            .ok_or(Errno::INVAL)
            .and_then(|command| self.locks.program(*gfid, owner(call), *fd, range, command, ticket));
        match outcome {
            Err(errno) => encode::<LockRange<'_>>(Err(errno.into())).into(),
            Ok((Verdict::Waits(_), _)) => Answer::default(),
            Ok((Verdict::Done(turns), None)) if *command != LockCommand::Get as u32 => {
                Answer { turns, ..granted.into() }
            }
            Ok((_, held)) => encode(Ok(held_range(held, range).into())).into(),
        }
    }

    /// Cancels an application's blocked lock request, which then fails with EINTR.
    fn interrupt(&self, call: &Call<'_>, request: &FGetXattr<'_>) -> Answer {
        let range = request.name.strip_prefix(INTERRUPT_LOCK.as_bytes()).and_then(interrupted);
        let Some(range) = range else { return encode::<Values<'_>>(Err(Errno::INVAL.into())).into() };
        let mut turns = self.locks.interrupt(request.gfid, &owner(call), &range);
        for ticket in &mut turns {
            ticket.answer = encode::<LockRange<'_>>(Err(Errno::INTR.into()));
        }
        let told = match turns.len() {
            0 => "No locks cleared.".to_owned(),
            count => {
                format!("{}: posix blocked locks={count} granted locks=0", self.options.directory.display())
            }
        };
        let values = Dict::from_iter([(request.name.to_vec(), Value::text(told))]);
        Answer { turns, ..encode(Ok(Values { values, ..Values::default() }.into())).into() }
    }

    /// Adds the lock counts and the pending-heal flag (`link-count`) that the request's xdata asks for.
    pub(crate) fn counted<B>(
        &self,
        mut outcome: Outcome<B>,
        wishes: &Dict<'_>,
        gfid: &Gfid,
        name: Option<(&Gfid, &[u8])>,
    ) -> Outcome<B> {
        let xdata = match &mut outcome {
            Ok(done) => &mut done.xdata,
            Err(failed) => &mut failed.xdata,
        };
        for (key, wish) in &wishes.pairs {
            let (key, count) = match &**key {
                b"glusterfs.inodelk-count" => (&**key, self.locks.ranges_count(gfid, None)),
                b"glusterfs.entrylk-count" => (&**key, self.locks.entries_count(gfid, None)),
                b"glusterfs.inodelk-dom-count" => {
                    (&b"glusterfs.inodelk-count"[..], self.locks.ranges_count(gfid, wish.as_text()))
                }
                b"glusterfs.parent-entrylk" => match name {
                    Some((parent, name)) if !name.is_empty() => {
                        (&**key, self.locks.entries_count(parent, Some(name)))
                    }
                    _ => continue,
                },
                b"link-count" => (&**key, usize::from(self.index.has_pending())),
                key => match key.strip_prefix(b"glusterfs.inodelk-dom-prefix:") {
                    Some(domain) => (key, self.locks.ranges_count(gfid, Some(domain))),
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

fn interrupted(place: &[u8]) -> Option<LockRange<'static>> {
    let (whence, range) = std::str::from_utf8(place).ok()?.split_once(',')?;
    let (start, length) = range.split_once('-')?;
    let (whence, start, length) = (whence.parse().ok()?, start.parse().ok()?, length.parse().ok()?);
    Some(LockRange { whence, start, length, ..LockRange::default() })
}

fn ticket(call: &Call<'_>, xid: u32, answer: Vec<u8>) -> Ticket {
    Ticket { client: call.client.id, xid, answer }
}

fn answered(verdict: Result<Verdict, Errno>) -> Answer {
    match verdict {
        Ok(Verdict::Done(turns)) => Answer { turns, ..plain(Ok(().into())) },
        Ok(Verdict::Waits(notices)) => Answer { notices, ..Answer::default() },
        Ok(Verdict::Taken(notices)) => Answer { notices, ..plain(Err(Errno::AGAIN.into())) },
        Err(errno) => plain(Err(errno.into())),
    }
}

/// Builds the reply to F_GETLK: the conflicting lock, or the requested range with `F_UNLCK`.
fn held_range<'a>(held: Option<crate::locks::Held>, asked: &LockRange<'a>) -> LockRange<'a> {
    match held {
        None => LockRange { kind: gluster_format::fop::LockKind::Unlock as u32, ..asked.clone() },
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
pub fn read_answer(outcome: rustix::io::Result<(ReadReply<'static>, Vec<u8>)>) -> Answer {
    let (reply, payload) = outcome.unwrap_or_else(|errno| {
        let failed = ReadReply {
            result: -1,
            errno: errno.raw_os_error(),
            xdata: Dict::ABSENT,
            ..ReadReply::default()
        };
        (failed, Vec::new())
    });
    let mut bytes = Vec::with_capacity(256);
    reply.write(&mut bytes);
    Answer { reply: Some(bytes), payload, ..Answer::default() }
}
