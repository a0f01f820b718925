//! The undo file, which has what a [`Plan`] overwrites.
//!
//! It is a `Header`, and then a `Record` and the old content for each block. All numbers are big-endian.

use std::collections::BTreeMap;
use std::io::{self, Read, Seek, Write};

use block::Device;
use gfs2_format::{BlockSize, SUPERBLOCK_OFFSET, Superblock, disk_hash};
use zerocopy::big_endian::{U32, U64};
use zerocopy::{FromBytes, Immutable, IntoBytes};

use crate::draft::Stage;
use crate::guard::Guarded;
use crate::plan::Plan;
use crate::superblock::guarded;

const MAGIC: [u8; 16] = *b"gfs2 undo file\n\0";
const VERSION: u32 = 1;

/// Room for the checksum of each stage's version of a block.
const VERSIONS_MAX: usize = 7;
const _: () = assert!(Stage::ALL.len() <= VERSIONS_MAX);

#[derive(FromBytes, Immutable, IntoBytes)]
#[repr(C)]
struct Header {
    magic: [u8; 16],
    version: U32,
    block_bytes: U32,
    records: U64,
}

#[derive(FromBytes, Immutable, IntoBytes)]
#[repr(C)]
struct Record {
    addr: U64,
    /// The CRC-32 of each content that the block can have during and after the repair. The rest are the old content's.
    versions: [U32; VERSIONS_MAX],
    /// The CRC-32 of the header, the fields above and the old content.
    checksum: U32,
}

impl Record {
    fn expected_checksum(&self, header: &Header, old: &[u8]) -> u32 {
        disk_hash(&[header.as_bytes(), self.addr.as_bytes(), self.versions.as_bytes(), old].concat())
    }
}

#[derive(Debug, thiserror::Error)]
pub enum UndoError {
    #[error("this is not an undo file of fsck.gfs2")]
    Foreign,
    #[error("the undo file has version {0}, which needs a later fsck.gfs2")]
    LaterVersion(u32),
    #[error("the undo file is damaged or incomplete")]
    Damaged,
    #[error("the undo file is for a file system with another UUID")]
    OtherFileSystem,
    #[error("block {0} is neither as before the repair nor as after it: the file system has been used since")]
    Changed(u64),
    #[error("cannot read the undo file: {0}")]
    File(io::Error),
    #[error("cannot read the device: {0}")]
    Device(io::Error),
    #[error("cannot write: {0}. Repeat the command, or repair the file system again")]
    Write(io::Error),
}

/// Writes the undo file for a plan that has not been written yet.
///
/// # Errors
/// If the device cannot be read, or `file` cannot be written.
pub fn save(plan: &Plan<'_>, mut file: impl Write) -> io::Result<()> {
    let draft = plan.draft();
    // A block that the repair leaves alone shows whether a node has written to its journal since.
    let mut blocks = BTreeMap::from_iter(plan.next_log_blocks().iter().map(|addr| (*addr, Vec::new())));
    for version in draft.versions() {
        blocks
            .entry(version.0)
            .or_default()
            .push(disk_hash(&draft.version(version).map_err(io::Error::other)?));
    }
    let block_bytes = U32::new(draft.block_bytes() as u32);
    let records = U64::new(blocks.len() as u64);
    let header = Header { magic: MAGIC, version: U32::new(VERSION), block_bytes, records };
    file.write_all(header.as_bytes())?;
    let mut old = vec![0; draft.block_bytes()];
    for (addr, mut versions) in blocks {
        draft.device().read_at(&mut old, draft.offset(addr))?;
        versions.resize(VERSIONS_MAX, disk_hash(&old));
        let versions = std::array::from_fn(|index| U32::new(versions[index]));
        let mut record = Record { addr: U64::new(addr), versions, checksum: U32::ZERO };
        record.checksum.set(record.expected_checksum(&header, &old));
        file.write_all(record.as_bytes())?;
        file.write_all(&old)?;
    }
    file.flush()
}

