//! Operations on file data: open, read, write, truncate, allocate and sync.

use std::sync::Arc;

use gluster_format::dict::{Dict, Value};
use gluster_format::fop::{
    Access, Checksum, CopyFileRange, Discard, FTruncate, Fallocate, Fsync, Linked, Open, OpenedFd, PrePost,
    RChecksum, Read, ReadLink, ReadReply, Seek, SeekOffset, Target, Truncate, Write, ZeroFill,
};
use gluster_format::iatt::Iatt;
use gluster_format::rpc::{ATIME, CTIME, CallTime, MTIME};
use gluster_format::{Gfid, fop};
use rustix::fs::{FallocateFlags, OFlags, SeekFrom};
use rustix::io::Errno;

use super::write_locks::WriteLocks;
use crate::attributes::TimeScope;
use crate::bitrot::CheckedReads;
use crate::client::Call;
use crate::credentials::CredentialsGuard;
use crate::disk::{Fd, SyncScope};
use crate::fd_table::{OpenFile, Opener};
use crate::leases::Leases;
use crate::migration;
use crate::object::Object;
use crate::outcome::{Outcome, Success};
use crate::payload::Payload;
use crate::policy::CurrentPolicy;
use crate::request::host_flags;
use crate::space::Space;
use crate::store::Store;
use crate::upcall::{ClientCaches, UP_WRITE_FLAGS};

/// The largest READ that is served. Upstream's clients ask for 128 KiB by default.
const READ_BYTES_MAX: u32 = 4 << 20;

/// A smaller READ is copied in less time than a pipe takes.
const SPLICED_BYTES_MIN: usize = 128 << 10;

/// The `op_errno` of a successful READ that reached the end of the file.
const EOF_ERRNO: i32 = Errno::NOENT.raw_os_error();

#[derive(Debug)]
pub struct DataOps {
    store: Arc<Store>,
    policy: Arc<CurrentPolicy>,
    caches: Arc<ClientCaches>,
    space: Arc<Space>,
    leases: Arc<Leases>,
    reads: Arc<CheckedReads>,
    write_locks: WriteLocks,
}

impl DataOps {
    pub fn new(
        store: &Arc<Store>,
        policy: &Arc<CurrentPolicy>,
        caches: &Arc<ClientCaches>,
        space: &Arc<Space>,
        leases: &Arc<Leases>,
        reads: &Arc<CheckedReads>,
    ) -> Self {
        Self {
            store: Arc::clone(store),
            policy: Arc::clone(policy),
            caches: Arc::clone(caches),
            space: Arc::clone(space),
            leases: Arc::clone(leases),
            reads: Arc::clone(reads),
            write_locks: WriteLocks::default(),
        }
    }

