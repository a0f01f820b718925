//! Lists all names of both volumes, a part at a time.

use std::collections::HashSet;

use gluster_client::{DirStream, Errno};
use gluster_format::Gfid;
use gluster_format::rpc::Caller;
use xxhash_rust::xxh64::xxh64;

use crate::Volumes;
use crate::batch::Batch;
use crate::volumes::unless_missing;

const PART: usize = 256;

/// Bounds the memory that spares names of the secondary a second look.
const REMEMBERED_MAX: usize = 1 << 20;

struct Listing {
    directory: Gfid,
    /// The primary is listed first.
    is_of_secondary: bool,
    /// The open directory, and the number of its next entry.
    stream: Option<(DirStream, u64)>,
    seen: HashSet<u64>,
}

pub struct Crawl {
    waiting: Vec<Gfid>,
    listing: Option<Listing>,
}

impl Crawl {
    pub const fn of(directories: Vec<Gfid>) -> Self {
        Self { waiting: directories, listing: None }
    }

    /// Adds directories that the names so far have led to.
    pub fn extend(&mut self, directories: Vec<Gfid>) {
        self.waiting.extend(directories);
    }

    pub fn is_complete(&self) -> bool {
        self.waiting.is_empty() && self.listing.is_none()
    }

    /// The directory that is being listed.
    pub fn current(&self) -> Option<Gfid> {
        self.listing.as_ref().map(|listing| listing.directory)
    }

    /// Begins the current directory again. This must follow a failure, and a change of the volumes' clients.
    pub fn rewind(&mut self) {
        self.waiting.extend(self.listing.take().map(|listing| listing.directory));
    }

    /// Adds the next names to `batch`, which has some even after a failure.
    ///
    /// # Errors
    /// If a directory cannot be listed.
    pub async fn advance(&mut self, volumes: Volumes<'_>, batch: &mut Batch) -> Result<(), Errno> {
        while batch.len() < PART {
            if self.listing.is_none() {
                let Some(directory) = self.waiting.pop() else { break };
                batch.inodes.entry(directory).or_default();
                self.listing =
                    Some(Listing { directory, is_of_secondary: false, stream: None, seen: HashSet::new() });
            }
            let Some(listing) = &mut self.listing else { break };
            if !listing.read(volumes, batch).await? && std::mem::replace(&mut listing.is_of_secondary, true) {
                self.listing = None;
            }
        }
        Ok(())
    }
}

impl Listing {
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
