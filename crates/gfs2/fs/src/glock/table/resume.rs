//! The transitions for glocks that a previous daemon of the mount held. What the kernel has cached under them is
//! unknown, so the worst is assumed.

use std::collections::BTreeMap;

use super::{Glock, GlockTable, PageCacheState};
use crate::glock::name::{LockKind, LockMode, LockName};

impl GlockTable {
    /// Enters the previous daemon's glocks, after its mappings. Returns the inodes that the kernel may reference.
    pub fn inherit(&mut self, held: &BTreeMap<LockName, LockMode>, root: u64) -> Vec<u64> {
        for (name, mode) in held {
            let is_inode = name.kind == LockKind::Inode;
            let is_referenced = is_inode && held.contains_key(&LockName::iopen(name.number));
            let is_visible = is_referenced || *name == LockName::inode(root);
            // A mapped file has pages only under EX. Its reads would wait for their own invalidation otherwise.
            let may_have_pages =
                is_referenced && (*mode == LockMode::Exclusive || !self.is_mapped(name.number));
            let glock = Glock {
                mode: Some(*mode),
                is_cached_by_kernel: is_inode,
                page_cache: if may_have_pages { PageCacheState::Cached } else { PageCacheState::Empty },
                has_unknown_lookups: name.kind == LockKind::Iopen,
                has_unknown_pages: may_have_pages,
                // A freeze would keep the resent requests from completing.
                awaits_resends: is_visible && *mode == LockMode::Exclusive || *name == LockName::FREEZE,
                ..Glock::default()
            };
            self.glocks.insert(*name, glock);
            self.check_invariants(*name);
        }
        held.keys().filter(|name| name.kind == LockKind::Iopen).map(|name| name.number).collect()
    }

    /// Allows all inherited glocks to be demoted.
    pub fn end_resends(&mut self) {
        self.glocks.values_mut().for_each(|glock| glock.awaits_resends = false);
    }

    /// Returns whether the kernel may have lookups of the inode that this daemon has not counted.
    pub fn has_inherited_lookups(&self, ino: u64) -> bool {
        self.glocks.get(&LockName::iopen(ino)).is_some_and(|glock| glock.has_unknown_lookups)
    }

    /// Records that the kernel did not know the inode, so that the lookups counted since are all there are.
    pub fn clear_inherited_lookups(&mut self, ino: u64) {
        if let Some(glock) = self.glocks.get_mut(&LockName::iopen(ino)).filter(|glock| glock.lookups == 0) {
            glock.has_unknown_lookups = false;
            self.idle_inodes.push_back(ino);
        }
    }

    /// Returns whether the inode's pages are only assumed to be cached. Does so once.
    pub(in crate::glock) fn take_inherited_pages(&mut self, name: LockName) -> bool {
        self.glocks.get_mut(&name).is_some_and(|glock| std::mem::take(&mut glock.has_unknown_pages))
    }

    /// Adapts the freeze glock to whether this node had frozen the file system. Returns true if this node does
    /// not hold the glock, and so must stay frozen until it has reacquired it.
    pub fn resume_freeze(&mut self, is_freezer: bool) -> bool {
        let glock = self.glocks.entry(LockName::FREEZE).or_default();
        glock.holders = u64::from(is_freezer);
        let is_lost = glock.mode.is_none();
        glock.is_changing = is_lost;
        self.check_invariants(LockName::FREEZE);
        is_lost
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_mapped_file_has_no_pages_under_a_shared_glock() {
        let modes = [(1, LockMode::Shared), (2, LockMode::Shared), (3, LockMode::Exclusive)];
        let held =
            modes.map(|(ino, mode)| [(LockName::inode(ino), mode), (LockName::iopen(ino), LockMode::Shared)]);
        let mut table = GlockTable::default();
        table.add_mapping(2);
        table.add_mapping(3);
        table.inherit(&held.into_iter().flatten().collect(), 100);
        assert_eq!([1, 2, 3].map(|ino| table.has_cached_pages(LockName::inode(ino))), [true, false, true]);
    }
}
