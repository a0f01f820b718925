//! Decides which files' writes may be buffered. The gate sets this, and write-behind obeys it.
//!
//! *Invariant:* a buffer asks while it holds its own lock. A change is therefore either refused, or visible to the
//! drain that follows an exclusion.

use gluster_format::Gfid;
use parking_lot::Mutex;

#[derive(Default)]
pub(crate) struct Admission(Mutex<State>);

#[derive(Default)]
struct State {
    is_stopped: bool,
    /// The inode of each [`Exclusion`].
    excluded: Vec<Gfid>,
}

/// Keeps writes to a file from being buffered until it is dropped.
pub(crate) struct Exclusion<'a>(&'a Admission, Gfid);

impl Drop for Exclusion<'_> {
    fn drop(&mut self) {
        let excluded = &mut self.0.0.lock().excluded;
        excluded.swap_remove(excluded.iter().position(|gfid| *gfid == self.1).expect("it is listed"));
    }
}

impl Admission {
    pub fn exclude(&self, gfid: Gfid) -> Exclusion<'_> {
        self.0.lock().excluded.push(gfid);
        Exclusion(self, gfid)
    }

    pub fn set_stopped(&self, is_stopped: bool) {
        self.0.lock().is_stopped = is_stopped;
    }

    pub fn may_write_behind(&self, file: &Gfid) -> bool {
        let state = self.0.lock();
        !state.is_stopped && !state.excluded.contains(file)
    }
}
