//! Requests on open files.

use std::io::IoSlice;
use std::sync::Arc;

use fuse::abi::{CreateOut, FOPEN_DIRECT_IO, FallocateIn, OpenOut, ReadIn, WRITE_CACHE, WRITE_KILL_SUIDGID};
use fuse::{Answer, Call, Errno, Operation, Request, Unique};
use gluster_client::{Allocation, FileSystem, Handle, Payload, ReadBytes};
use gluster_format::Gfid;
use gluster_format::fop::LockCommand;
use gluster_format::iatt::Iatt;
use gluster_format::rpc::Caller;

use super::admission::Admission;
use super::locks::owner;
use super::{Handler, Open, Outcome, done, to_fuse_errno};
use crate::kernel_cache::PendingReply;

/// Flags of fallocate(2) and lseek(2), from linux/falloc.h and unistd.h.
const FALLOC_KEEP_SIZE: u32 = 1;
const FALLOC_PUNCH_HOLE: u32 = 2;
const FALLOC_ZERO_RANGE: u32 = 16;
const SEEK_DATA: u32 = 3;
const SEEK_HOLE: u32 = 4;

impl Handler {
    pub(super) fn open_file(
        &self,
        volume: &Arc<FileSystem>,
        request: Unique,
        node: u64,
        handle: Arc<Handle>,
    ) -> OpenOut {
        // Bypass the page cache: the data of a file in split-brain depends on `replica.split-brain-choice`.
        let open_flags = if handle.inode.is_in_split_brain() { FOPEN_DIRECT_IO } else { 0 };
        let flags = handle.open_flags().to_host();
        let fh = self.files.add(request, node, flags, Open { volume: Arc::clone(volume), handle });
        OpenOut { fh, open_flags, ..OpenOut::default() }
    }

    pub(super) fn created(
        &self,
        volume: &Arc<FileSystem>,
        request: &Request<'_>,
        handle: Arc<Handle>,
        found: &Iatt,
    ) -> Answer {
        let entry = self.entry(Arc::clone(&handle.inode), found);
        Answer::Created(CreateOut {
            entry,
            open: self.open_file(volume, request.unique, entry.nodeid, handle),
        })
    }

    /// Closes a file, and releases the locks that belong to it (flock(2), OFD locks).
    pub(super) async fn release(&self, node: u64, fh: u64) {
        let file = self.files.remove(fh);
        self.locks.lock().set(node, fh, &[]);
        if let Some(file) = file {
            let unlock = file.volume.unlock_all(&file.handle);
            if file.handle.locks().is_empty() {
                unlock.await
            } else {
                self.closing.run(node, unlock).await
            }
            file.volume.release(&file.handle).await;
        }
    }

    pub(super) async fn read(
        &self,
        call: Call,
        read: &ReadIn,
        pending: &PendingReply,
        admission: &mut Admission<'_>,
    ) {
        self.cached_reads.read_begins(call.request().node, read.read_flags);
        let mut caller = self.caller(&call.request());
        let done = loop {
            let done = match self.file(read.fh).await {
                Ok(file) => file
                    .volume
                    .read(&caller, &file.handle, read.offset, read.size)
                    .await
                    .map_err(to_fuse_errno),
                Err(errno) => Err(errno),
            };
            if matches!(done, Err(Errno::ACCESS))
                && caller.uid == 0
                && let Some(sender) = self.unnamed_sender(&call.request()).filter(|sender| sender.uid != 0)
            {
                caller = sender;
                continue;
            }
            if !matches!(done, Err(Errno::NOTCONN))
                || !Box::pin(self.pause_for_retry(&call.request(), admission)).await
            {
                break done;
            }
        };
        let shards: &[Gfid] = done.as_ref().map_or(&[], ReadBytes::other_inodes);
        self.note_read(pending, call.request().node, read, shards);
        match done {
            // A hold began during the read and dropped the kernel's pages. Do not fill them again.
            _ if self.is_on_hold() => call.answer(Err(Errno::IO)),
            // The pages stay locked until they are filled, so no invalidation can overtake the reply.
            Ok(read) if self.copiers.take(read.bytes().len()) => self
                .copiers
                .run_soon(read.bytes().len(), move || call.answer_bytes(&[IoSlice::new(read.bytes())])),
            Ok(read) => call.answer_bytes(&[IoSlice::new(read.bytes())]),
            Err(errno) => {
                self.log_failure(&call.request(), errno);
                call.answer(Err(errno));
            }
        }
    }

