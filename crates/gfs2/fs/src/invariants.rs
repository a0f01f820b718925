//! What the owners of state share for checking their invariants. The checks run only under `debug_assertions`, and none
//! depends on the disk's contents being valid.

/// A debug build also serves large caches, so a larger structure is checked only where a step has touched it.
const FULL_CHECK_ENTRIES_MAX: usize = 256;

/// Whether to check all entries of a structure that has this many.
pub(crate) fn checks_all(entries: usize) -> bool {
    cfg!(debug_assertions) && entries <= FULL_CHECK_ENTRIES_MAX
}
