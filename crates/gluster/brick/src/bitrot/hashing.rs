//! Reads a whole file for its hash and its block sums.

use std::ops::ControlFlow;

use gluster_format::Gfid;
use rustix::fs::{FileType, OFlags};
use rustix::io::{Errno, Result};
use sha2::{Digest, Sha256};

use super::block_sums::{self, BLOCK_BYTES};
use crate::disk::Fd;
use crate::store::Store;

const READ_BYTES: usize = 16 * BLOCK_BYTES;

/// Called between the steps of long work, with the bytes that the step has read. It may sleep, or end the work.
pub type Pace<'a> = &'a mut dyn FnMut(usize) -> ControlFlow<()>;

/// Fails with ECANCELED if the work is to end.
pub fn step(pace: Pace<'_>, bytes: usize) -> Result<()> {
    if pace(bytes).is_break() { Err(Errno::CANCELED) } else { Ok(()) }
}

/// Opens a file by its handle, so that reading it leaves its atime. `None` if it is gone, or no regular file.
pub fn open(store: &Store, gfid: &Gfid) -> Result<Option<Fd>> {
    let opened = store.tree().handle(gfid).pin().and_then(|inode| {
        let is_file = FileType::from_raw_mode(inode.fd().stat(crate::disk::EMPTY_PATH)?.st_mode).is_file();
        is_file.then(|| inode.open(OFlags::RDONLY | OFlags::NOATIME)).transpose()
    });
    opened.or_else(|errno| if errno == Errno::NOENT { Ok(None) } else { Err(errno) })
}

/// The hash of a file, and the sums of its blocks.
pub struct Hashed {
    pub digest: [u8; 32],
    sums: Option<block_sums::Writer>,
}

impl Hashed {
    /// Reads the file from the disk rather than from the cache, and leaves none of it there.
    pub fn read(store: &Store, gfid: Gfid, file: &Fd, pace: Pace<'_>) -> Result<Self> {
        let mut hasher = Sha256::new();
        let mut offset = 0;
        let mut sums: Option<block_sums::Writer> = None;
        loop {
            let range = offset..offset + READ_BYTES as u64;
            file.evict(range.clone());
            let bytes = file.read(offset, READ_BYTES)?;
            file.evict(range);
            let is_end = bytes.len() < READ_BYTES;
            hasher.update(&bytes);
            // The hash itself checks a file of one block. A full disk leaves a file without sums until the next scrub.
            if offset == 0 && bytes.len() >= BLOCK_BYTES {
                sums = block_sums::Writer::create(&store.tree().root.fd, gfid).ok();
            }
            sums.take_if(|sums| sums.append(&bytes, is_end).is_err());
            step(pace, bytes.len())?;
            if is_end {
                return Ok(Self { digest: hasher.finalize().into(), sums });
            }
            offset += READ_BYTES as u64;
        }
    }

    /// To be called once the hash is known to be the right one.
    pub fn keep_sums(self, store: &Store, gfid: &Gfid) {
        if self.sums.is_none_or(|sums| sums.finish(&self.digest).is_err()) {
            block_sums::remove(&store.tree().root.fd, gfid);
        }
    }
}
