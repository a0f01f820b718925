//! Presents a device as the only file of a FUSE file system, to be used by a loop device with direct I/O.

mod handover;

use std::ffi::{OsStr, OsString};
use std::io;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use fuse::abi::{Attr, AttrOut, EntryOut, FATTR_SIZE, FallocateIn, InitFlags, ROOT_ID, ReadIn, StatfsOut};
use fuse::{
    Directory, Entry, InitOptions, Message, Mount, MountFlags, Operation, Receipt, Received, Session, Unique,
    WriteReplies,
};
use rustix::io::Errno;
use units::SECTOR_BYTES;

use crate::batch::Batch;
use crate::extent::{Access, BadExtent, sectors};
use crate::inflight::InFlight;
use crate::request::{Fault, Frontend, Op, Request, RequestId};

const FILE_ID: u64 = 2;

/// How long the kernel may cache entries and attributes. Names never change, and `resize` invalidates the
/// attributes explicitly.
const VALID_SECONDS: u64 = 3600;

const MAX_WRITE_BYTES: u32 = 1 << 20;

const BLOCK_BYTES: u32 = 4096;

/// The FUSE features to request. `ASYNC_DIO` and `HANDLE_KILLPRIV_V2` determine the loop device's speed. No
/// cached data can go stale, because the loop device uses direct I/O.
const INIT_OPTIONS: InitOptions = InitOptions {
    flags: InitFlags::ASYNC_READ
        .or(InitFlags::ASYNC_DIO)
        .or(InitFlags::PARALLEL_DIROPS)
        .or(InitFlags::HANDLE_KILLPRIV_V2)
        .or(InitFlags::NO_OPEN_SUPPORT)
        .or(InitFlags::NO_OPENDIR_SUPPORT)
        .or(InitFlags::HAS_RESEND),
    max_write_bytes: MAX_WRITE_BYTES,
    max_readahead_bytes: 1 << 20,
    max_background: 256,
    congestion_threshold: 192,
};

/// What is needed to build the FUSE reply to a request in flight.
#[derive(Clone, Copy, Debug)]
enum PendingReply {
    Read {
        bytes: usize,
    },
    Write {
        bytes: u32,
    },
    /// The FUSE reply consists of the header only.
    Empty,
}

/// A mounted FUSE file system whose only file is the device.
///
/// The thread that polls it must not access the file or the loop device on top, not even to open, close or
/// stat them: it would wait for itself. The process should lock its memory (mlockall(2)). If it is killed
/// while the kernel copies a request into a non-resident page, that request fails instead of being resent to
/// the next worker.
#[derive(Debug)]
pub struct FuseFile {
    session: Session,
    directory: PathBuf,
    name: OsString,
    size_bytes: u64,
    access: Access,
    in_flight: InFlight<(Unique, PendingReply, Receipt)>,
    write_replies: WriteReplies,
    /// Those of the requests in `write_replies`.
    write_receipts: Vec<Receipt>,
    /// Cloned into each [`DiscardBlocker`]; the reference count shows whether one exists.
    discard_blockers: Arc<()>,
}

/// While this guard exists, a loop device that is bound to the file does not offer discards.
#[derive(Debug)]
pub struct DiscardBlocker {
    _token: Arc<()>,
}

impl FuseFile {
    /// Mounts a file system with the single file `name` on the absolute path `directory`. First detaches any
    /// mount left there by a dead server.
    ///
    /// # Errors
    /// `InvalidInput` if the size is not a positive multiple of the sector size or `name` is not a file name;
    /// otherwise from mount(2) and the FUSE `INIT` exchange.
    pub fn mount(directory: &Path, name: &str, size_bytes: u64, access: Access) -> io::Result<Self> {
        if size_bytes == 0 || !size_bytes.is_multiple_of(SECTOR_BYTES) {
            let what =
                format!("a device of {size_bytes} bytes: it must be a positive multiple of {SECTOR_BYTES}");
            return Err(io::Error::new(io::ErrorKind::InvalidInput, what));
        }
        if name.is_empty() || name.contains(['/', '\0']) || matches!(name, "." | "..") {
            return Err(io::Error::new(io::ErrorKind::InvalidInput, format!("`{name}` is not a file name")));
        }
        while rustix::fs::stat(directory).is_err_and(|why| why == Errno::NOTCONN) {
            fuse::detach(directory)?;
        }
        let mut flags = MountFlags::NOSUID | MountFlags::NODEV;
        flags.set(MountFlags::RDONLY, access == Access::ReadOnly);
        let mount = Mount {
            source: name,
            subtype: "lockstep",
            block_bytes: None,
            flags,
            root_mode: 0o040_500,
            user: 0,
            group: 0,
            allow_other: false,
            default_permissions: true,
            max_read_bytes: None,
        };
        let device = mount.attach(directory)?;
        device.set_nonblocking(true)?;
        let mut session = Session::start(device, &INIT_OPTIONS)?;
        session.prepare_handover()?;
        Ok(Self {
            session,
            directory: directory.to_owned(),
            name: name.into(),
            size_bytes,
            access,
            in_flight: InFlight::new(),
            write_replies: WriteReplies::default(),
            write_receipts: Vec::new(),
            discard_blockers: Arc::default(),
        })
    }