/// Puts the old blocks back, and returns their number. After an interruption no node mounts the device, and it can be
/// repeated.
///
/// # Errors
/// Before it writes anything: if the file is damaged or is for another file system or, unless `is_forced`, if the
/// device has changed.
pub fn restore(mut file: impl Read + Seek, device: &dyn Device, is_forced: bool) -> Result<u64, UndoError> {
    let mut superblock: Option<Vec<u8>> = None;
    for_each_block(&mut file, |record, offset, old| {
        let mut now = vec![0; old.len()];
        device.read_at(&mut now, offset).map_err(UndoError::Device)?;
        if offset == SUPERBLOCK_OFFSET {
            // A repair never changes it.
            let uuid = |block: &[u8]| Superblock::read_from_prefix(block).ok().map(|(it, _)| it.uuid);
            if uuid(&now) != uuid(old) {
                return Err(UndoError::OtherFileSystem);
            }
            superblock = Some(old.to_vec());
            if is_guarded_version(&now, old) {
                return Ok(());
            }
        }
        let is_known = is_forced || now == old || record.versions.contains(&U32::new(disk_hash(&now)));
        if is_known { Ok(()) } else { Err(UndoError::Changed(record.addr.get())) }
    })?;
    let superblock = superblock.ok_or(UndoError::Damaged)?;
    Guarded::new(device).map_err(UndoError::Write)?;
    let blocks = for_each_block(&mut file, |_, offset, old| match offset {
        SUPERBLOCK_OFFSET => Ok(()),
        _ => device.write_at(old, offset).map_err(UndoError::Write),
    })?;
    let finish = || {
        device
            .flush()
            .and_then(|()| device.write_at(&superblock, SUPERBLOCK_OFFSET))
            .and_then(|()| device.flush())
    };
    finish().map(|()| blocks).map_err(UndoError::Write)
}

fn is_guarded_version(block: &[u8], of: &[u8]) -> bool {
    Superblock::read(of).is_ok_and(|mut guard| {
        guard.set_lock_proto(&guarded(&guard.lock_proto()));
        block.starts_with(guard.as_bytes())
    })
}

/// Calls `visit` with each record, its byte offset on the device, and its old content.
fn for_each_block(
    mut file: impl Read + Seek,
    mut visit: impl FnMut(&Record, u64, &[u8]) -> Result<(), UndoError>,
) -> Result<u64, UndoError> {
    let unreadable = |why: io::Error| match why.kind() {
        io::ErrorKind::UnexpectedEof => UndoError::Damaged,
        _ => UndoError::File(why),
    };
    file.rewind().map_err(UndoError::File)?;
    let header = read::<Header>(&mut file).map_err(unreadable)?;
    if header.magic != MAGIC {
        return Err(UndoError::Foreign);
    }
    if header.version != VERSION {
        return Err(UndoError::LaterVersion(header.version.get()));
    }
    let mut old = vec![0; BlockSize::new(header.block_bytes.get()).map_err(|_| UndoError::Damaged)?.bytes()];
    for _ in 0..header.records.get() {
        let record = read::<Record>(&mut file).map_err(unreadable)?;
        file.read_exact(&mut old).map_err(unreadable)?;
        let offset = record.addr.get().checked_mul(old.len() as u64);
        let offset = offset.filter(|_| record.checksum == record.expected_checksum(&header, &old));
        visit(&record, offset.ok_or(UndoError::Damaged)?, &old)?;
    }
    match file.read(&mut [0]).map_err(UndoError::File)? {
        0 if header.records != 0 => Ok(header.records.get()),
        _ => Err(UndoError::Damaged),
    }
}

fn read<T: FromBytes + IntoBytes>(file: &mut impl Read) -> io::Result<T> {
    let mut value = T::new_zeroed();
    file.read_exact(value.as_mut_bytes()).map(|()| value)
}
