//! What is known of the names in a leased directory on one brick.

use std::collections::BTreeMap;

use gluster_format::Gfid;
use gluster_format::lease::Page;

/// Memory for a name beside its bytes.
const NAME_BYTES: usize = 96;

/// A directory with more names on one brick is not surveyed to its end: its first name would be shown too late.
const SURVEYED_MAX: usize = 32 << 10;

#[derive(Debug, Default)]
pub(super) struct Names {
    known: BTreeMap<Box<[u8]>, Option<Gfid>>,
    /// Every name that the brick lists before this offset is known.
    surveyed: u64,
    /// A name that is not known is not there.
    is_complete: bool,
    /// Lookups that had to go to the brick.
    pub misses: u32,
    pub bytes: usize,
}

impl Names {
    /// The inode of a name, or that there is none; if either is known.
    pub fn get(&self, name: &[u8]) -> Option<Option<Gfid>> {
        self.known.get(name).copied().or(self.is_complete.then_some(None))
    }

    pub fn set(&mut self, name: &[u8], gfid: Option<Gfid>) {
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

    /// A name may have changed.
    pub fn doubt(&mut self, name: &[u8]) {
        self.remove(name);
        self.survey_anew();
    }

    pub fn survey_anew(&mut self) {
        (self.surveyed, self.is_complete, self.misses) = (0, false, 0);
    }

    pub fn add(&mut self, page: &Page<'_>) {
        page.names.0.iter().for_each(|binding| self.set(&binding.name, binding.gfid));
        match page.next {
            _ if page.offset != self.surveyed => {}
            Some(next) => self.surveyed = next,
            None => self.is_complete = true,
        }
    }

    /// Where the survey goes on, if it is to.
    pub fn next_offset(&self) -> Option<u64> {
        (!self.is_complete && self.known.len() < SURVEYED_MAX).then_some(self.surveyed)
    }

    /// All names in their order, if they are known and few enough to be listed at once.
    pub fn all(&self) -> Option<impl Iterator<Item = (&[u8], Gfid)>> {
        let all = self.known.iter().filter_map(|(name, gfid)| Some((&**name, (*gfid)?)));
        (self.is_complete && self.known.len() < 2 * SURVEYED_MAX).then_some(all)
    }
}
