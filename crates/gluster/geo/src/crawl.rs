//! Lists all names of both volumes, a part at a time.

use std::collections::{HashMap, HashSet};

use futures_util::future::join_all;
use gluster_client::{DirStream, Errno};
use gluster_format::Gfid;
use gluster_format::rpc::Caller;
use xxhash_rust::xxh64::xxh64;

use crate::Volumes;
use crate::batch::Batch;
use crate::volumes::unless_missing;

const PART: usize = 256;

/// How many directories are listed side by side. Each takes several round trips to the secondary.
const LISTINGS_MAX: usize = 16;

/// Bounds the memory that spares names of the secondary, and directories, a second look.
const REMEMBERED_MAX: usize = 1 << 20;

struct Listing {
    directory: Gfid,
    /// The primary is listed first.
    is_of_secondary: bool,
    is_complete: bool,
    /// The open directory, and the number of its next entry.
    stream: Option<(DirStream, u64)>,
    seen: HashSet<u64>,
}

#[derive(Clone, Copy, Eq, PartialEq)]
enum Visit {
    Waiting,
    Begun,
}

#[derive(Default)]
pub struct Crawl {
    waiting: Vec<Gfid>,
    listings: Vec<Listing>,
    /// Without it, each directory that is placed would have all below it listed once more.
    visits: HashMap<Gfid, Visit>,
}

impl Crawl {
    pub fn of(directories: Vec<Gfid>) -> Self {
        let mut crawl = Self::default();
        crawl.revisit(directories);
        crawl
    }

    /// Adds directories that the names so far have led to, unless they have been listed.
    pub fn extend(&mut self, mut directories: Vec<Gfid>) {
        directories.retain(|directory| !self.visits.contains_key(directory));
        self.revisit(directories);
    }

    /// Adds directories that have been created or moved on the secondary, even if they have been listed.
    pub fn revisit(&mut self, directories: Vec<Gfid>) {
        for directory in directories {
            if self.visits.get(&directory) != Some(&Visit::Waiting) {
                self.waiting.push(directory);
                if self.visits.len() < REMEMBERED_MAX {
                    self.visits.insert(directory, Visit::Waiting);
                }
            }
        }
    }

    /// Must follow the return of a directory from a place that is not replicated, where listing it had no effect.
    pub fn forget_listed(&mut self) {
        self.visits.retain(|_, visit| *visit == Visit::Waiting);
    }

    pub fn is_complete(&self) -> bool {
        self.waiting.is_empty() && self.listings.is_empty()
    }

    /// Begins the current directories again. This must follow a failure, and a change of the volumes' clients.
    pub fn rewind(&mut self) {
        let begun = self.listings.drain(..).map(|listing| listing.directory).collect();
        self.revisit(begun);
    }

    /// Adds the next names to `batch`, which has some even after a failure.
    ///
    /// # Errors
    /// A directory that cannot be listed, with the reason.
    pub async fn advance(&mut self, volumes: Volumes<'_>, batch: &mut Batch) -> Result<(), (Gfid, Errno)> {
        while batch.len() < PART && !self.is_complete() {
            while self.listings.len() < LISTINGS_MAX
                && let Some(directory) = self.waiting.pop()
            {
                self.visits.entry(directory).and_modify(|visit| *visit = Visit::Begun);
                batch.inodes.entry(directory).or_default();
                self.listings.push(Listing::of(directory));
            }
            // Large directories go in turn, so that only one fills its memory of names.
            let large = self.listings.iter().position(|listing| listing.seen.len() > PART);
            let active = large.map_or(0..self.listings.len(), |at| at..at + 1);
            let steps = join_all(self.listings[active].iter_mut().map(|listing| listing.step(volumes))).await;
            self.listings.retain(|listing| !listing.is_complete);
            let mut outcome = Ok(());
            for step in steps {
                outcome = outcome.and(step.map(|names| batch.absorb(names)));
            }
            outcome?;
        }
        Ok(())
    }
}

impl Listing {
    fn of(directory: Gfid) -> Self {
        Self { directory, is_of_secondary: false, is_complete: false, stream: None, seen: HashSet::new() }
    }

    /// Returns the next names.
    async fn step(&mut self, volumes: Volumes<'_>) -> Result<Batch, (Gfid, Errno)> {
        let mut names = Batch::default();
        if !self.read(volumes, &mut names).await.map_err(|errno| (self.directory, errno))? {
            self.is_complete = std::mem::replace(&mut self.is_of_secondary, true);
        }
        Ok(names)
    }

    /// Returns false at the end of this side.
    async fn read(&mut self, volumes: Volumes<'_>, batch: &mut Batch) -> Result<bool, Errno> {
        let volume = if self.is_of_secondary { volumes.secondary } else { volumes.primary };
        let (stream, mut next) = match self.stream.take() {
            Some(open) => open,
            None => match volumes.find(volume, self.directory).await? {
                Some(directory) => (volume.open_dir(directory)?, 0),
                None => return Ok(false),
            },
        };
        let caller = Caller::default();
        let read = volume.read_dir(&caller, &stream, next, |number, entry| {
            let hash = xxh64(&entry.name, 0);
            if !self.is_of_secondary || !self.seen.contains(&hash) {
                batch.entries.insert((self.directory, entry.name.clone()));
            }
            if self.seen.len() < REMEMBERED_MAX {
                self.seen.insert(hash);
            }
            next = number.max(next + 1);
            true
        });
        let has_more = unless_missing(read.await);
        if has_more == Ok(Some(true)) {
            self.stream = Some((stream, next));
        } else {
            volume.close_dir(&stream).await;
        }
        has_more.map(|it| it == Some(true))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_directory_is_listed_again_only_if_it_has_been_placed() {
        let [listed, waiting, new] = [1, 2, 3].map(|byte| [byte; 16]);
        let mut crawl = Crawl::of(vec![waiting]);
        crawl.visits.insert(listed, Visit::Begun);
        crawl.extend(vec![listed, waiting, new, new]);
        assert_eq!(crawl.waiting, [waiting, new]);
        crawl.revisit(vec![listed, waiting]);
        assert_eq!(crawl.waiting, [waiting, new, listed]);
    }
}
