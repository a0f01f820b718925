//! Locks on names in a directory.

use super::Owner;
use super::queue::Lock;

/// A lock that GlusterFS takes before it changes a name.
#[derive(Debug)]
pub struct EntryLock {
    /// Whose it is.
    pub owner: Owner,
    /// The name; none for all of them.
    pub name: Option<Vec<u8>>,
}

impl Lock for EntryLock {
    fn conflicts(&self, other: &Self) -> bool {
        let is_same = self.name.is_none() || other.name.is_none() || self.name == other.name;
        is_same && self.owner != other.owner
    }
    fn is_of_same_owner(&self, other: &Self) -> bool {
        self.owner == other.owner
    }
}
