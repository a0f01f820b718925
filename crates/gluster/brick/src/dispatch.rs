//! Dispatches each request to its handler and encodes the reply.

use std::sync::Arc;

use gluster_format::fop::{INTERRUPT_LOCK, Request};
use gluster_format::write_delegation;
use rustix::io::Errno;

use crate::bitrot::DamageGuard;
use crate::client::Call;
use crate::foreign_writes::ForeignWrites;
use crate::journal::Journal;
use crate::leases::Leases;
use crate::ops::{
    CloseOps, CounterOps, CreateOps, DataOps, DirectoryOps, EntryOps, LockOps, LookupOps, SetAttrOps,
    XattrOps,
};
use crate::outcome::encode_reply;
use crate::quota::Limits;
use crate::response::{Response, empty_response, error_response, read_response};
use crate::snapshot::Captures;
use crate::space::Space;
use crate::upcall::ClientCaches;

#[derive(Debug)]
pub struct Handlers {
    pub lookups: LookupOps,
    pub create: Arc<CreateOps>,
    pub entries: EntryOps,
    pub directories: Arc<DirectoryOps>,
    pub data: DataOps,
    pub setattr: SetAttrOps,
    pub xattrs: XattrOps,
    pub counters: CounterOps,
    pub locking: Arc<LockOps>,
    pub close: Arc<CloseOps>,
    pub caches: Arc<ClientCaches>,
    pub space: Arc<Space>,
    pub limits: Arc<Limits>,
    pub leases: Arc<Leases>,
    pub guard: Arc<DamageGuard>,
    pub captures: Arc<Captures>,
    pub journal: Arc<Journal>,
    pub foreign_writes: Arc<ForeignWrites>,
}

impl Handlers {
    pub fn dispatch(&self, call: &Call<'_>, xid: u32, request: &Request<'_>, payload: &[u8]) -> Response {
        self.guard.execute(call, request, || self.handle(call, xid, request, payload))
    }

