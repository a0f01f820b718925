//! The replicas that have been emptied for a repair, and that self-heal has not filled yet.
//!
//! A client remembers which replicas are good until a call fails or a brick reconnects. So these must fail its reads, and
//! need not be remembered across a restart.

use std::collections::HashMap;
use std::sync::Arc;

use gluster_format::Gfid;
use parking_lot::Mutex;
use rustix::io::Errno;

use crate::store::Store;

#[derive(Debug)]
pub struct Refills {
    store: Arc<Store>,
    /// Each with the name of the changelog that blames this brick.
    files: Mutex<HashMap<Gfid, String>>,
}

impl Refills {
    pub fn new(store: &Arc<Store>) -> Self {
        Self { store: Arc::clone(store), files: Mutex::default() }
    }

    fn is_blamed(&self, gfid: &Gfid, changelog: &str) -> bool {
        match self.store.inode(gfid).and_then(|file| file.xattr(changelog)) {
            Ok(counters) => counters.is_some_and(|it| it.first_chunk() != Some(&[0; 4])),
            Err(errno) => ![Errno::STALE, Errno::NOENT].contains(&errno),
        }
    }

    pub fn add(&self, gfid: Gfid, changelog: String) {
        let mut files = self.files.lock();
        if files.len() == files.capacity() {
            files.retain(|gfid, changelog| self.is_blamed(gfid, changelog));
        }
        files.insert(gfid, changelog);
    }

    pub fn contains(&self, gfid: &Gfid) -> bool {
        let mut files = self.files.lock();
        let is_unfilled = files.get(gfid).is_some_and(|changelog| self.is_blamed(gfid, changelog));
        if !is_unfilled {
            files.remove(gfid);
        }
        is_unfilled
    }
}