    /// Executes a request that addresses a file handle. Returns `None` for any other request.
    pub(super) async fn dispatch_file_request(
        &self,
        caller: &Caller<'_>,
        request: &Request<'_>,
    ) -> Result<Option<Answer>, Errno> {
        let answer = match request.operation {
            Operation::Releasedir(args) => {
                Box::pin(self.release_directory(args.fh)).await;
                Ok(Answer::Done)
            }
            Operation::Write(write, bytes) => {
                let file = self.file(write.fh).await?;
                file.volume.prepare_write(&file.handle).await.map_err(to_fuse_errno)?;
                let bytes = Payload::within(bytes, request.buffer);
                // The kernel cuts the last mapped page off at the end of the file.
                let is_cut_off = write.write_flags & WRITE_CACHE != 0
                    && !bytes.len().is_multiple_of(rustix::param::page_size());
                // The request has the flags that fcntl(2) and pwritev2(2) have added.
                let written = if is_cut_off && file.handle.is_direct() {
                    Box::pin(file.volume.write_unaligned(caller, &file.handle, write.offset, bytes)).await
                } else if write.flags & (libc::O_DIRECT | libc::O_DSYNC) as u32 == 0 {
                    file.volume.write_buffered(caller, &file.handle, write.offset, bytes).await
                } else {
                    Box::pin(file.volume.write(caller, &file.handle, write.offset, bytes)).await
                };
                let found = written.map_err(to_fuse_errno)?;
                if write.write_flags & WRITE_KILL_SUIDGID != 0 {
                    let mode = found.mode;
                    let dropping = self.drop_privileges(caller, &file.volume, &file.handle.inode, found);
                    if Box::pin(dropping).await?.mode != mode {
                        // After a direct write the kernel would still execute the file as set-ID, from its
                        // cached mode.
                        self.kernel.invalidate_attributes(request.node);
                    }
                }
                Ok(Answer::Written(write.size))
            }
            Operation::Flush(args) => {
                let file = self.file(args.fh).await?;
                let owner = Caller { lock_owner: owner(args.lock_owner), ..caller.clone() };
                let flushed = Box::pin(file.volume.flush(&owner, &file.handle)).await;
                self.record_locks(request.node, args.fh);
                done(flushed)
            }
            Operation::Fsync(args) => {
                let file = self.file(args.fh).await?;
                done(Box::pin(file.volume.fsync(caller, &file.handle, args.fsync_flags & 1 != 0)).await)
            }
            Operation::Release(args) => {
                Box::pin(self.release(request.node, args.fh)).await;
                Ok(Answer::Done)
            }
            Operation::Fallocate(args) => Box::pin(self.allocate(caller, args)).await,
            Operation::Lseek(args) if matches!(args.whence, SEEK_DATA | SEEK_HOLE) => {
                let file = self.file(args.fh).await?;
                let found = file.volume.seek(caller, &file.handle, args.offset, args.whence == SEEK_HOLE);
                Ok(Answer::Offset(Box::pin(found).await.map_err(to_fuse_errno)?))
            }
            Operation::Getlk(args) => Box::pin(self.lock(caller, request.node, args, LockCommand::Get)).await,
            Operation::Setlk(args) => Box::pin(self.lock(caller, request.node, args, LockCommand::Set)).await,
            _ => return Ok(None),
        };
        answer.map(Some)
    }

    async fn allocate(&self, caller: &Caller<'_>, args: &FallocateIn) -> Outcome {
        let what = match args.mode {
            0 => Allocation::Allocate { keeps_size: false },
            FALLOC_KEEP_SIZE => Allocation::Allocate { keeps_size: true },
            mode if mode == FALLOC_KEEP_SIZE | FALLOC_PUNCH_HOLE => Allocation::PunchHole,
            FALLOC_ZERO_RANGE => Allocation::ZeroRange { keeps_size: false },
            mode if mode == FALLOC_KEEP_SIZE | FALLOC_ZERO_RANGE => {
                Allocation::ZeroRange { keeps_size: true }
            }
            _ => return Err(Errno::OPNOTSUPP),
        };
        let file = self.file(args.fh).await?;
        done(file.volume.allocate(caller, &file.handle, what, (args.offset, args.length)).await)
    }
}
