//! Tracks the glocks that one request holds, so that it never waits for itself.

use std::cell::RefCell;

use rustc_hash::FxHashMap;

use super::name::LockName;

/// The number of holders that a request has on each glock.
#[derive(Debug, Default)]
pub(crate) struct HeldGlocks(RefCell<FxHashMap<LockName, u32>>);

impl HeldGlocks {
    pub(super) fn contains(&self, name: LockName) -> bool {
        self.0.borrow().contains_key(&name)
    }

    pub(super) fn add(&self, name: LockName) {
        *self.0.borrow_mut().entry(name).or_default() += 1;
    }

    pub(super) fn remove(&self, name: LockName) {
        let mut counts = self.0.borrow_mut();
        let count = counts.get_mut(&name).expect("the request has a holder");
        *count -= 1;
        if *count == 0 {
            counts.remove(&name);
        }
    }
}
