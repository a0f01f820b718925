//! Replays the dirty journals, and clears those that are damaged.

use std::cell::OnceCell;

use gfs2_format::log::{LogHeader, UNMOUNT, USERSPACE};
use gfs2_fs::{Extent, Journal, JournalError};

use crate::block_map::BlockMap;
use crate::draft::{Draft, Stage};
use crate::error::{Error, Result};
use crate::inode::Inode;
use crate::report::{FindingKind, Report};

const READ_BYTES_MAX: u64 = 128 << 10;

/// Higher sequence numbers could overflow.
const SEQUENCE_MAX: u64 = 1 << 63;

/// What is left to do to a journal once its blocks are known to be its own.
pub(crate) enum Ending {
    Clean(LogHeader),
    /// It needs an unmount header after this one.
    Replayed(LogHeader),
    /// All its blocks become unmount headers, with sequence numbers above this one.
    Damaged(u64),
}

/// Maps a journal whose size is valid.
fn open(draft: &Draft<'_>, jid: u32, inode: &Inode) -> Result<Option<Journal>> {
    Ok(with_content(draft, jid, inode, &content_of(draft, inode)?))
}

fn content_of(draft: &Draft<'_>, inode: &Inode) -> Result<Vec<u64>> {
    Ok(BlockMap::read(draft, inode, inode.dinode().size.get() >> draft.geometry().block.shift())?.content)
}

fn with_content(draft: &Draft<'_>, jid: u32, inode: &Inode, content: &[u64]) -> Option<Journal> {
    let size = inode.dinode().size.get();
    let block = draft.geometry().block;
    let extents = content.chunk_by(|one, next| *one != 0 && one + 1 == *next).scan(0, |logical, run| {
        let physical = Some(run[0]).filter(|addr| *addr != 0);
        let blocks = run.len() as u64;
        Some(Extent { logical: std::mem::replace(logical, *logical + blocks), physical, blocks })
    });
    Journal::new(jid, inode.addr(), size, block, &Vec::from_iter(extents)).ok()
}

/// Returns the newest log header, and whether the sequence numbers rise all the way around to it.
fn survey(draft: &Draft<'_>, report: &Report<'_>, journal: &Journal) -> Result<(Option<LogHeader>, bool)> {
    let shift = draft.geometry().block.shift();
    let blocks = u64::from(journal.blocks);
    let mut head: Option<LogHeader> = None;
    let mut descents: u32 = 0;
    let mut ends: Option<(u64, u64)> = None;
    let mut at: u32 = 0;
    let mut torn: Option<LogHeader> = None;
    let mut buffer = vec![0; READ_BYTES_MAX as usize];
    while at < journal.blocks {
        report.progress("Checking the journals", at.into(), blocks)?;
        for (offset, len) in
            journal.byte_ranges(at.into(), (READ_BYTES_MAX >> shift).min(blocks - u64::from(at)))
        {
            draft.read_into(offset >> shift, &mut buffer[..len])?;
            for block in buffer[..len].chunks(draft.block_bytes()) {
                if let Ok(header) = LogHeader::read(block, at) {
                    let sequence = header.sequence.get();
                    descents += u32::from(ends.is_some_and(|(_, last)| sequence <= last));
                    ends = Some((ends.map_or(sequence, |(first, _)| first), sequence));
                    head = head.filter(|head| head.sequence > sequence).or(Some(header));
                } else if let Ok(header) = LogHeader::read_without_crc(block, at) {
                    torn = torn.filter(|torn| torn.sequence > header.sequence).or(Some(header));
                }
                at += 1;
            }
        }
    }
    // The step from the last header to the first closes the ring.
    descents += u32::from(ends.is_some_and(|(first, last)| first <= last));
    let head = head.filter(|head| head.sequence < SEQUENCE_MAX);
    // A header is written only once its transaction is on the disk, so even a damaged one proves a commit.
    let commits = |torn: &LogHeader| {
        head.is_some_and(|head| torn.sequence == head.sequence + 1) && torn.flags.get() & UNMOUNT == 0
    };
    Ok((torn.filter(commits).or(head), descents == 1))
}

/// Replays a journal in the draft if it is dirty.
pub(crate) fn recover(draft: &Draft<'_>, report: &Report<'_>, jid: u32, inode: &Inode) -> Result<Ending> {
    let Some(journal) = open(draft, jid, inode)? else { return Ok(Ending::Damaged(0)) };
    let (Some(head), is_ordered) = survey(draft, report, &journal)? else {
        report.damage(format_args!("journal{jid}: it has no valid log header; clearing it"));
        return Ok(Ending::Damaged(0));
    };
    let is_dirty = head.flags.get() & UNMOUNT == 0;
    if is_dirty && !replay(draft, report, &journal, &head)? {
        return Ok(Ending::Damaged(head.sequence.get()));
    }
    if !is_ordered {
        report.damage(format_args!("journal{jid}: its log headers are out of order; clearing it"));
        return Ok(Ending::Damaged(head.sequence.get()));
    }
    Ok(if is_dirty { Ending::Replayed(head) } else { Ending::Clean(head) })
}

