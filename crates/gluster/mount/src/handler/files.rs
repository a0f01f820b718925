//! Requests on open files.

use std::io::IoSlice;
use std::sync::Arc;

use fuse::abi::{CreateOut, FOPEN_DIRECT_IO, FallocateIn, OpenOut, ReadIn, WRITE_KILL_SUIDGID};
use fuse::{Answer, Call, Errno, Operation, Request, Unique};
use gluster_client::{Allocation, Handle, Volume};
use gluster_format::fop::LockCommand;
use gluster_format::iatt::Iatt;
use gluster_format::rpc::Caller;

use super::locks::owner;
use super::{Handler, Open, Outcome, done, refusal};
use crate::kernel::Promise;
use crate::nodes::held;

/// Flags of fallocate(2) and lseek(2), from linux/falloc.h and unistd.h.
const FALLOC_KEEP_SIZE: u32 = 1;
const FALLOC_PUNCH_HOLE: u32 = 2;
const FALLOC_ZERO_RANGE: u32 = 16;
const SEEK_DATA: u32 = 3;
const SEEK_HOLE: u32 = 4;

impl Handler {
    pub(super) fn open_file(
        &self,
        volume: &Arc<Volume>,
        request: Unique,
        node: u64,
        what: Arc<Handle>,
    ) -> OpenOut {
        // Bypass the page cache: the data of a file in split-brain depends on `replica.split-brain-choice`.
        let open_flags = if what.inode.is_in_split_brain() { FOPEN_DIRECT_IO } else { 0 };
        let fh = self.files.add(request, node, what.flags, Open { volume: Arc::clone(volume), what });
        OpenOut { fh, open_flags, ..OpenOut::default() }
    }

    pub(super) fn created(
        &self,
        volume: &Arc<Volume>,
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
        held(&self.locks).set(node, fh, &[]);
        if let Some(file) = file {
            file.volume.unlock_all(&file.what).await;
            file.volume.release(&file.what).await;
        }
    }

    pub(super) async fn read(&self, call: Call, read: &ReadIn, promise: &Promise) {
        let caller = self.caller(&call.request());
        let done = match self.file(read.fh).await {
            Ok(file) => file.volume.read(&caller, &file.what, read.offset, read.size).await.map_err(refusal),
            Err(errno) => Err(errno),
        };
        self.note_read(promise, call.request().node, read);
        match done {
            // A hold began during the read and dropped the kernel's pages. Do not fill them again.
            _ if self.is_held() => call.answer(Err(Errno::IO)),
            Ok(read) => call.answer_bytes(&[IoSlice::new(read.bytes())]),
            Err(errno) => call.answer(Err(errno)),
        }
    }

    /// Executes a request that addresses a file handle. Returns `None` for any other request.
    pub(super) async fn answer_open(
        &self,
        caller: &Caller<'_>,
        request: &Request<'_>,
    ) -> Result<Option<Answer>, Errno> {
        let answer = match request.operation {
            Operation::Releasedir(asked) => {
                self.release_directory(asked.fh).await;
                Ok(Answer::Done)
            }
            Operation::Write(write, bytes) => {
                let file = self.file(write.fh).await?;
                let found =
                    file.volume.write(caller, &file.what, write.offset, bytes).await.map_err(refusal)?;
                if write.write_flags & WRITE_KILL_SUIDGID != 0 {
                    let mode = found.mode;
                    if self.drop_privileges(&file.volume, &file.what.inode, found).await?.mode != mode {
                        // After a direct write the kernel would still execute the file as set-ID, from its
                        // cached mode.
                        self.kernel.forget_attributes(request.node);
                    }
                }
                Ok(Answer::Written(write.size))
            }
            Operation::Flush(asked) => {
                let file = self.file(asked.fh).await?;
                let owner = Caller { lock_owner: owner(asked.lock_owner), ..caller.clone() };
                let flushed = file.volume.flush(&owner, &file.what).await;
                self.record_locks(request.node, asked.fh);
                done(flushed)
            }
            Operation::Fsync(asked) => {
                let file = self.file(asked.fh).await?;
                done(file.volume.sync(caller, &file.what, asked.fsync_flags & 1 != 0).await)
            }
            Operation::Release(asked) => {
                self.release(request.node, asked.fh).await;
                Ok(Answer::Done)
            }
            Operation::Fallocate(asked) => self.allocate(caller, asked).await,
            Operation::Lseek(asked) if matches!(asked.whence, SEEK_DATA | SEEK_HOLE) => {
                let file = self.file(asked.fh).await?;
                let found = file.volume.seek(caller, &file.what, asked.offset, asked.whence == SEEK_HOLE);
                Ok(Answer::Offset(found.await.map_err(refusal)?))
            }
            Operation::Getlk(asked) => self.lock(caller, request.node, asked, LockCommand::Get).await,
            Operation::Setlk(asked) => self.lock(caller, request.node, asked, LockCommand::Set).await,
            _ => return Ok(None),
        };
        answer.map(Some)
    }

    async fn allocate(&self, caller: &Caller<'_>, asked: &FallocateIn) -> Outcome {
        let what = match asked.mode {
            0 => Allocation::Room { keeps_size: false },
            FALLOC_KEEP_SIZE => Allocation::Room { keeps_size: true },
            mode if mode == FALLOC_KEEP_SIZE | FALLOC_PUNCH_HOLE => Allocation::Hole,
            FALLOC_ZERO_RANGE => Allocation::Zeroes { keeps_size: false },
            mode if mode == FALLOC_KEEP_SIZE | FALLOC_ZERO_RANGE => Allocation::Zeroes { keeps_size: true },
            _ => return Err(Errno::OPNOTSUPP),
        };
        let file = self.file(asked.fh).await?;
        done(file.volume.allocate(caller, &file.what, what, (asked.offset, asked.length)).await)
    }
}
