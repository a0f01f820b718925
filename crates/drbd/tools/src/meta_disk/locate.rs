//! Finds the current internal meta-data on a disk whose size has changed while it was detached.
//!
//! The .lkbd file is only a hint. The kernel's DRBD moves the meta-data without erasing the old superblock, and on
//! the node that did not run `drbdadm resize` without updating that file. Adopting such a copy would forget every
//! write since the move. So a superblock is trusted only if it has `is_erased_on_move`, or if a search of the space
//! behind it finds no later one.

use drbd_format::meta::{
    DiskSizes, LastKnown, Layout, Magic, Placement, SUPER_BLOCK_BYTES, SuperBlock, UUID_JUST_CREATED,
};

use super::{Failed, MetaDisk, last_known, size_text};

const BLOCK_BYTES: u64 = SUPER_BLOCK_BYTES as u64;

/// The search reads the disk in chunks of this size.
const PIECE_BYTES: u64 = 4 << 20;

/// The search stops at this many superblocks of one device.
const FOUND_MAX: usize = 256;

/// A valid superblock, and the position of its meta-data.
pub(super) struct Found {
    pub block: SuperBlock,
    pub layout: Layout,
}

impl Found {
    /// Reads the meta-data that ends where a disk of `bytes` would.
    fn at_size(disk: &MetaDisk, bytes: u64) -> Option<Self> {
        let (block, layout) = disk.read_at_sizes(DiskSizes::of_one(bytes)).ok()?;
        Some(Self { block, layout })
    }

    fn is_trusted(&self) -> bool {
        self.block.extension.is_erased_on_move
    }

    /// The current UUID, without the bit that records the role.
    fn generation(&self) -> u64 {
        self.block.uuids[0] & !1
    }

    fn is_later_than(&self, other: &Self) -> bool {
        let older = other.generation();
        let remembers = self.block.uuids[1..].iter().any(|uuid| uuid & !1 == older);
        self.generation() != older && (remembers || older == UUID_JUST_CREATED)
    }

    fn belongs_to(&self, known: &LastKnown) -> bool {
        known.device_uuid == 0 || known.device_uuid == self.block.device_uuid
    }
}

/// When a disk without meta-data at its end is searched.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum Search {
    /// Only if a superblock is at the last known position. Otherwise the disk is probably a new one.
    IfGrown,
    Always,
}

fn record_of(disk: &MetaDisk) -> Option<LastKnown> {
    if disk.placement != Placement::Internal {
        return None;
    }
    last_known::load(disk.minor?)
}

fn has_grown(disk: &MetaDisk, known: &LastKnown) -> bool {
    known.bytes / BLOCK_BYTES < disk.bytes / BLOCK_BYTES
}

/// Returns this device's superblock at the last known position of a grown disk, whether it is current or not.
pub(super) fn at_last_known(disk: &MetaDisk) -> Option<Found> {
    let known = record_of(disk).filter(|known| has_grown(disk, known))?;
    Found::at_size(disk, known.bytes).filter(|found| found.belongs_to(&known))
}

/// Returns the current meta-data if it is not at the end of the disk. `force` accepts that of another device.
///
/// # Errors
/// If the superblocks do not show which of them is current, or on an I/O error.
pub(super) fn displaced(disk: &MetaDisk, search: Search, force: bool) -> Result<Option<Found>, Failed> {
    let at_end = Found::at_size(disk, disk.bytes);
    let Some(known) = record_of(disk) else {
        let searches = search == Search::Always && at_end.is_none() && disk.placement == Placement::Internal;
        return if searches { without_record(disk, force) } else { Ok(None) };
    };
    if !has_grown(disk, &known) {
        return at_end.map_or(Ok(()), |found| check_not_cut_off(disk, &known, &found)).map(|()| None);
    }
    match (at_end, Found::at_size(disk, known.bytes)) {
        (Some(at_end), Some(recorded)) if recorded.belongs_to(&known) => {
            prefer_to_end(disk, recorded, at_end)
        }
        (Some(_), _) => Ok(None),
        (None, Some(recorded)) if recorded.belongs_to(&known) && recorded.is_trusted() => Ok(Some(recorded)),
        (None, Some(recorded)) if recorded.belongs_to(&known) => {
            let later = search_behind(disk, known.bytes, Some(recorded.block.device_uuid))?;
            latest(disk, [recorded].into_iter().chain(later).collect())
        }
        // A resync of added space copies the superblock that the peer has left behind.
        (None, Some(foreign)) => {
            match latest(disk, search_behind(disk, known.bytes, Some(known.device_uuid))?)? {
                Some(found) => Ok(Some(found)),
                None => Ok(accept_foreign(&known, foreign, force)),
            }
        }
        (None, None) if search == Search::Always => {
            latest(disk, search_behind(disk, known.bytes, Some(known.device_uuid))?)
        }
        (None, None) => Ok(None),
    }
}

/// Searches the whole disk. Nothing says whose a superblock is, and a resync can have copied the peer's into the data,
/// so it is adopted only with `force`.
fn without_record(disk: &MetaDisk, force: bool) -> Result<Option<Found>, Failed> {
    let found = search_behind(disk, 0, None)?;
    if found.iter().any(|other| other.block.device_uuid != found[0].block.device_uuid) {
        return Err(undecided(disk, &found));
    }
    match latest(disk, found)? {
        Some(Found { block, layout }) if !force => {
            let path = disk.path.display();
            let minor = disk.minor.map_or("-".to_owned(), |minor| minor.to_string());
            eprintln!(
                "{path} has meta data for a disk of {} bytes, with the current UUID {:016X}, but this node \
                 has no record of that disk. Nothing was changed.\n\
                 If the disk had that size, run `drbdmeta --force {minor} v08 {path} internal check-resize`.",
                layout.md_offset_bytes + BLOCK_BYTES,
                block.uuids[0]
            );
            Err(Failed { status: 1 })
        }
        found => Ok(found),
    }
}

