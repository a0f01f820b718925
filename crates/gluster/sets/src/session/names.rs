//! The cached entries of a leased directory on one brick.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;

use gluster_format::lease::Page;
use gluster_format::{Gfid, ROOT, brick};

const NAME_BYTES: usize = 80;

pub const NAME_BYTES_MAX: usize = 255;

/// Whether a brick treats a name like any other.
pub(super) fn is_plain_name(directory: &Gfid, name: &[u8]) -> bool {
    name.len() <= NAME_BYTES_MAX
        && !matches!(name, b"." | b"..")
        && (*directory != ROOT || name != brick::INTERNAL_DIR.as_bytes())
}

#[derive(Debug, Default)]
pub(super) struct Names {
    known: BTreeMap<Box<[u8]>, Option<Gfid>>,
    /// The removed directories whose names the brick must be asked about, so that it flushes their removal.
    unflushed: BTreeSet<Box<[u8]>>,
    /// The READDIR offset up to which the directory's entries have been prefetched into the cache.
    prefetched: u64,
    /// Whether the cache has every entry of the directory, so that a name that is not cached does not exist.
    is_complete: bool,
    pub misses: u32,
    pub bytes: usize,
}

impl Names {
    /// Resolves a name. `Some(None)` means that the name is known not to exist; `None` is a cache miss.
    pub fn get(&self, name: &[u8]) -> Option<Option<Gfid>> {
        if self.unflushed.contains(name) {
            return None;
        }
        self.known.get(name).copied().or(self.is_complete.then_some(None))
    }

    pub fn mark_unflushed(&mut self, name: &[u8]) {
        if self.unflushed.insert(name.into()) {
            self.bytes += NAME_BYTES + name.len();
        }
    }

    pub fn set(&mut self, name: &[u8], gfid: Option<Gfid>) {
        if self.unflushed.remove(name) {
            self.bytes -= NAME_BYTES + name.len();
        }
        if gfid.is_none() && self.is_complete {
            self.remove(name);
        } else if self.known.insert(name.into(), gfid).is_none() {
            self.bytes += NAME_BYTES + name.len();
        }
    }

    fn remove(&mut self, name: &[u8]) {
        if self.known.remove(name).is_some() {
            self.bytes -= NAME_BYTES + name.len();
        }
    }

    /// Forgets a name that may have changed. The cache is then no longer complete.
    pub fn invalidate(&mut self, name: &[u8]) {
        self.remove(name);
        self.restart_prefetch();
    }

    pub fn restart_prefetch(&mut self) {
        self.prefetched = 0;
        self.is_complete = false;
        self.misses = 0;
    }

    pub fn add(&mut self, page: &Page<'_>) {
        page.names.0.iter().for_each(|binding| self.set(&binding.name, binding.gfid));
        match page.next {
            _ if page.offset != self.prefetched => {}
            Some(next) => self.prefetched = next,
            None => self.is_complete = true,
        }
    }

    /// Where prefetching continues. `None` if it is complete.
    pub fn next_offset(&self) -> Option<u64> {
        (!self.is_complete).then_some(self.prefetched)
    }

    pub fn len(&self) -> usize {
        self.known.len()
    }

    pub fn inodes(&self) -> impl DoubleEndedIterator<Item = Gfid> {
        self.known.values().flatten().copied()
    }

    /// The entries whose names follow `after`, sorted, if the cache is complete.
    pub fn all_after<'a>(&'a self, after: &[u8]) -> Option<impl Iterator<Item = (&'a [u8], Gfid)> + use<'a>> {
        let rest = self.known.range::<[u8], _>((Bound::Excluded(after), Bound::Unbounded));
        self.is_complete.then(|| rest.filter_map(|(name, gfid)| Some((&**name, (*gfid)?))))
    }
}
