//! Requests write delegations ahead of a thread that changes the attributes of the files that it has listed, as
//! `chown -R` does. A directory's delegation would not do, because another client may have a file open.

use std::collections::VecDeque;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use gluster_format::Gfid;
use gluster_format::iatt::Iatt;
use rustc_hash::FxHashMap;

use super::WriteBehind;
use crate::bursts::Bursts;
use crate::inode::{FILE, kind};

const LISTED_MAX: usize = 16 << 10;

/// How many files ahead are delegated.
const WINDOW: usize = 64;

pub(super) struct Walks {
    bursts: Bursts,
    /// The files of the latest listings and lookups, in order. They stay, because the kernel caches listings.
    files: VecDeque<Gfid>,
    /// The position of the first of `files`.
    first: usize,
    positions: FxHashMap<Gfid, usize>,
    last_changed: usize,
    requested: Range<usize>,
}

impl Walks {
    pub fn new(defers_after: Option<u32>) -> Self {
        Self {
            bursts: Bursts::new(defers_after),
            files: VecDeque::new(),
            first: 0,
            positions: FxHashMap::default(),
            last_changed: 0,
            requested: 0..0,
        }
    }

    fn add(&mut self, gfid: Gfid) {
        let next = self.first + self.files.len();
        if *self.positions.entry(gfid).or_insert(next) == next {
            self.files.push_back(gfid);
        }
        if self.files.len() > LISTED_MAX
            && let Some(oldest) = self.files.pop_front()
        {
            self.positions.remove(&oldest);
            self.first += 1;
        }
    }

    /// The files to request: none after a jump, and none while half of the window is still ahead.
    fn following(&mut self, changed: &Gfid) -> Vec<Gfid> {
        let Some(&position) = self.positions.get(changed) else { return Vec::new() };
        let is_near = std::mem::replace(&mut self.last_changed, position).abs_diff(position) <= WINDOW;
        let start = if self.requested.contains(&position) { self.requested.end } else { position + 1 };
        if !is_near || start > position + WINDOW / 2 {
            return Vec::new();
        }
        self.requested = position..(position + WINDOW).min(self.first + self.files.len());
        self.files.range(start - self.first..self.requested.end - self.first).copied().collect()
    }
}

impl WriteBehind {
    pub fn note_seen(&self, attributes: &Iatt) {
        if self.is_enabled && self.defers && kind(attributes.mode) == FILE {
            self.walks.lock().add(attributes.gfid);
        }
    }

    /// Counts a change of a file's attributes, and returns whether it is part of a walk.
    pub(super) fn follow_walk(self: &Arc<Self>, pid: i32, changed: &Gfid) -> bool {
        let (s, nsec) = self.layers.volume().transport().now();
        let (now, walks) = (Duration::new(s, nsec), &mut self.walks.lock());
        if !walks.bursts.note_change(pid, now) || now < *self.refused_until.lock() {
            return false;
        }
        for file in walks.following(changed).iter().filter_map(|gfid| self.layers.volume().cached_inode(gfid))
        {
            let this = Arc::clone(self);
            self.spawner.spawn(async move || this.request_delegation(&file).await);
        }
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn gfid(number: usize) -> Gfid {
        (number as u128).to_be_bytes()
    }

    fn listed(count: usize) -> Walks {
        let mut walks = Walks::new(Some(0));
        (0..count).for_each(|number| walks.add(gfid(number)));
        walks
    }

    #[test]
    fn each_walk_requests_each_file_once() {
        let mut walks = listed(300);
        for first in [1, 2] {
            assert!((0..300).flat_map(|number| walks.following(&gfid(number))).eq((first..300).map(gfid)));
        }
    }

    #[test]
    fn scattered_changes_and_forgotten_files_request_nothing() {
        let mut walks = listed(2 * LISTED_MAX);
        assert_eq!(walks.positions.len(), LISTED_MAX);
        assert!((0..2 * LISTED_MAX).step_by(100).all(|number| walks.following(&gfid(number)).is_empty()));
    }
}
