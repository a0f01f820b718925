//! The names of directories in the order of their hashes, from which listings with stable offsets are served.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use gluster_format::Gfid;
use xxhash_rust::xxh64::xxh64;

/// Every stable offset has this bit, and no offset of an ordinary listing does.
pub(super) const STABLE: u64 = 1 << 62;

/// A directory with more names than fit is read once for each part.
const PART_BYTES_MAX: usize = 8 << 20;
const CACHE_BYTES_MAX: usize = 4 * PART_BYTES_MAX;
const CACHE_PARTS_MAX: usize = 256;
/// The estimated memory of an entry, without its name.
const ENTRY_BYTES: usize = 96;

/// How long a part continues listings. A listing that began on another mount can miss a name of this age.
const LIFETIME: Duration = Duration::from_secs(10);

/// The offset that follows a name. NFS clients keep it across an upgrade, so this function must not change.
fn offset_of(name: &[u8]) -> u64 {
    STABLE | xxh64(name, 0) >> 2
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Target {
    pub ino: u64,
    /// `d_type`.
    pub kind: u32,
}

/// All names of a directory whose offsets are above `after`, and below `end` if there is one.
pub(super) struct Part {
    directory: Gfid,
    after: u64,
    end: Option<u64>,
    names: BTreeMap<(u64, Vec<u8>), Target>,
    bytes: usize,
    begun: Instant,
}

impl Part {
    pub fn new(directory: Gfid, after: u64, now: Instant) -> Self {
        Self { directory, after, end: None, names: BTreeMap::new(), bytes: 0, begun: now }
    }

    /// Adds a name, and drops the last ones if the part has become too large.
    pub fn add(&mut self, name: &[u8], target: Target) {
        let offset = offset_of(name);
        let is_within = offset > self.after && self.end.is_none_or(|end| offset < end);
        if is_within && self.names.insert((offset, name.to_vec()), target).is_none() {
            self.bytes += ENTRY_BYTES + name.len();
        }
        while self.bytes > PART_BYTES_MAX
            && let Some(((offset, name), _)) = self.names.pop_last()
        {
            self.end = Some(offset);
            self.bytes = self.bytes - ENTRY_BYTES - name.len();
        }
    }

    /// The entries that follow an offset, each with its own.
    pub fn after(&self, offset: u64) -> impl Iterator<Item = (u64, &[u8], Target)> {
        let names = self.names.range((offset.saturating_add(1), Vec::new())..);
        names.map(|((offset, name), target)| (*offset, &name[..], *target))
    }

    /// The offset after which the next part begins, unless this one ends the directory.
    pub fn continuation(&self) -> Option<u64> {
        self.end.map(|end| (end - 1).max(self.after + 1))
    }

    fn covers(&self, offset: u64) -> bool {
        offset >= self.after && self.continuation().is_none_or(|next| offset < next)
    }
}

/// The parts that were read last, oldest first, each with the time at which it was complete.
///
/// A listing must show the names that existed when it began. Its first part is therefore always read anew, and
/// displaces all parts of the directory whose reading began earlier.
#[derive(Default)]
pub(super) struct RecentParts(Vec<(Instant, Arc<Part>)>);

impl RecentParts {
    pub fn find(&mut self, directory: Gfid, offset: u64, now: Instant) -> Option<Arc<Part>> {
        self.expire(now);
        let mut parts = self.0.iter().rev().map(|(_, part)| part);
        parts.find(|part| part.directory == directory && part.covers(offset)).cloned()
    }

    pub fn keep(&mut self, new: &Arc<Part>, now: Instant) {
        self.expire(now);
        let supersedes = |later: &Part, earlier: &Part| {
            later.directory == earlier.directory && later.after < STABLE && later.begun > earlier.begun
        };
        if self.0.iter().any(|(_, part)| supersedes(part, new)) {
            return;
        }
        self.0.retain(|(_, part)| !supersedes(new, part));
        self.0.push((now, Arc::clone(new)));
        while self.0.len() > CACHE_PARTS_MAX
            || self.0.iter().map(|(_, part)| part.bytes).sum::<usize>() > CACHE_BYTES_MAX
        {
            self.0.remove(0);
        }
    }

    fn expire(&mut self, now: Instant) {
        self.0.retain(|(since, _)| now - *since < LIFETIME);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const DIRECTORY: Gfid = [7; 16];
    const FILE: Target = Target { ino: 5, kind: 8 };

    #[test]
    fn offsets_never_change() {
        assert_eq!(offset_of(b""), STABLE | 0xef46_db37_51d8_e999 >> 2);
    }

    #[test]
    fn the_parts_of_a_large_directory_have_each_name_once() {
        let mut names = Vec::from_iter((0..60_000).map(|number| format!("{number:0250}").into_bytes()));
        let mut listed = Vec::new();
        let mut next = Some(2);
        let mut parts = 0;
        while let Some(after) = next {
            let mut part = Part::new(DIRECTORY, after, Instant::now());
            names.iter().for_each(|name| part.add(name, FILE));
            assert!(part.bytes <= PART_BYTES_MAX);
            listed.extend(part.after(after).map(|(_, name, _)| name.to_vec()));
            next = part.continuation();
            parts += 1;
        }
        names.sort_by_cached_key(|name| offset_of(name));
        assert!(listed == names);
        assert_eq!(parts, 3);
    }

    #[test]
    fn a_listing_never_continues_in_a_part_that_is_older_than_its_first() {
        let start = Instant::now();
        let mut recent = RecentParts::default();
        let part =
            |after, begun_s| Arc::new(Part::new(DIRECTORY, after, start + Duration::from_secs(begun_s)));
        let old = part(STABLE, 0);
        let slow = part(STABLE, 1);
        let first = part(2, 2);
        [&old, &first, &slow].into_iter().for_each(|part| recent.keep(part, start));
        assert!(Arc::ptr_eq(&recent.find(DIRECTORY, STABLE + 1, start).unwrap(), &first));
        assert!(recent.find([8; 16], STABLE + 1, start).is_none());
        assert!(recent.find(DIRECTORY, STABLE + 1, start + LIFETIME).is_none());
    }
}