    pub fn read_link(&self, call: &Call<'_>, request: &ReadLink<'_>) -> Outcome<Target<'static>> {
        let object = self.store.inode(&request.gfid)?;
        let Object::At(directory, path) = &object else { return Err(Errno::INVAL.into()) };
        let mut target = directory.read_link(path)?;
        target.truncate(request.size as usize);
        let attributes = self.caches.touch(call, &object, request.gfid, TimeScope::Inode)?;
        let length = target.len();
        Ok(Success::from(Target { attributes, path: target.into() }).with_op_ret(length))
    }

    /// Handles ACCESS by running access(2) with the caller's credentials.
    pub fn access(&self, call: &Call<'_>, request: &Access<'_>) -> Outcome<()> {
        let inode = self.store.inode(&request.gfid)?.pin()?;
        let access = rustix::fs::Access::from_bits_truncate(request.mask);
        let _credentials = CredentialsGuard::assume(call.caller);
        inode.fd().access(access)?;
        Ok(().into())
    }

    pub fn open_file(&self, call: &Call<'_>, request: &Open<'_>) -> Outcome<OpenedFd> {
        let flags = host_flags(request.flags) - (OFlags::CREATE | OFlags::EXCL);
        let object = self.store.inode(&request.gfid)?;
        let inode = object.pin()?;
        let fd = {
            let _credentials = CredentialsGuard::assume(call.caller);
            inode.open(flags)?
        };
        self.caches.touch_on_open(call, &object, request.gfid)?;
        let opener = Opener { client: Some(call.client.id), pid: call.caller.pid, flags: request.flags };
        let fd = call
            .client
            .fd_table
            .add(OpenFile::new(request.gfid, fd, false, opener), self.store.open_inodes())?;
        Ok(OpenedFd { fd: fd as i64 }.into())
    }

    /// Returns the descriptor of a client's open file. For an anonymous descriptor, opens the inode for this
    /// call only.
    fn descriptor(&self, call: &Call<'_>, fd: i64, gfid: &Gfid, flags: OFlags) -> rustix::io::Result<Fd> {
        if fd == fop::ANONYMOUS_FD {
            return self.store.inode(gfid)?.pin()?.open(flags);
        }
        call.client.fd_table.get_for(fd, gfid).map(|file| Arc::clone(&file.fd))
    }

    /// Handles READ. Returns the reply and the data that follows it on the wire.
    pub fn read(
        &self,
        call: &Call<'_>,
        request: &Read<'_>,
    ) -> rustix::io::Result<(ReadReply<'static>, Payload)> {
        let fd = self.descriptor(call, request.fd, &request.gfid, OFlags::RDONLY)?;
        let size = request.size.min(READ_BYTES_MAX) as usize;
        // Spliced pages show later changes until the client has received them. Its lease delays those of other clients.
        let splices = size >= SPLICED_BYTES_MIN
            && !self.reads.are_on()
            && self.leases.is_held(call.client.id, &request.gfid);
        let payload = match splices.then(|| fd.splice(request.offset, size)).flatten() {
            Some((pipe, length)) => Payload::Pages(pipe, length),
            None => Payload::Bytes(self.reads.read(&fd, &request.gfid, request.offset, size)?),
        };
        let length = payload.len();
        let attributes = self.caches.touch(call, &Object::Open(fd), request.gfid, TimeScope::Inode)?;
        let is_end = request.offset + length as u64 >= attributes.size;
        let reply = ReadReply {
            result: length as i32,
            errno: if is_end { EOF_ERRNO } else { 0 },
            attributes,
            size: length as u32,
            xdata: Dict::ABSENT,
        };
        Ok((reply, payload))
    }

    pub fn write(&self, call: &Call<'_>, request: &Write<'_>, bytes: &[u8]) -> Outcome<PrePost> {
        let fd = self.descriptor(call, request.fd, &request.gfid, OFlags::WRONLY)?;
        let object = Object::Open(Arc::clone(&fd));
        let _write_guard = self.write_locks.lock_if_needed(&request.gfid, &request.xdata);
        migration::check_write_protection(&object, &request.xdata)?;
        let before = object.stat()?;
        let mut written = 0;
        while written < bytes.len() {
            let rest = &bytes[written..];
            let offset = request.offset + written as u64;
            written += match fd.write(offset, rest).inspect_err(|errno| self.space.notice_full_disk(*errno)) {
                Ok(0) => return Err(Errno::IO.into()),
                Err(error) if written == 0 => return Err(error.into()),
                Err(_) => break,
                Ok(length) => length,
            };
        }
        let PrePost { pre, post } = self.caches.touch_changed(call, &object, request.gfid, &before)?;
        let mut xdata = Dict::default();
        for (key, _) in &request.xdata.pairs {
            match &**key {
                b"glusterfs.write-is-append" => {
                    xdata.push(key.to_vec(), Value::Uint(u64::from(pre.size == request.offset)));
                }
                b"glusterfs.open-active-fd-count" | b"glusterfs.open-fd-count" => {
                    xdata.push(
                        key.to_vec(),
                        Value::Uint(self.store.open_inodes().count(&request.gfid) as u64),
                    );
                }
                _ => {}
            }
        }
        fd.note_append(pre.size.max(request.offset)..post.size);
        self.caches.invalidate_others(call.client.id, request.gfid, UP_WRITE_FLAGS, &post, &[]);
        Ok(Success::with_xdata(PrePost { pre, post }, xdata).with_op_ret(written))
    }

    /// Runs `change`, updates the inode's times, notifies other clients and returns the pre-op and post-op
    /// attributes.
    fn with_pre_post(
        &self,
        call: &Call<'_>,
        object: &Object,
        gfid: Gfid,
        change: impl FnOnce() -> rustix::io::Result<()>,
    ) -> Outcome<PrePost> {
        let before = object.stat()?;
        change()?;
        let PrePost { pre, post } = self.caches.touch_changed(call, object, gfid, &before)?;
        self.caches.invalidate_others(call.client.id, gfid, UP_WRITE_FLAGS, &post, &[]);
        Ok(PrePost { pre, post }.into())
    }

    pub fn truncate(&self, call: &Call<'_>, request: &Truncate<'_>) -> Outcome<PrePost> {
        let object = self.store.inode(&request.gfid)?;
        let inode = object.pin()?;
        self.with_pre_post(call, &object, request.gfid, || {
            let _credentials = CredentialsGuard::assume(call.caller);
            inode.open(OFlags::WRONLY)?.truncate(request.offset)
        })
    }

    pub fn ftruncate(&self, call: &Call<'_>, request: &FTruncate<'_>) -> Outcome<PrePost> {
        let fd = self.descriptor(call, request.fd, &request.gfid, OFlags::WRONLY)?;
        self.with_pre_post(call, &Object::Open(Arc::clone(&fd)), request.gfid, || fd.truncate(request.offset))
    }

    /// Handles both FSYNC and FSYNCDIR.
    pub fn fsync(&self, call: &Call<'_>, request: &fop::Fsync<'_>) -> Outcome<PrePost> {
        let Fsync { gfid, fd, data_only, .. } = request;
        let fd = self.descriptor(call, *fd, gfid, OFlags::RDONLY)?;
        self.with_pre_post(call, &Object::Open(Arc::clone(&fd)), *gfid, || match data_only {
            0 => fd.sync(SyncScope::Inode),
            _ => fd.sync(SyncScope::Data),
        })
    }

    pub fn fallocate(&self, call: &Call<'_>, request: &Fallocate<'_>) -> Outcome<PrePost> {
        let flags = FallocateFlags::from_bits_retain(request.flags);
        self.allocate(call, request.fd, request.gfid, flags, request.offset, request.size, &request.xdata)
    }

    /// Handles DISCARD by punching a hole. The file size stays the same.
    pub fn discard(&self, call: &Call<'_>, request: &Discard<'_>) -> Outcome<PrePost> {
        let flags = FallocateFlags::PUNCH_HOLE | FallocateFlags::KEEP_SIZE;
        self.allocate(call, request.fd, request.gfid, flags, request.offset, request.size, &request.xdata)
    }

    pub fn zero_fill(&self, call: &Call<'_>, request: &ZeroFill<'_>) -> Outcome<PrePost> {
        let flags = FallocateFlags::ZERO_RANGE;
        self.allocate(call, request.fd, request.gfid, flags, request.offset, request.size, &request.xdata)
    }

    #[allow(clippy::too_many_arguments, reason = "shared by FALLOCATE, DISCARD and ZEROFILL")]
    fn allocate(
        &self,
        call: &Call<'_>,
        fd: i64,
        gfid: Gfid,
        flags: FallocateFlags,
        offset: u64,
        size: u64,
        request_xdata: &Dict<'_>,
    ) -> Outcome<PrePost> {
        let fd = self.descriptor(call, fd, &gfid, OFlags::RDWR)?;
        let object = Object::Open(Arc::clone(&fd));
        let _write_guard = self.write_locks.lock_if_needed(&gfid, request_xdata);
        // GlusterFS 11 returns no pre-op attributes here, and its client needs equal replies from a disperse set.
        let omits_pre = self.policy.get().is_release_11 && object.xattr("trusted.ec.config")?.is_some();
        let mut done = self.with_pre_post(call, &object, gfid, || {
            fd.allocate(flags, offset, size).inspect_err(|errno| self.space.notice_full_disk(*errno))
        })?;
        if omits_pre {
            done.body.pre = Iatt::default();
        }
        Ok(done)
    }

    /// Handles COPY_FILE_RANGE. The reply holds the source's attributes, then the target's pre-op and post-op
    /// attributes.
    pub fn copy_file_range(&self, call: &Call<'_>, request: &CopyFileRange<'_>) -> Outcome<Linked> {
        let from = call.client.fd_table.get(request.fd)?;
        let to = self.descriptor(call, request.to_fd, &request.to_gfid, OFlags::WRONLY)?;
        let object = Object::Open(Arc::clone(&to));
        let pre = self.store.attributes(&object, request.to_gfid)?;
        let mut size = request.size as usize;
        if self.reads.are_on() {
            size = size.min(READ_BYTES_MAX as usize);
            self.reads.read(&from.fd, &from.gfid, request.offset, size)?;
        }
        let length = from.fd.copy(request.offset, &*to, request.to_offset, size)?;
        // The source gets only a new atime, and the target only a new mtime and ctime.
        let touched = |object: &Object, gfid, changes: u32| {
            let time = call.caller.time.map(|time| CallTime { changes: time.changes & changes, ..time });
            self.store.touch_at(time, object, gfid, TimeScope::Inode).map(|(_, post)| post)
        };
        let body = Linked {
            attributes: touched(&from.object(), request.gfid, ATIME)?,
            parent_pre: pre,
            parent_post: touched(&object, request.to_gfid, CTIME | MTIME)?,
        };
        self.caches.invalidate_others(
            call.client.id,
            request.to_gfid,
            UP_WRITE_FLAGS,
            &body.parent_post,
            &[],
        );
        Ok(Success::from(body).with_op_ret(length))
    }

    /// Handles SEEK: finds the next data or the next hole at or after an offset.
    pub fn seek(&self, call: &Call<'_>, request: &Seek<'_>) -> Outcome<SeekOffset> {
        let fd = self.descriptor(call, request.fd, &request.gfid, OFlags::RDONLY)?;
        let whence = match request.what {
            0 => SeekFrom::Data(request.offset),
            1 => SeekFrom::Hole(request.offset),
            _ => return Err(Errno::INVAL.into()),
        };
        Ok(SeekOffset { offset: fd.seek(whence)? }.into())
    }

    /// Handles RCHECKSUM, which data self-heal uses to skip ranges that are equal on two bricks.
    pub fn rchecksum(&self, call: &Call<'_>, request: &RChecksum<'_>) -> Outcome<Checksum<'static>> {
        let fd = self.descriptor(call, request.fd, &request.gfid, OFlags::RDONLY)?;
        let bytes =
            self.reads.read(&fd, &request.gfid, request.offset, request.size.min(READ_BYTES_MAX) as usize)?;
        let mut xdata = Dict::default();
        if request.xdata.contains("check-zero-filled") {
            let is_zero = bytes.iter().all(|&byte| byte == 0);
            xdata.push(&b"buf-has-zeroes"[..], Value::Uint(u64::from(is_zero)));
        }
        xdata.push(&b"fips-mode-rchecksum"[..], Value::Int(1));
        let strong = <sha2::Sha256 as sha2::Digest>::digest(&bytes).to_vec();
        Ok(Success::with_xdata(
            Checksum { flags: 0, weak: weak_checksum(&bytes), strong: strong.into() },
            xdata,
        ))
    }
}

/// `gf_rsync_weak_checksum`: Adler-32 (RFC 1950) with an initial value of 0.
fn weak_checksum(bytes: &[u8]) -> u32 {
    const MODULO: u32 = 65_521;
    let mut a = 0;
    let mut b = 0;
    // 5552 is the most bytes that can be summed before a `u32` overflows.
    for chunk in bytes.chunks(5552) {
        for &byte in chunk {
            a += u32::from(byte);
            b += a;
        }
        a %= MODULO;
        b %= MODULO;
    }
    b << 16 | a
}
