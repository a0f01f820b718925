//! Builds the replies to READDIR and READDIRPLUS.

use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;

use zerocopy::IntoBytes;

use crate::abi::{Dirent, EntryOut};

/// One directory entry.
#[derive(Clone, Copy, Debug)]
pub struct Entry<'a> {
    /// Inode number.
    pub ino: u64,
    /// The `offset` that a READDIR must pass to continue after this entry.
    pub next_offset: u64,
    /// The file type: `DT_*` of readdir(3).
    pub kind: u32,
    pub name: &'a OsStr,
}

/// A reply buffer that accepts entries up to the size that the kernel requested.
#[derive(Debug)]
pub struct Directory {
    bytes: Vec<u8>,
    size_max: usize,
}

/// The alignment of each directory entry in a READDIR or READDIRPLUS reply (`FUSE_REC_ALIGN`).
const ALIGNMENT_BYTES: usize = 8;

impl Directory {
    /// Creates an empty reply for a request of `size_max` bytes (`read_in.size`).
    pub fn new(size_max: u32) -> Self {
        Self { bytes: Vec::new(), size_max: size_max as usize }
    }

    /// Appends an entry for READDIR. Returns false if the reply is full.
    #[must_use]
    pub fn push(&mut self, entry: &Entry<'_>) -> bool {
        self.append(&[], entry)
    }

    /// Adds an entry with its attributes for READDIRPLUS, which counts as a lookup unless `found.nodeid` is 0.
    /// False if it does not fit.
    #[must_use]
    pub fn push_plus(&mut self, found: &EntryOut, entry: &Entry<'_>) -> bool {
        self.append(found.as_bytes(), entry)
    }

    fn append(&mut self, found: &[u8], entry: &Entry<'_>) -> bool {
        let name = entry.name.as_bytes();
        let Ok(namelen) = u32::try_from(name.len()) else { return false };
        let dirent = Dirent { ino: entry.ino, off: entry.next_offset, namelen, kind: entry.kind };
        let end = self.bytes.len() + found.len() + size_of::<Dirent>() + name.len();
        let aligned = end.next_multiple_of(ALIGNMENT_BYTES);
        if aligned > self.size_max {
            return false;
        }
        self.bytes.extend_from_slice(found);
        self.bytes.extend_from_slice(dirent.as_bytes());
        self.bytes.extend_from_slice(name);
        self.bytes.resize(aligned, 0);
        true
    }

    /// The encoded entries, for [`Answer::Bytes`](crate::Answer::Bytes).
    pub fn into_bytes(self) -> Vec<u8> {
        self.bytes
    }

    /// The entries encoded so far.
    pub fn as_bytes(&self) -> &[u8] {
        &self.bytes
    }
}
