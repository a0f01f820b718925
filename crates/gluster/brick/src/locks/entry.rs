//! Entry locks (ENTRYLK) on names in a directory.

use super::Owner;
use super::queue::Lock;

/// A lock that a client takes on a name before it creates, removes or renames the entry.
#[derive(Debug)]
pub struct EntryLock {
    pub owner: Owner,
    /// The locked name. `None` locks all names in the directory.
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
