//! The entries of a subvolume's copy of a directory.

use gluster_format::brick::ANONYMOUS_INODE_DIR_PREFIX;
use gluster_format::dict::{Dict, Value};
use gluster_format::fop::{Entry, EntryPlus};
use gluster_format::iatt::Iatt;

use crate::inode::{DIRECTORY, RequestedXattrs, is_link, kind};
use crate::layout::{LINK, MIGRATION_RECORD};

/// The size of a brick's reply to READDIR and READDIRP.
pub(crate) const READDIR_BYTES: u32 = 128 << 10;

/// The `d_type` of a directory.
pub const DT_DIR: u32 = 4;

/// Whether a name is `.`, `..` or that of the anonymous inode directory, which listings hide.
pub fn is_private_name(name: &[u8]) -> bool {
    matches!(name, b"." | b"..") || name.starts_with(ANONYMOUS_INODE_DIR_PREFIX.as_bytes())
}

/// The xattrs that a READDIRP must request for [`ListedEntry::new`].
pub(crate) fn listing_xdata(requested: &[&'static str]) -> Dict<'static> {
    let keys = [LINK, MIGRATION_RECORD].iter().chain(requested);
    keys.map(|key| (key.as_bytes(), Value::Uint(256))).collect()
}

#[derive(Debug, Default)]
pub struct ListedEntry {
    pub name: Vec<u8>,
    /// The file type, as `d_type` of readdir(3).
    pub kind: u32,
    /// Zeros in a listing of names alone.
    pub attributes: Iatt,
    has_link_to: bool,
    has_migration_record: bool,
    pub requested: RequestedXattrs,
}

impl ListedEntry {
    pub fn new(entry: EntryPlus<'_>, copy: usize, requested: &[&'static str]) -> Self {
        Self {
            name: entry.name.to_vec(),
            kind: entry.kind,
            has_link_to: entry.values.contains(LINK),
            has_migration_record: entry.values.contains(MIGRATION_RECORD),
            requested: RequestedXattrs::new(requested, [(copy, &entry.values)], false),
            attributes: entry.attributes,
        }
    }

    pub fn is_directory(&self) -> bool {
        self.kind == DT_DIR || kind(self.attributes.mode) == DIRECTORY
    }

    pub fn is_link_file(&self) -> bool {
        self.has_link_to && is_link(&self.attributes)
    }

    /// Whether the entry is the source or destination of a migration, which may be abandoned.
    pub fn is_in_migration(&self) -> bool {
        self.has_migration_record || self.has_link_to && !is_link(&self.attributes)
    }

    pub fn bare(entry: &Entry<'_>) -> Self {
        Self { name: entry.name.to_vec(), kind: entry.kind, ..Self::default() }
    }
}