    /// Resumes the mount of a dead server from its [`descriptors`](Self::descriptors) and its
    /// [`handover_record`](Self::handover_record). The requests that were read but not answered arrive again. The
    /// caller must store the new descriptors in place of the old ones before it polls.
    ///
    /// # Errors
    /// `InvalidData` if the record is malformed; otherwise as [`Session::take_over`].
    pub fn resume(fds: Vec<OwnedFd>, record: &[u8]) -> io::Result<Self> {
        let file = handover::decode(fds, record)?;
        file.session.transport().set_nonblocking(true)?;
        Ok(file)
    }

    /// Makes statfs(2) fail until the guard is dropped. The loop driver takes its discard granularity from
    /// statfs, and offers no discards without it.
    pub fn block_discards(&self) -> DiscardBlocker {
        DiscardBlocker { _token: Arc::clone(&self.discard_blockers) }
    }

    /// The descriptors that keep the mount and its requests alive while any copy is open.
    pub fn descriptors(&self) -> Vec<BorrowedFd<'_>> {
        self.session.descriptors().collect()
    }

    /// The record that [`resume`](Self::resume) needs in addition to the descriptors. Valid for the lifetime
    /// of the mount.
    pub fn handover_record(&self) -> Vec<u8> {
        handover::encode(self)
    }

    /// The path of the FUSE mount's only file, which presents the block device's contents and backs the loop
    /// device.
    pub fn path(&self) -> PathBuf {
        self.directory.join(&self.name)
    }

    pub fn size_bytes(&self) -> u64 {
        self.size_bytes
    }

    /// Unmounts the file system, which works without polling. Afterwards all copies of the descriptor are
    /// useless.
    ///
    /// # Errors
    /// `ResourceBusy` while the file is open, for example by a loop device; otherwise from umount2(2).
    pub fn unmount(&mut self) -> io::Result<()> {
        fuse::unmount(&self.directory)
    }

    fn attributes(&self, node: u64) -> Attr {
        let attr = Attr { ino: node, blksize: BLOCK_BYTES, ..Attr::default() };
        match (node, self.access) {
            (ROOT_ID, _) => Attr { mode: 0o040_500, nlink: 2, ..attr },
            (_, access) => {
                let mode = if access == Access::ReadOnly { 0o100_400 } else { 0o100_600 };
                Attr { mode, nlink: 1, size: self.size_bytes, blocks: self.size_bytes / SECTOR_BYTES, ..attr }
            }
        }
    }

    fn attributes_out(&self, node: u64) -> AttrOut {
        AttrOut { attr_valid: VALID_SECONDS, attr: self.attributes(node), ..AttrOut::default() }
    }

    fn lookup(&self, parent: u64, name: &OsStr) -> Result<EntryOut, Errno> {
        if parent != ROOT_ID || name != self.name {
            return Err(Errno::NOENT);
        }
        let attr = self.attributes(FILE_ID);
        let valid = EntryOut { entry_valid: VALID_SECONDS, attr_valid: VALID_SECONDS, ..EntryOut::default() };
        Ok(EntryOut { nodeid: FILE_ID, attr, ..valid })
    }

    fn list(&self, read: &ReadIn) -> Directory {
        let mut directory = Directory::new(read.size);
        let entries = [(ROOT_ID, OsStr::new(".")), (ROOT_ID, OsStr::new("..")), (FILE_ID, &self.name)];
        for ((ino, name), next_offset) in entries.into_iter().zip(1..) {
            if next_offset > read.offset && !directory.push(&Entry { ino, next_offset, kind: 0, name }) {
                break;
            }
        }
        directory
    }

    /// Reports no blocks, so that df(1) omits the mount instead of listing it as full.
    fn statfs() -> StatfsOut {
        let bsize = BLOCK_BYTES;
        StatfsOut { bsize, frsize: bsize, namelen: 255, ..StatfsOut::default() }
    }

    /// Converts a FUSE `READ` to a device request. Returns `None` if it starts at or beyond the end of the
    /// file.
    fn read(&self, read: &ReadIn) -> Result<Option<(PendingReply, Op)>, Errno> {
        if read.size > MAX_WRITE_BYTES {
            return Err(Errno::INVAL);
        }
        let length = u64::from(read.size).min(self.size_bytes.saturating_sub(read.offset));
        if length == 0 {
            return Ok(None);
        }
        let range = sectors(read.offset, length, self.size_bytes)?;
        Ok(Some((PendingReply::Read { bytes: length as usize }, Op::Read(range))))
    }

    /// Converts `FALLOCATE` to a write-zeroes request. The loop driver punches a hole both for a discard and
    /// for zeroes that may be unmapped, so a hole must always read as zeroes.
    fn fallocate(&self, allocate: &FallocateIn) -> Result<(PendingReply, Op), Errno> {
        const KEEP_SIZE: u32 = libc::FALLOC_FL_KEEP_SIZE as u32;
        const PUNCH_HOLE: u32 = libc::FALLOC_FL_PUNCH_HOLE as u32 | KEEP_SIZE;
        const ZERO_RANGE: u32 = libc::FALLOC_FL_ZERO_RANGE as u32;
        const ZERO_RANGE_KEEP: u32 = ZERO_RANGE | KEEP_SIZE;
        let may_unmap = match allocate.mode {
            PUNCH_HOLE => true,
            ZERO_RANGE | ZERO_RANGE_KEEP => false,
            _ => return Err(Errno::OPNOTSUPP),
        };
        self.writable()?;
        let range = sectors(allocate.offset, allocate.length, self.size_bytes)?;
        Ok((PendingReply::Empty, Op::WriteZeroes { range, may_unmap }))
    }

    fn writable(&self) -> Result<(), Errno> {
        if self.access == Access::ReadWrite { Ok(()) } else { Err(Errno::ROFS) }
    }

    /// Handles one FUSE message. Returns a block I/O request if the message needs I/O on the device, and
    /// otherwise replies to it directly.
    fn handle_message(&mut self, message: Message) -> io::Result<Option<Request>> {
        let request = match message.request() {
            Ok(request) => request,
            Err(why) => {
                tracing::error!(file = %self.path().display(), %why, "malformed FUSE request from the kernel");
                return match message.unique() {
                    Some(unique) => self.session.reply_error(unique, Errno::IO).map(|()| None),
                    None => Ok(None),
                };
            }
        };
        let unique = request.unique;
        let node = request.node;
        let pending = match request.operation {
            Operation::Read(read) if node == FILE_ID => self.read(read),
            Operation::Write(write, _) if node == FILE_ID => self.writable().and_then(|()| {
                let range = sectors(write.offset, u64::from(write.size), self.size_bytes)?;
                Ok(Some((PendingReply::Write { bytes: write.size }, Op::Write { range, fua: false })))
            }),
            Operation::Fsync(_) if node == FILE_ID => Ok(Some((PendingReply::Empty, Op::Flush))),
            Operation::Fallocate(allocate) if node == FILE_ID => self.fallocate(allocate).map(Some),
            other => return self.reply_directly(unique, node, &other).map(|()| None),
        };
        match pending {
            Ok(None) => self.session.reply(unique, &[]).map(|()| None),
            Err(error) => self.session.reply_error(unique, error).map(|()| None),
            Ok(Some((pending, op))) => {
                let (payload, receipt) = message.into_parts();
                let payload = matches!(op, Op::Write { .. }).then_some(payload);
                Ok(Some(Request { id: self.in_flight.insert((unique, pending, receipt)), op, payload }))
            }
        }
    }

    fn log_if_unsent(&self, sent: io::Result<()>) {
        if let Err(why) = sent {
            tracing::error!(file = %self.path().display(), %why, "cannot send a FUSE reply to the kernel");
        }
    }

    /// Replies to an operation that is not device I/O.
    fn reply_directly(&self, unique: Unique, node: u64, operation: &Operation<'_>) -> io::Result<()> {
        let session = &self.session;
        match operation {
            Operation::Forget(_) | Operation::BatchForget(_) => Ok(()),
            Operation::Lookup(name) => match self.lookup(node, name) {
                Ok(found) => session.reply_structure(unique, &found),
                Err(error) => session.reply_error(unique, error),
            },
            Operation::Setattr(set) if set.valid & FATTR_SIZE != 0 => {
                session.reply_error(unique, Errno::PERM)
            }
            Operation::Getattr(_) | Operation::Setattr(_) => {
                session.reply_structure(unique, &self.attributes_out(node))
            }
            Operation::Readdir(read) => session.reply(unique, self.list(read).as_bytes()),
            Operation::Statfs if Arc::strong_count(&self.discard_blockers) > 1 => {
                session.reply_error(unique, Errno::OPNOTSUPP)
            }
            Operation::Statfs => session.reply_structure(unique, &Self::statfs()),
            Operation::Destroy | Operation::Release(_) | Operation::Releasedir(_) => {
                session.reply(unique, &[])
            }
            Operation::Create(..) | Operation::Mkdir(..) | Operation::Rename { .. } => {
                session.reply_error(unique, Errno::PERM)
            }
            Operation::Unlink(_) | Operation::Rmdir(_) => session.reply_error(unique, Errno::PERM),
            // After `ENOSYS` the kernel never sends the operation again. Without `OPEN` there are no file
            // handles to hand over; without `GETXATTR` each direct write takes one request instead of two.
            _ => session.reply_error(unique, Errno::NOSYS),
        }
    }
}

