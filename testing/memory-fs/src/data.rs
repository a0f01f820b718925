//! The requests that access file data: read, write, fallocate, lseek and copy.

use fuse::abi::{CopyFileRangeIn, FallocateIn, LseekIn, ReadIn, WRITE_KILL_SUIDGID, WriteIn};
use fuse::{Answer, Call, Errno};

use crate::content::Content;
use crate::node::{Body, State};
use crate::{MemoryFs, Outcome};

const KEEP_SIZE: u32 = libc::FALLOC_FL_KEEP_SIZE as u32;
const PUNCH_HOLE: u32 = libc::FALLOC_FL_PUNCH_HOLE as u32 | KEEP_SIZE;
const ZERO_RANGE: u32 = libc::FALLOC_FL_ZERO_RANGE as u32;
const ZERO_RANGE_KEEP: u32 = ZERO_RANGE | KEEP_SIZE;

fn content(state: &mut State) -> Result<&mut Content, Errno> {
    match &mut state.body {
        Body::File(content) => Ok(content),
        _ => Err(Errno::INVAL),
    }
}

impl MemoryFs {
    pub(crate) fn read(&self, node: u64, read: ReadIn, call: Call) {
        let node = match self.nodes.get(node) {
            Ok(node) => node,
            Err(error) => return call.answer(Err(error)),
        };
        match content(&mut node.lock()) {
            Ok(content) => call.answer_bytes(&content.read(read.offset, read.size)),
            Err(error) => call.answer(Err(error)),
        }
    }

    pub(crate) fn write(&self, node: u64, write: &WriteIn, bytes: &[u8]) -> Outcome {
        let node = self.nodes.get(node)?;
        let mut state = node.lock();
        content(&mut state)?.write(write.offset, bytes);
        state.modified();
        if write.write_flags & WRITE_KILL_SUIDGID != 0 {
            state.drop_privileges();
        }
        Ok(Answer::Written(write.size))
    }

    pub(crate) fn truncate(&self, node: u64) -> Result<(), Errno> {
        let node = self.nodes.get(node)?;
        let mut state = node.lock();
        content(&mut state)?.resize(0);
        state.modified();
        Ok(())
    }

    pub(crate) fn allocate(&self, node: u64, allocate: &FallocateIn) -> Outcome {
        let node = self.nodes.get(node)?;
        let mut state = node.lock();
        let content = content(&mut state)?;
        let end = allocate.offset + allocate.length;
        match allocate.mode {
            // Nothing is preallocated, because memory cannot be reserved.
            0 => content.resize(content.size().max(end)),
            KEEP_SIZE => {}
            PUNCH_HOLE | ZERO_RANGE_KEEP => content.zero(allocate.offset, end),
            ZERO_RANGE => {
                content.resize(content.size().max(end));
                content.zero(allocate.offset, end);
            }
            _ => return Err(Errno::OPNOTSUPP),
        }
        state.modified();
        Ok(Answer::Done)
    }

    pub(crate) fn seek(&self, node: u64, seek: &LseekIn) -> Outcome {
        let node = self.nodes.get(node)?;
        let mut state = node.lock();
        let found = content(&mut state)?.seek(seek.offset, seek.whence == libc::SEEK_DATA as u32);
        found.map(Answer::Offset).ok_or(Errno::NXIO)
    }

    /// Copies a range piece by piece, locking one file at a time, so that source and destination may be the
    /// same file.
    pub(crate) fn copy(&self, from: u64, copy: &CopyFileRangeIn) -> Result<u64, Errno> {
        const PIECE_BYTES: u32 = 1 << 20;
        let from = self.nodes.get(from)?;
        let to = self.nodes.get(copy.nodeid_out)?;
        let mut copied = 0;
        while copied < copy.len {
            let length = u32::try_from(copy.len - copied).unwrap_or(u32::MAX).min(PIECE_BYTES);
            let piece: Vec<u8> = {
                let mut state = from.lock();
                let parts = content(&mut state)?.read(copy.off_in + copied, length);
                parts.iter().flat_map(|part| part.iter().copied()).collect()
            };
            if piece.is_empty() {
                break;
            }
            content(&mut to.lock())?.write(copy.off_out + copied, &piece);
            copied += piece.len() as u64;
        }
        to.lock().modified();
        Ok(copied)
    }
}
