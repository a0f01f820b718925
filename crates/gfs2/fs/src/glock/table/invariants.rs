//! The invariants of one glock, which each transition checks under `debug_assertions`.

use super::{GlockTable, PageCacheState};
use crate::glock::name::{LockKind, LockMode, LockName};

impl GlockTable {
    pub(super) fn check_invariants(&self, name: LockName) {
        if !cfg!(debug_assertions) {
            return;
        }
        let Some(glock) = self.glocks.get(&name) else { return };
        let has_pages = glock.page_cache != PageCacheState::Empty;
        if glock.is_in_use() || has_pages {
            assert!(glock.mode.is_some(), "{name:?} is used without being held: {glock:?}");
        }
        if glock.is_pinned || glock.changed_in.is_some() || has_pages && self.is_mapped(name.number) {
            assert_eq!(glock.mode, Some(LockMode::Exclusive), "{name:?} covers changes: {glock:?}");
        }
        assert!(glock.lookups == 0 || name.kind == LockKind::Iopen, "{name:?} counts lookups");
    }

    /// Checks that nothing depends on more than the mode `kept`, to which the lock manager has changed the glock.
    pub(super) fn check_demotion(&self, name: LockName, kept: Option<LockMode>) {
        if !cfg!(debug_assertions) {
            return;
        }
        let Some(glock) = self.glocks.get(&name).filter(|glock| kept < glock.mode) else { return };
        assert!(glock.is_changing, "{name:?} was open to holders during its demotion: {glock:?}");
        assert!(!glock.is_pinned && glock.changed_in.is_none(), "{name:?} was demoted too early: {glock:?}");
        // The users of an iopen glock need only the shared mode.
        if kept.is_none() || name.kind != LockKind::Iopen {
            assert!(!glock.is_in_use(), "{name:?} was demoted while in use: {glock:?}");
        }
        if kept.is_none() && name.kind == LockKind::Inode {
            let is_cached = glock.is_cached_by_kernel || glock.page_cache != PageCacheState::Empty;
            assert!(!is_cached, "{name:?} was released while the kernel caches the inode: {glock:?}");
        }
    }
}
