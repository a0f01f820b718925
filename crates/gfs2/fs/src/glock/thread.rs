//! Tracks the glocks that the current thread holds, so that it never waits for itself.

use std::cell::RefCell;

use rustc_hash::FxHashMap;
use threads::thread_local;

use super::name::LockName;

thread_local! {
    /// The number of holders that this thread has on each glock.
    static HELD_BY_THREAD: RefCell<FxHashMap<LockName, u32>> = RefCell::default();
}

/// Returns whether the current thread already has a holder on the glock.
pub(super) fn is_held_by_thread(name: LockName) -> bool {
    HELD_BY_THREAD.with_borrow(|held| held.contains_key(&name))
}

/// Records that the current thread has added a holder to the glock.
pub(super) fn add_thread_holder(name: LockName) {
    HELD_BY_THREAD.with_borrow_mut(|counts| *counts.entry(name).or_default() += 1);
}

/// Records that the current thread has dropped one of its holders of the glock.
pub(super) fn remove_thread_holder(name: LockName) {
    HELD_BY_THREAD.with_borrow_mut(|counts| {
        let count = counts.get_mut(&name).expect("the holder is registered for this thread");
        *count -= 1;
        if *count == 0 {
            counts.remove(&name);
        }
    });
}
