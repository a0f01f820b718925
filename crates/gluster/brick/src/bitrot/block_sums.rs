//! A checksum for each block of a signed file, with which a read is checked without hashing the whole file.
//!
//! They are kept in a file of their own, eight bytes each. The upper half of each identifies the signature and the
//! block, so a stale, torn or missing file checks nothing and needs no flush.

use gluster_format::Gfid;
use rustix::fs::{AtFlags, Mode, OFlags};
use rustix::io::{Errno, Result};
use uuid::Uuid;
use xxhash_rust::xxh64::xxh64;

use crate::disk::Fd;

pub const BLOCK_BYTES: usize = 64 << 10;

const SUM_BYTES: usize = 8;

const DIRECTORY: &str = ".glusterfs/lockstep-sums";

/// The sums that are rewritten in one call.
const BATCH_BYTES: usize = 64 << 10;

const COPY_BYTES: usize = 1 << 30;

fn directory(first_byte: u8) -> String {
    format!("{DIRECTORY}/{first_byte:02x}")
}

fn path(gfid: &Gfid) -> String {
    format!("{}/{}", directory(gfid[0]), Uuid::from_bytes(*gfid))
}

/// Never zero, which a hole reads as.
fn label(digest: &[u8; 32], block: u64) -> [u8; 4] {
    (xxh64(digest, block) as u32 | 1).to_be_bytes()
}

fn checksum(block: &[u8]) -> [u8; 4] {
    (xxh64(block, 0) as u32).to_be_bytes()
}

/// The blocks of `bytes`. A short or empty last one is the end of the file, so a file that has been cut or extended
/// differs in some block.
fn blocks(bytes: &[u8], is_end: bool) -> impl Iterator<Item = &[u8]> {
    let end = (is_end && bytes.len().is_multiple_of(BLOCK_BYTES)).then_some(&bytes[..0]);
    bytes.chunks(BLOCK_BYTES).chain(end)
}

/// Whether `bytes`, which begin with the block `first`, match the sums that belong to `digest`. `None` if some have
/// no sum and the others match.
pub fn check(
    root: &Fd,
    gfid: &Gfid,
    digest: &[u8; 32],
    first: u64,
    bytes: &[u8],
    is_end: bool,
) -> Option<bool> {
    let sums = root
        .open(path(gfid).as_bytes(), OFlags::RDONLY, Mode::empty())
        .and_then(|file| file.read(first * SUM_BYTES as u64, (bytes.len() / BLOCK_BYTES + 1) * SUM_BYTES));
    let sums = sums.unwrap_or_default();
    let mut sums = sums.as_chunks::<SUM_BYTES>().0.iter();
    let mut is_known = true;
    for (number, block) in (first..).zip(blocks(bytes, is_end)) {
        match sums.next().filter(|sum| sum[..4] == label(digest, number)) {
            Some(sum) if sum[4..] != checksum(block) => return Some(false),
            Some(_) => {}
            None => is_known &= block.is_empty(),
        }
    }
    is_known.then_some(true)
}

pub fn remove(root: &Fd, gfid: &Gfid) {
    // Most files have none, and a scrub removes what is left behind.
    let _ = root.unlink(path(gfid).as_bytes(), AtFlags::empty());
}

pub fn are_kept(root: &Fd) -> bool {
    root.stat(DIRECTORY.as_bytes()).is_ok()
}

/// Gives the copy of a brick at `to` a file's sums, if it has any.
pub fn copy(root: &Fd, to: &Fd, gfid: &Gfid) -> Result<()> {
    let sums = match root.open(path(gfid).as_bytes(), OFlags::RDONLY, Mode::empty()) {
        Err(Errno::NOENT) => return Ok(()),
        opened => opened?,
    };
    let mut writer = Writer::create(to, *gfid)?;
    while let copied @ 1.. = sums.copy(writer.length, &*writer.draft, writer.length, COPY_BYTES)? {
        writer.length += copied as u64;
    }
    writer.put_into_use()
}

/// The files whose gfid begins with `first_byte` and that have sums.
pub fn owners(root: &Fd, first_byte: u8) -> Vec<Gfid> {
    let directory = root.open_directory(directory(first_byte).as_bytes());
    let names = directory.and_then(|it| it.names(|_| true, usize::MAX)).unwrap_or_default();
    names.iter().filter_map(|name| Uuid::try_parse_ascii(name).ok()).map(Uuid::into_bytes).collect()
}

/// Collects the sums of a file that is being hashed. The earlier ones stay in use until [`Self::finish`].
pub struct Writer {
    root: Fd,
    gfid: Gfid,
    draft: Fd,
    length: u64,
}

impl Writer {
    pub fn create(root: &Fd, gfid: Gfid) -> Result<Self> {
        for directory in [DIRECTORY, &directory(gfid[0])] {
            match root.mkdir(directory.as_bytes(), Mode::RWXU) {
                Ok(()) | Err(Errno::EXIST) => {}
                Err(errno) => return Err(errno),
            }
        }
        let draft =
            root.open(DIRECTORY.as_bytes(), OFlags::TMPFILE | OFlags::RDWR, Mode::RUSR | Mode::WUSR)?;
        Ok(Self { root: root.clone(), gfid, draft, length: 0 })
    }

    /// `bytes` must be whole blocks, except at the end.
    pub fn append(&mut self, bytes: &[u8], is_end: bool) -> Result<()> {
        let sums: Vec<u8> = blocks(bytes, is_end).flat_map(|it| [[0; 4], checksum(it)]).flatten().collect();
        self.write(self.length, &sums)?;
        self.length += sums.len() as u64;
        Ok(())
    }

    fn write(&self, offset: u64, sums: &[u8]) -> Result<()> {
        if self.draft.write(offset, sums)? == sums.len() { Ok(()) } else { Err(Errno::NOSPC) }
    }

    /// Labels the sums with the hash of the whole file, and puts them into use.
    pub fn finish(self, digest: &[u8; 32]) -> Result<()> {
        for offset in (0..self.length).step_by(BATCH_BYTES) {
            let mut sums = self.draft.read(offset, BATCH_BYTES)?;
            for (number, sum) in (offset / SUM_BYTES as u64..).zip(sums.as_chunks_mut::<SUM_BYTES>().0) {
                sum[..4].copy_from_slice(&label(digest, number));
            }
            self.write(offset, &sums)?;
        }
        self.put_into_use()
    }

    fn put_into_use(self) -> Result<()> {
        remove(&self.root, &self.gfid);
        self.draft.link(crate::disk::EMPTY_PATH, &*self.root, path(&self.gfid).as_bytes())
    }
}
