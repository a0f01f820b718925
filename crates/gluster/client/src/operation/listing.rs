//! The entries of a subvolume's copy of a directory.

use gluster_format::dict::{Dict, Value};
use gluster_format::fop::{Entry, EntryPlus};
use gluster_format::iatt::Iatt;

use crate::inode::RequestedXattrs;
use crate::layout::{LINK, MIGRATION_RECORD};

/// The size of a brick's reply to READDIR and READDIRP.
pub(crate) const READDIR_BYTES: u32 = 128 << 10;

/// The xattrs that a READDIRP must request for [`ListedEntry::new`].
pub(crate) fn listing_xdata(requested: &[&'static str]) -> Dict<'static> {
    let keys = [LINK, MIGRATION_RECORD].iter().chain(requested);
    keys.map(|key| (key.as_bytes(), Value::Uint(256))).collect()
}

#[derive(Debug, Default)]
pub(crate) struct ListedEntry {
    pub name: Vec<u8>,
    /// The file type, as `d_type` of readdir(3).
    pub kind: u32,
    /// Zeros in a listing of names alone.
    pub attributes: Iatt,
    pub has_link_to: bool,
    pub has_migration_record: bool,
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

    pub fn bare(entry: &Entry<'_>) -> Self {
        Self { name: entry.name.to_vec(), kind: entry.kind, ..Self::default() }
    }
}