    fn handle(&self, call: &Call<'_>, xid: u32, request: &Request<'_>, payload: &[u8]) -> Response {
        if is_deferred_entry(request) {
            return error_response(request, Errno::NOTCONN);
        }
        match request {
            Request::Lookup(r) => {
                let outcome = self.lookups.lookup(call, r);
                let gfid = outcome.as_ref().map_or(r.gfid, |done| done.body.pre.gfid);
                self.caches.record_access(call.client.id, gfid);
                let outcome = call.client.root.present_as_root(outcome, |body| &mut body.pre);
                encode_reply(self.locking.with_lock_counts(outcome, &r.xdata, &gfid, Some(r))).into()
            }
            Request::Stat(r) => {
                let outcome =
                    call.client.root.present_as_root(self.lookups.stat(call, r), |body| &mut body.attributes);
                encode_reply(self.locking.with_lock_counts(outcome, &r.xdata, &r.gfid, None)).into()
            }
            Request::FStat(r) => {
                let outcome = call
                    .client
                    .root
                    .present_as_root(self.lookups.fstat(call, r), |body| &mut body.attributes);
                encode_reply(self.locking.with_lock_counts(outcome, &r.xdata, &r.gfid, None)).into()
            }
            Request::Access(r) => empty_response(self.data.access(call, r)),
            Request::ReadLink(r) => encode_reply(self.data.read_link(call, r)).into(),
            Request::Create(r) => encode_reply(self.create.create(call, r)).into(),
            Request::MkNod(r) => encode_reply(self.create.mknod(call, r)).into(),
            Request::MkDir(r) => encode_reply(self.create.mkdir(call, r)).into(),
            Request::SymLink(r) => encode_reply(self.create.symlink(call, r)).into(),
            Request::Link(r) => encode_reply(self.entries.link(call, r)).into(),
            Request::Unlink(r) => encode_reply(self.entries.unlink(call, r)).into(),
            Request::RmDir(r) => encode_reply(self.entries.rmdir(call, r)).into(),
            Request::Rename(r) => encode_reply(self.entries.rename(call, r)).into(),
            Request::Open(r) => encode_reply(self.data.open_file(call, r)).into(),
            Request::OpenDir(r) => encode_reply(self.directories.open_directory(call, r)).into(),
            Request::Release(r) | Request::ReleaseDir(r) => self.close.release(call.client, r.fd),
            Request::Read(r) => read_response(self.data.read(call, r)),
            Request::Write(r) => {
                let size = r.size as usize;
                let outcome = payload.get(..size).ok_or(Errno::INVAL.into());
                let outcome = self.leases.with_write_delegation(
                    outcome.and_then(|bytes| self.data.write(call, r, bytes)),
                    call,
                    r,
                );
                encode_reply(self.locking.with_lock_counts(outcome, &r.xdata, &r.gfid, None)).into()
            }
            Request::Truncate(r) => encode_reply(self.data.truncate(call, r)).into(),
            Request::FTruncate(r) => encode_reply(self.data.ftruncate(call, r)).into(),
            Request::Fsync(r) | Request::FsyncDir(r) => {
                encode_reply(self.locking.with_lock_counts(self.data.fsync(call, r), &r.xdata, &r.gfid, None))
                    .into()
            }
            Request::Fallocate(r) => encode_reply(self.data.fallocate(call, r)).into(),
            Request::Discard(r) => encode_reply(self.data.discard(call, r)).into(),
            Request::ZeroFill(r) => encode_reply(self.data.zero_fill(call, r)).into(),
            Request::Seek(r) => encode_reply(self.data.seek(call, r)).into(),
            Request::StatFs(r) => {
                let disk = self.space.statfs().map_err(Into::into);
                encode_reply(disk.map(|disk| self.limits.deem_statfs(r, disk))).into()
            }
            Request::RChecksum(r) => encode_reply(self.data.rchecksum(call, r)).into(),
            Request::SetAttr(r) => encode_reply(self.setattr.setattr(call, r)).into(),
            Request::FSetAttr(r) => encode_reply(self.setattr.fsetattr(call, r)).into(),
            Request::SetXattr(r) => empty_response(self.xattrs.setxattr(call, r)),
            Request::FSetXattr(r) => empty_response(self.xattrs.fsetxattr(call, r)),
            Request::RemoveXattr(r) => empty_response(self.xattrs.removexattr(call, r)),
            Request::FRemoveXattr(r) => empty_response(self.xattrs.fremovexattr(call, r)),
            Request::FGetXattr(r) if r.name.starts_with(INTERRUPT_LOCK.as_bytes()) => {
                self.locking.interrupt(call, r)
            }
            Request::GetXattr(r) => encode_reply(self.xattrs.getxattr(call, r)).into(),
            Request::FGetXattr(r) => encode_reply(self.xattrs.fgetxattr(call, r)).into(),
            Request::XattrOp(r) => encode_reply(self.locking.with_lock_counts(
                self.counters.xattrop(call, r),
                &r.xdata,
                &r.gfid,
                None,
            ))
            .into(),
            Request::FXattrOp(r) => encode_reply(self.locking.with_lock_counts(
                self.counters.fxattrop(call, r),
                &r.xdata,
                &r.gfid,
                None,
            ))
            .into(),
            Request::ReadDir(r) => encode_reply(self.directories.read_dir(call, r)).into(),
            Request::ReadDirP(r) => encode_reply(self.directories.read_dir_plus(call, r)).into(),
            Request::Flush(r) => self.close.flush(call, r),
            Request::InodeLk(r) => self.locking.inodelk(call, xid, r.gfid, &r.domain, &r.range, r.command),
            Request::FInodeLk(r) => self.locking.inodelk(call, xid, r.gfid, &r.domain, &r.range, r.command),
            Request::EntryLk(r) => self.locking.entrylk(call, xid, r.gfid, &r.domain, &r.name, r.command),
            Request::FEntryLk(r) => self.locking.entrylk(call, xid, r.gfid, &r.domain, &r.name, r.command),
            Request::Lk(r) => self.locking.posix_lock(call, xid, r),
            Request::CopyFileRange(r) => encode_reply(self.data.copy_file_range(call, r)).into(),
            Request::Lease(r) if r.xdata.contains(write_delegation::KEY) => {
                encode_reply(self.leases.delegate(call, r.gfid)).into()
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
}

/// A deferred CREATE carries its file's contents, which an ordinary one would drop. The mount takes the refusal for a lost
/// delegation, and blames this brick.
fn is_deferred_entry(request: &Request<'_>) -> bool {
    let xdata = match request {
        Request::Create(it) => &it.xdata,
        Request::MkDir(it) => &it.xdata,
        Request::Unlink(it) => &it.xdata,
        Request::RmDir(it) => &it.xdata,
        _ => return false,
    };
    xdata.contains(write_delegation::DEFERRED_ENTRY_KEY)
}
