//! The entries of a directory.

use std::collections::{BTreeMap, HashMap};
use std::ffi::{OsStr, OsString};

/// A directory's entries in creation order. Each keeps its readdir offset while others change, so a listing
/// in several requests returns every unchanged entry once.
#[derive(Debug, Default)]
pub struct Entries {
    by_name: HashMap<OsString, (u64, u64)>,
    by_offset: BTreeMap<u64, (OsString, u64)>,
    last_offset: u64,
}

/// The readdir offsets up to this value belong to `.` and `..`.
const RESERVED_OFFSETS: u64 = 2;

impl Entries {
    /// Returns the inode number of the entry `name`.
    pub fn get(&self, name: &OsStr) -> Option<u64> {
        self.by_name.get(name).map(|&(_, node)| node)
    }

    /// Adds an entry, replacing any existing one of the same name.
    pub fn insert(&mut self, name: &OsStr, node: u64) {
        self.remove(name);
        self.last_offset = self.last_offset.max(RESERVED_OFFSETS) + 1;
        self.by_name.insert(name.to_owned(), (self.last_offset, node));
        self.by_offset.insert(self.last_offset, (name.to_owned(), node));
    }

    /// Removes an entry and returns its inode number.
    pub fn remove(&mut self, name: &OsStr) -> Option<u64> {
        let (offset, node) = self.by_name.remove(name)?;
        self.by_offset.remove(&offset);
        Some(node)
    }

    /// Returns whether the directory has no entries besides `.` and `..`.
    pub fn is_empty(&self) -> bool {
        self.by_name.is_empty()
    }

    /// Iterates over the offset, name and inode of each entry after the readdir offset `offset`.
    pub fn after(&self, offset: u64) -> impl Iterator<Item = (u64, &OsStr, u64)> {
        self.by_offset.range(offset + 1..).map(|(&offset, (name, node))| (offset, name.as_os_str(), *node))
    }
}
