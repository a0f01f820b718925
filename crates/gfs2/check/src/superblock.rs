//! Reads the superblock, and replaces what is damaged in it.

use block::Device;
use gfs2_format::dinode::Dinode;
use gfs2_format::{BlockKind, BlockSize, Inum, SUPERBLOCK_OFFSET, Superblock};
use zerocopy::{FromZeros, IntoBytes};

use crate::draft::{Draft, Stage};
use crate::error::{Error, Result};
use crate::report::Report;

/// Later versions of gfs2-utils may use these. Higher numbers are damage.
const LATER_FORMATS: std::ops::RangeInclusive<u32> = 1803..=1899;

/// How much of the device is searched for an inode: a resource group of the largest size, and the next one's start.
const SEARCH_BYTES_MAX: u64 = 3 << 30;
const SEARCH_CHUNK_BYTES: u64 = 1 << 20;
const SECTOR_BYTES: usize = 512;

/// So many inodes settle the block size. The copy of one in a journal can fit a wrong size by chance.
const WITNESSES: usize = 8;

const PROTOCOLS: [&str; 2] = ["lock_dlm", "lock_nolock"];

/// Returns a valid superblock with all that could be kept of the stored one. Its two directories are not checked.
pub(crate) fn read(device: &dyn Device, report: &Report<'_>) -> Result<Superblock> {
    let mut stored = Superblock::new_zeroed();
    if device.size_bytes() < SUPERBLOCK_OFFSET + BlockSize::DEFAULT.bytes() as u64 {
        return Err(Error::NotGfs2);
    }
    device
        .read_at(stored.as_mut_bytes(), SUPERBLOCK_OFFSET)
        .map_err(|source| Error::Read { block: 0, source })?;
    let mut superblock = match Superblock::read(stored.as_bytes()) {
        Ok(valid) => confirm_block_size(device, report, valid)?,
        Err(_)
            if BlockKind::of(stored.as_bytes()).is_some()
                && LATER_FORMATS.contains(&stored.fs_format.get()) =>
        {
            return Err(Error::LaterFormat(stored.fs_format.get()));
        }
        Err(why) => {
            let format = Some(stored.fs_format.get()).filter(|format| Superblock::FORMATS.contains(format));
            let block = find_block_size(device, report)?;
            let format = format.unwrap_or(*Superblock::FORMATS.end());
            report.damage(format_args!("{why}; rebuilding it, with blocks of {} bytes", block.bytes()));
            rebuilt(&stored, block, format)
        }
    };
    let protocol = superblock.lock_proto();
    if let Some(unguarded) = PROTOCOLS.into_iter().find(|known| guarded(known) == protocol) {
        report.damage("superblock: an earlier repair was interrupted; finishing it");
        superblock.set_lock_proto(unguarded);
    } else if !PROTOCOLS.contains(&protocol.as_str()) {
        // With `lock_nolock`, two nodes could mount it at once.
        report.damage("superblock: the lock protocol is lost; setting lock_dlm. Check the lock table with `tunegfs2 -l`");
        superblock.set_lock_proto("lock_dlm");
    }
    Ok(superblock)
}

/// Neither the kernel nor Lockstep mounts a file system with such a protocol.
pub(crate) fn guarded(protocol: &str) -> String {
    protocol.replacen("lock_", "fsck_", 1)
}

/// Whether one of the superblock's two directories is at its address, if blocks have this size.
fn fits(device: &dyn Device, superblock: &Superblock, size: BlockSize) -> Result<bool> {
    for inum in [superblock.root_dir, superblock.master_dir] {
        let block = inum.addr.get();
        if block >= device.size_bytes() >> size.shift() {
            continue;
        }
        let mut sector = [0; SECTOR_BYTES];
        device.read_at(&mut sector, block << size.shift()).map_err(|source| Error::Read { block, source })?;
        if BlockKind::of(&sector) == Some(BlockKind::Dinode)
            && Dinode::from_block(&sector).is_ok_and(|dinode| dinode.num.addr == inum.addr)
        {
            return Ok(true);
        }
    }
    Ok(false)
}

/// A wrong block size can look valid, and every file would then seem to be damaged.
fn confirm_block_size(device: &dyn Device, report: &Report<'_>, stored: Superblock) -> Result<Superblock> {
    if fits(device, &stored, stored.block_size())? {
        return Ok(stored);
    }
    for size in [512, 1024, 2048, 4096].into_iter().filter_map(|bytes| BlockSize::new(bytes).ok()) {
        if fits(device, &stored, size)? {
            report.damage(format_args!(
                "superblock: no directory is where blocks of {} bytes put it; rebuilding it, with blocks of {} bytes",
                stored.block_size().bytes(),
                size.bytes()
            ));
            return Ok(rebuilt(&stored, size, stored.fs_format.get()));
        }
    }
    Ok(stored)
}

fn rebuilt(stored: &Superblock, block: BlockSize, format: u32) -> Superblock {
    let new = Superblock::new(block, format, stored.master_dir, stored.root_dir, stored.uuid);
    Superblock { lock_proto: stored.lock_proto, lock_table: stored.lock_table, ..new }
}

/// An inode records its own block number, and so tells the block size by its place.
fn find_block_size(device: &dyn Device, report: &Report<'_>) -> Result<BlockSize> {
    let end = device.size_bytes().min(SEARCH_BYTES_MAX);
    let mut shown: Vec<BlockSize> = Vec::new();
    let votes = |shown: &[BlockSize], size: BlockSize| shown.iter().filter(|other| **other == size).count();
    for start in (SUPERBLOCK_OFFSET..end).step_by(SEARCH_CHUNK_BYTES as usize) {
        report.progress("Searching for the block size", start, end)?;
        let mut chunk = vec![0; SEARCH_CHUNK_BYTES.min(end - start) as usize];
        let block = start >> BlockSize::DEFAULT.shift();
        device.read_at(&mut chunk, start).map_err(|source| Error::Read { block, source })?;
        let sizes =
            chunk.as_chunks::<SECTOR_BYTES>().0.iter().zip((start..).step_by(SECTOR_BYTES)).filter_map(
                |(sector, offset)| {
                    BlockKind::of(sector).filter(|kind| *kind == BlockKind::Dinode)?;
                    let addr = Dinode::from_block(sector).ok()?.num.addr.get();
                    let bytes = offset.checked_div(addr).filter(|bytes| bytes * addr == offset)?;
                    BlockSize::new(bytes.try_into().ok()?).ok()
                },
            );
        for size in sizes {
            shown.push(size);
            if votes(&shown, size) == WITNESSES {
                return Ok(size);
            }
        }
    }
    shown.iter().copied().max_by_key(|size| votes(&shown, *size)).ok_or(Error::NotGfs2)
}

/// Brackets the repairs with a superblock that keeps nodes from mounting, and the final one.
pub(crate) fn write(draft: &Draft<'_>, superblock: Superblock, master_dir: Inum, root_dir: Inum) -> Result {
    let last = Superblock { master_dir, root_dir, ..superblock };
    let mut guard = last;
    guard.set_lock_proto(&guarded(&last.lock_proto()));
    draft.write(Stage::Guard, draft.superblock_addr(), guard.as_bytes())?;
    draft.write(Stage::Done, draft.superblock_addr(), last.as_bytes())
}