/// Fails if the disk was shrunk back to a superblock that an online move has left behind.
fn check_not_cut_off(disk: &MetaDisk, known: &LastKnown, at_end: &Found) -> Result<(), Failed> {
    let has_shrunk = known.bytes / BLOCK_BYTES > disk.bytes / BLOCK_BYTES;
    let is_same_device = known.device_uuid != 0 && known.device_uuid == at_end.block.device_uuid;
    let may_be_left_behind = !at_end.is_trusted() && at_end.block.magic == Magic::V84_UNCLEAN;
    if !(has_shrunk && is_same_device && may_be_left_behind) {
        return Ok(());
    }
    let record = disk.minor.map(LastKnown::file_of).unwrap_or_default();
    eprintln!(
        "{} has shrunk from {} to {} bytes, and the meta data at its end may be a copy from before it grew.\n\
         Give the disk its former size again. If you know that this meta data is current, remove {record}.",
        disk.path.display(),
        known.bytes,
        disk.bytes
    );
    Err(Failed { status: 1 })
}

/// Returns `recorded` if it is current although the disk has a superblock at its end too. That happens if the disk
/// has been as large before, or if a move was interrupted.
fn prefer_to_end(disk: &MetaDisk, recorded: Found, at_end: Found) -> Result<Option<Found>, Failed> {
    let is_same_device = recorded.block.device_uuid == at_end.block.device_uuid;
    if is_same_device && at_end.is_later_than(&recorded) {
        Ok(None)
    } else if is_same_device && recorded.is_trusted() {
        Ok(Some(recorded))
    } else if recorded.is_trusted() || recorded.is_later_than(&at_end) {
        Err(undecided(disk, &[recorded, at_end]))
    } else {
        Ok(None)
    }
}

fn accept_foreign(known: &LastKnown, foreign: Found, force: bool) -> Option<Found> {
    eprintln!(
        "Last known and found uuid differ!?\n{:016X} != {:016X}",
        known.device_uuid, foreign.block.device_uuid
    );
    if !force {
        eprintln!("You may --force me to ignore that.");
        return None;
    }
    eprintln!("You --force'ed me to ignore that.");
    Some(foreign)
}

/// Returns the superblocks of one device, or of any, that lie behind the end of a disk of `former_bytes`, in ascending order.
fn search_behind(disk: &MetaDisk, former_bytes: u64, device_uuid: Option<u64>) -> Result<Vec<Found>, Failed> {
    /// A shorter search ends before anyone wonders about it.
    const ANNOUNCED_BYTES: u64 = 1 << 30;
    let start = former_bytes / BLOCK_BYTES * BLOCK_BYTES;
    let end = disk.bytes / BLOCK_BYTES * BLOCK_BYTES;
    if end - start >= ANNOUNCED_BYTES {
        eprintln!(
            "Reading {} of {} to find the latest meta data",
            size_text((end - start) >> 10),
            disk.path.display()
        );
    }
    let mut found = Vec::new();
    let mut piece = Vec::new();
    for offset in (start..end).step_by(PIECE_BYTES as usize) {
        piece.resize(PIECE_BYTES.min(end - offset) as usize, 0);
        disk.read_at(&mut piece, offset)?;
        for (number, bytes) in (1..).zip(piece.chunks(SUPER_BLOCK_BYTES)) {
            if SuperBlock::decode(bytes)
                .is_ok_and(|block| device_uuid.is_none_or(|uuid| block.device_uuid == uuid))
            {
                found.extend(Found::at_size(disk, offset + number * BLOCK_BYTES));
            }
        }
        if found.len() > FOUND_MAX {
            return Err(undecided(disk, &found));
        }
    }
    Ok(found)
}

/// Returns the last of a device's superblocks, unless an earlier one may be the current one.
fn latest(disk: &MetaDisk, mut found: Vec<Found>) -> Result<Option<Found>, Failed> {
    let Some(last) = found.pop() else { return Ok(None) };
    let is_superseded = |other: &Found| {
        last.is_later_than(other)
            || last.generation() == other.generation()
            || last.is_trusted() && !other.is_trusted()
    };
    if found.iter().all(is_superseded) {
        return Ok(Some(last));
    }
    found.push(last);
    Err(undecided(disk, &found))
}

fn undecided(disk: &MetaDisk, found: &[Found]) -> Failed {
    let path = disk.path.display();
    eprintln!("{path} has several superblocks, and they do not show which is current. Nothing was changed.");
    for Found { block, layout } in found {
        let number = layout.md_offset_bytes / BLOCK_BYTES;
        eprintln!(
            "  block {number}: current UUID {:016X}, size {} sectors",
            block.uuids[0], block.la_size_sectors
        );
    }
    eprintln!(
        "Compare them with `drbdadm get-gi` on the peer. If the disk has only ever grown, the last is current.\n\
         Erase the others with `dd if=/dev/zero of={path} bs=4096 count=1 conv=fsync seek=BLOCK`, \
         and run `drbdadm check-resize`."
    );
    Failed { status: 1 }
}