impl From<BadExtent> for Errno {
    fn from(bad: BadExtent) -> Self {
        match bad {
            BadExtent::Misaligned => Self::INVAL,
            BadExtent::OutOfRange => Self::IO,
        }
    }
}

impl AsFd for FuseFile {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.session.as_fd()
    }
}

impl Frontend for FuseFile {
    /// Invalidates the kernel's cached size. A loop device on top picks up the new size through
    /// `LoopResizer::update_size`.
    fn resize(&mut self, size_bytes: u64) {
        self.size_bytes = size_bytes;
        if let Err(why) = self.session.notifier().invalidate_inode(FILE_ID, -1, 0) {
            tracing::error!(file = %self.path().display(), %why, "cannot notify the kernel of the device's new size");
        }
    }

    /// Fails with `NotConnected` once the file system is unmounted or its connection aborted.
    fn poll(&mut self, requests: &mut Vec<Request>) -> io::Result<()> {
        let mut batch = Batch::default();
        loop {
            match self.session.receive()? {
                Received::Message(message) => {
                    let request = self.handle_message(message)?;
                    let has_room = batch.add(request.as_ref().map_or(0, |request| request.op.data_bytes()));
                    requests.extend(request);
                    if !has_room {
                        break;
                    }
                }
                Received::Nothing => break,
                Received::Ended => {
                    let what = format!("the file system on `{}` is unmounted", self.directory.display());
                    return Err(io::Error::new(io::ErrorKind::NotConnected, what));
                }
            }
        }
        Ok(())
    }

    fn has_backlog(&self) -> bool {
        self.session.has_backlog()
    }

    fn complete(&mut self, id: RequestId, outcome: Result<Option<block::Buffer>, Fault>) {
        let Some((unique, pending, receipt)) = self.in_flight.remove(id) else {
            tracing::error!(?id, "completion for a request that is not in flight");
            return;
        };
        let sent = match (outcome, pending) {
            (Err(fault), _) => self.session.reply_error(unique, fault.into()),
            (Ok(_), PendingReply::Empty) => self.session.reply(unique, &[]),
            (Ok(_), PendingReply::Write { bytes }) => {
                self.write_receipts.push(receipt);
                return self.write_replies.push(unique, bytes);
            }
            (Ok(Some(buffer)), PendingReply::Read { bytes }) if buffer.len() >= bytes => {
                self.session.reply(unique, &buffer[..bytes])
            }
            (Ok(_), PendingReply::Read { .. }) => self.session.reply_error(unique, Errno::IO),
        };
        self.log_if_unsent(sent);
    }

    fn send_replies(&mut self) {
        let sent = self.write_replies.send(self.session.transport());
        self.write_receipts.clear();
        self.log_if_unsent(sent);
    }
}