/// Returns whether the whole log could be replayed.
fn replay(draft: &Draft<'_>, report: &Report<'_>, journal: &Journal, head: &LogHeader) -> Result<bool> {
    let jid = journal.jid;
    report.found(FindingKind::DirtyJournal, format_args!("journal{jid}: it is dirty; replaying it"));
    let first_damage = OnceCell::new();
    let skip = |error: JournalError| match error {
        JournalError::Corrupt { damage, .. } => {
            first_damage.get_or_init(|| damage);
            Ok(())
        }
        error => Err(error),
    };
    let (damage, lost) = match journal.replay_despite(&draft.in_stage(Stage::Replay), head, &skip) {
        Ok(stats) => {
            let unknown = stats.unknown;
            if unknown > 0 {
                report.damage(format_args!(
                    "journal{jid}: {unknown} log descriptors have a wrong type; their changes are lost"
                ));
            }
            (first_damage.into_inner(), "the changes in its damaged blocks are lost")
        }
        Err(JournalError::Corrupt { damage, .. }) => (Some(damage), "all its changes are lost"),
        Err(JournalError::Disk { source, .. }) => return Err(cause(source)),
    };
    damage
        .iter()
        .for_each(|damage| report.damage(format_args!("journal{jid}: {damage}; clearing it, so {lost}")));
    Ok(damage.is_none())
}

/// Replays a journal whose block map has holes, and which is therefore replaced afterwards.
pub(crate) fn salvage(draft: &Draft<'_>, report: &Report<'_>, jid: u32, inode: &Inode) -> Result {
    let stated = content_of(draft, inode)?;
    let Some(journal) = with_content(draft, jid, inode, &without_holes(draft, &stated)) else {
        return Ok(());
    };
    let (Some(head), true) = survey(draft, report, &journal)? else { return Ok(()) };
    if head.flags.get() & UNMOUNT != 0 || may_hide_newer(draft, &journal, &stated, &head)? {
        return Ok(());
    }
    replay(draft, report, &journal, &head)?;
    // Only the head is known to be the journal's own block, so that becomes the unmount header.
    let at = head.block.get();
    let sequence = head.sequence.get() + 1;
    let addr = journal.address(at);
    let clean = LogHeader::new(jid, sequence, UNMOUNT | USERSPACE, 0, at, addr, inode.addr());
    draft.write(Stage::Recovered, addr, &clean.into_block(draft.block_bytes()))
}

/// Guesses the blocks of holes from their neighbours, because journals are nearly contiguous. A hole stays if its guess is
/// off the device.
fn without_holes(draft: &Draft<'_>, stated: &[u64]) -> Vec<u64> {
    let first = stated.iter().position(|addr| *addr != 0).unwrap_or(0);
    let before_start = stated[first].saturating_sub(first as u64 + 1);
    let guess = |previous: &mut u64, addr: &u64| {
        *previous = if *addr == 0 { *previous + 1 } else { *addr };
        Some(if draft.blocks().contains(previous) { *previous } else { 0 })
    };
    stated.iter().scan(before_start, guess).collect()
}

/// Whether a hole that was guessed wrongly could hide a later header. Replaying an older log would undo later changes.
fn may_hide_newer(draft: &Draft<'_>, journal: &Journal, stated: &[u64], head: &LogHeader) -> Result<bool> {
    let mut is_in_doubt = false;
    for at in (1..journal.blocks).map(|step| (head.block.get() + step) % journal.blocks) {
        let is_guessed = stated[at as usize] == 0;
        if LogHeader::read(&draft.read(journal.address(at))?, at).is_ok() {
            // A header records its position, so finding one confirms a guess.
            return Ok(is_in_doubt && !is_guessed);
        }
        is_in_doubt |= is_guessed;
    }
    Ok(is_in_doubt)
}

/// The draft's own error, which it has wrapped as a device.
fn cause(error: std::io::Error) -> Error {
    error.downcast().unwrap_or_else(Error::Scratch)
}

/// Block `index` of a clean journal whose last block is its head.
pub(crate) fn clean_block(draft: &Draft<'_>, journal: u64, base: u64, index: u64, addr: u64) -> Vec<u8> {
    LogHeader::new(0, base + index + 1, UNMOUNT | USERSPACE, 0, index as u32, addr, journal)
        .into_block(draft.block_bytes())
}

/// Makes a journal clean, and returns the address of the block that a mount writes first. A new one has no `ending`.
pub(crate) fn finish(draft: &Draft<'_>, jid: u32, inode: &Inode, ending: Option<&Ending>) -> Result<u64> {
    let journal = open(draft, jid, inode)?.ok_or(Error::Endless)?;
    let head = match ending {
        None => None,
        Some(Ending::Clean(head)) => Some(*head),
        Some(Ending::Replayed(head)) => match journal.mark_clean(&draft.in_stage(Stage::Recovered), head) {
            Ok(head) => Some(head),
            Err(JournalError::Disk { source, .. }) => return Err(cause(source)),
            Err(JournalError::Corrupt { .. }) => return Err(Error::Endless),
        },
        Some(Ending::Damaged(base)) => {
            for (index, addr) in (0..journal.blocks).map(|index| (index, journal.address(index))) {
                draft.write(
                    Stage::Recovered,
                    addr,
                    &clean_block(draft, inode.addr(), *base, index.into(), addr),
                )?;
            }
            None
        }
    };
    Ok(journal.address(head.map_or(0, |head| (head.block.get() + 1) % journal.blocks)))
}
