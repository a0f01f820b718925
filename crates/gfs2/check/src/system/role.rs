//! The inodes that every file system needs, and what each must be like.

use std::collections::HashSet;
use std::fmt;
use std::ops::RangeInclusive;

use gfs2_format::dinode::{FileType, Flags};
use gfs2_format::quota::{InumRange, QuotaChange, StatfsChange};
use gfs2_format::{BlockKind, HEADER_BYTES};
use zerocopy::FromBytes;

use crate::block_map::BlockMap;
use crate::directory;
use crate::draft::Draft;
use crate::error::Result;
use crate::inode::Inode;

/// The payload format of the `rindex` file (`GFS2_FORMAT_RI`).
pub(super) const RINDEX_FORMAT: u32 = 1100;
/// The payload format of the `quota` file (`GFS2_FORMAT_QU`).
pub(super) const QUOTA_FORMAT: u32 = 1500;

pub(super) const JOURNAL_BYTES: RangeInclusive<u64> = 8 << 20..=1 << 30;
pub(super) const QUOTA_CHANGE_BYTES: RangeInclusive<u64> = 1 << 20..=64 << 20;

/// Each comes after its directory. The numbers are journal IDs.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub(crate) enum Role {
    Root,
    Master,
    Jindex,
    PerNode,
    Inum,
    Statfs,
    Rindex,
    Quota,
    InumRange(u32),
    StatfsChange(u32),
    QuotaChange(u32),
    Journal(u32),
}

impl fmt::Display for Role {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Root => out.write_str("the root directory"),
            Self::Master => out.write_str("the master directory"),
            Self::Jindex => out.write_str("jindex"),
            Self::PerNode => out.write_str("per_node"),
            Self::Inum => out.write_str("inum"),
            Self::Statfs => out.write_str("statfs"),
            Self::Rindex => out.write_str("rindex"),
            Self::Quota => out.write_str("quota"),
            Self::InumRange(jid) => write!(out, "inum_range{jid}"),
            Self::StatfsChange(jid) => write!(out, "statfs_change{jid}"),
            Self::QuotaChange(jid) => write!(out, "quota_change{jid}"),
            Self::Journal(jid) => write!(out, "journal{jid}"),
        }
    }
}

impl Role {
    pub const DIRECTORIES: [Self; 4] = [Self::Root, Self::Master, Self::Jindex, Self::PerNode];
    pub const SHARED_FILES: [Self; 4] = [Self::Inum, Self::Statfs, Self::Rindex, Self::Quota];

    pub const fn of_node(jid: u32) -> [Self; 4] {
        [Self::InumRange(jid), Self::StatfsChange(jid), Self::QuotaChange(jid), Self::Journal(jid)]
    }

    /// The directory that has its name.
    pub const fn parent(self) -> Option<Self> {
        match self {
            Self::Root | Self::Master => None,
            Self::Jindex | Self::PerNode | Self::Inum | Self::Statfs | Self::Rindex | Self::Quota => {
                Some(Self::Master)
            }
            Self::InumRange(_) | Self::StatfsChange(_) | Self::QuotaChange(_) => Some(Self::PerNode),
            Self::Journal(_) => Some(Self::Jindex),
        }
    }

    /// `gfs2_jadd` on early kernels has made the files of `per_node` without the flag.
    pub fn needs_system_flag(self) -> bool {
        self != Self::Root && self.parent() != Some(Self::PerNode)
    }

    /// The role that an inode's content shows. A journal does not show its ID.
    pub fn shown_by(draft: &Draft<'_>, inode: &Inode) -> Result<Option<Self>> {
        if inode.dinode().is_directory() {
            let mut by_names = None;
            let parent = directory::read(draft, inode, &[], |entry| match &*entry.name {
                b"journal0" => by_names = Some(Self::Jindex),
                b"statfs_change0" => by_names = Some(Self::PerNode),
                b"rindex" | b"jindex" => by_names = Some(Self::Master),
                _ => {}
            })?
            .parent;
            let is_top = parent == Some(inode.inum());
            return Ok(match inode.has_flag(Flags::SYSTEM) {
                true => by_names.or(is_top.then_some(Self::Master)),
                false => is_top.then_some(Self::Root),
            });
        }
        Ok(match inode.dinode().payload_format.get() {
            RINDEX_FORMAT => Some(Self::Rindex),
            QUOTA_FORMAT => Some(Self::Quota),
            _ if JOURNAL_BYTES.contains(&inode.dinode().size.get()) => {
                let first = BlockKind::of(&draft.read(BlockMap::read(draft, inode, 1)?.content[0])?);
                // After the first lap, any block of a journal can be the copy of some other.
                let is_journal = first == Some(BlockKind::LogHeader)
                    || inode.has_flag(Flags::SYSTEM) && first != Some(BlockKind::QuotaChange);
                is_journal.then_some(Self::Journal(0))
            }
            _ => None,
        })
    }

    /// Whether an inode can serve in this role, whatever its flags.
    pub fn fits(self, draft: &Draft<'_>, inode: &Inode) -> Result<bool> {
        let dinode = inode.dinode();
        let size = inode.dinode().size.get();
        let is_record = |bytes: usize| dinode.is_stuffed() && size == bytes as u64;
        let content = || BlockMap::read(draft, inode, size >> draft.geometry().block.shift());
        Ok(match self {
            Self::Root | Self::Master | Self::Jindex | Self::PerNode => dinode.is_directory(),
            _ if dinode.file_type() != Some(FileType::Regular) => false,
            Self::Rindex | Self::Quota => true,
            Self::Inum => is_record(size_of::<u64>()),
            Self::Statfs | Self::StatfsChange(_) => is_record(size_of::<StatfsChange>()),
            Self::InumRange(_) => is_record(size_of::<InumRange>()),
            Self::Journal(_) => JOURNAL_BYTES.contains(&size) && !content()?.has_holes(),
            Self::QuotaChange(_) if QUOTA_CHANGE_BYTES.contains(&size) && size.is_multiple_of(1 << 20) => {
                has_sound_quota_changes(draft, &content()?.content)?
            }
            Self::QuotaChange(_) => false,
        })
    }
}

/// The kernel crashes on two changes for one ID.
fn has_sound_quota_changes(draft: &Draft<'_>, blocks: &[u64]) -> Result<bool> {
    let mut ids = HashSet::new();
    for addr in blocks {
        let block = draft.read(*addr)?;
        let records = block[HEADER_BYTES..].as_chunks::<{ size_of::<QuotaChange>() }>().0.iter();
        let mut changes =
            records.flat_map(|bytes| QuotaChange::read_from_bytes(bytes)).filter(|record| record.change != 0);
        let is_sound =
            |record: QuotaChange| record.flags <= 1 && record.id != u32::MAX && ids.insert(record.quota_id());
        if BlockKind::of(&block) != Some(BlockKind::QuotaChange) || !changes.all(is_sound) {
            return Ok(false);
        }
    }
    Ok(true)
}
