//! What a session remembers between its rounds: a comparison that is under way, and what has failed.

use std::cell::Cell;
use std::collections::HashSet;

use gluster_client::Errno;
use gluster_format::Gfid;
use gluster_format::journal::Record;

use crate::crawl::Crawl;
use crate::mirror::{Comparison, Mirror};
use crate::{Batch, Cursor, Options, Page, Volumes};

/// What becomes of inodes that only the secondary has, until the first comparison is complete.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Extras {
    Removed,
    Kept,
    /// Removed only if a record names them.
    KeptUnlessRecorded,
}

/// The connections and settings of one round.
#[derive(Clone, Copy)]
pub struct Round<'a> {
    pub volumes: Volumes<'a>,
    pub options: Options,
    pub extras: Extras,
    pub is_cancelled: &'a dyn Fn() -> bool,
}

struct Scan {
    crawl: Crawl,
    comparison: Comparison,
}

#[derive(Clone, Copy, Eq, PartialEq)]
enum Origin {
    Records,
    /// The names of a crawl, or earlier failures that may be such names.
    Crawl,
}

/// The result of a round whose records have been applied, or are among the failures.
pub struct Applied {
    /// Nothing was left to do.
    pub is_idle: bool,
    /// Whether the comparison has more names. After an error, the next round lists the directory again.
    pub compared: Result<bool, Errno>,
    /// The removal of the inodes that have waited for their new names.
    pub cleared: Result<(), Errno>,
}

/// A round calls [`Self::take_in`], and ends if there are [`Self::first_places`]. Else it calls [`Self::apply`] and, if
/// that has succeeded, [`Self::place_after`] for each page.
pub struct Replicator {
    scan: Option<Scan>,
    /// The bricks whose stored wish for a crawl has been acted on.
    scanned_for: HashSet<usize>,
    has_compared: bool,
    failed: Batch,
    failure: Option<(Gfid, Errno)>,
    has_parked: Cell<bool>,
}

impl Default for Replicator {
    fn default() -> Self {
        Self {
            scan: None,
            scanned_for: HashSet::new(),
            has_compared: false,
            failed: Batch::default(),
            failure: None,
            has_parked: Cell::new(true),
        }
    }
}

impl Replicator {
    pub const fn is_comparing(&self) -> bool {
        self.scan.is_some()
    }

    pub const fn has_compared(&self) -> bool {
        self.has_compared
    }

    /// The number of names and inodes that wait for [`Self::retry`].
    pub fn failures(&self) -> usize {
        self.failed.len()
    }

    /// One of those failures: an inode or a name's directory, and its error.
    pub fn failure(&self) -> Option<(Gfid, Errno)> {
        self.failure.filter(|_| !self.failed.is_empty())
    }

    /// Whether the volumes differ only by records that have yet to be applied.
    pub fn is_settled(&self) -> bool {
        self.scan.is_none() && self.failed.is_empty()
    }

    /// Gathers the records of bricks, each given with its position, and begins a comparison if some are missing.
    /// `data_bricks` is the number of bricks that a stripe is spread over, if the volume is dispersed.
    pub fn take_in<'a>(
        &mut self,
        pages: impl Iterator<Item = (usize, &'a Page)>,
        data_bricks: Option<u64>,
    ) -> Batch {
        let mut batch = Batch::default();
        for (position, page) in pages {
            self.has_compared |= page.next.has_compared;
            let is_first_sight = self.scanned_for.insert(position);
            if page.records.contains(&Record::Gap) || page.next.needs_crawl && is_first_sight {
                let earlier = self.scan.take().and_then(|scan| scan.comparison.suspect_since_s());
                let comparison = Comparison::new(earlier.into_iter().chain(page.next.synced_s).min());
                self.scan = Some(Scan { crawl: Crawl::default(), comparison });
            }
            page.records.iter().for_each(|record| batch.add(record.clone(), data_bricks));
        }
        batch
    }

    /// Must follow a change of the volumes' clients.
    pub fn rewind(&mut self) {
        self.scan.iter_mut().for_each(|scan| scan.crawl.rewind());
    }

    /// # Errors
    /// ENOTCONN or EINTR. The failures are then kept.
    pub async fn retry(&mut self, round: Round<'_>) -> Result<(), Errno> {
        let failed = std::mem::take(&mut self.failed);
        self.mirror_batch(round, failed, Origin::Crawl).await
    }

    /// Applies the records, and then a part of the comparison if one is due. `has_backlog`: the bricks have more records.
    ///
    /// # Errors
    /// ENOTCONN or EINTR, after which the records must be read again.
    pub async fn apply(
        &mut self,
        round: Round<'_>,
        batch: Batch,
        has_backlog: bool,
    ) -> Result<Applied, Errno> {
        let is_idle = batch.is_empty() && !has_backlog && self.is_settled();
        self.mirror_batch(round, batch, Origin::Records).await?;
        let compared = self.compare(round).await;
        let cleared = self.mirror(round, Origin::Records).clear_parking(is_idle).await;
        Ok(Applied { is_idle, compared, cleared })
    }

    async fn compare(&mut self, round: Round<'_>) -> Result<bool, Errno> {
        let Some(scan) = &mut self.scan else { return Ok(false) };
        let mut batch = Batch::default();
        let listed = scan.crawl.advance(round.volumes, &mut batch).await.inspect_err(|_| scan.crawl.rewind());
        self.mirror_batch(round, batch, Origin::Crawl).await.and(listed)?;
        let has_more = self.scan.as_ref().is_some_and(|scan| !scan.crawl.is_complete());
        if !has_more && self.failed.is_empty() {
            (self.scan, self.has_compared) = (None, true);
        }
        Ok(has_more)
    }

    /// The places after the bricks' first pages, whose records the comparison covers. They must be stored before anything
    /// is copied: their times tell which files a brick may have lost in a crash since.
    pub fn first_places<'a>(&self, pages: impl Iterator<Item = (usize, &'a Page)>) -> Vec<(usize, Cursor)> {
        let first = pages.filter(|(_, page)| page.next.synced_s.is_none());
        first.map(|(position, page)| (position, self.place_after(page.clone(), false))).collect()
    }

    /// The place after a page whose records have been applied, or are among the failures.
    pub fn place_after(&self, page: Page, is_running: bool) -> Cursor {
        let mut cursor = page.next;
        // A brick that is down may have lost records of any time since it was last read.
        if cursor.synced_s.is_none() || is_running && self.is_settled() && page.backlog_bytes == 0 {
            cursor.synced_s = Some(page.read_until_s);
        }
        (cursor.needs_crawl, cursor.has_compared) = (!self.is_settled(), self.has_compared);
        cursor
    }

    fn mirror<'a>(&'a self, round: Round<'a>, origin: Origin) -> Mirror<'a> {
        let keeps_extras = match round.extras {
            Extras::Removed => false,
            Extras::Kept => true,
            Extras::KeptUnlessRecorded => origin == Origin::Crawl,
        };
        Mirror {
            volumes: round.volumes,
            options: round.options,
            comparison: self.scan.as_ref().map(|scan| &scan.comparison),
            keeps_extras: keeps_extras && !self.has_compared && self.scan.is_some(),
            has_parked: &self.has_parked,
            is_cancelled: round.is_cancelled,
        }
    }

    async fn mirror_batch(&mut self, round: Round<'_>, batch: Batch, origin: Origin) -> Result<(), Errno> {
        if batch.is_empty() {
            return Ok(());
        }
        let outcome = match self.mirror(round, origin).apply(&batch).await {
            Ok(outcome) => outcome,
            Err(errno) => {
                // Records are read again, but may have moved directories that a crawl has yet to reach.
                if origin == Origin::Crawl || self.scan.is_some() {
                    self.failed.absorb(batch);
                }
                return Err(errno);
            }
        };
        if let Some(scan) = &mut self.scan {
            scan.crawl.extend(if origin == Origin::Crawl { outcome.directories } else { outcome.placed });
        }
        self.failure = outcome.failure.or(self.failure());
        self.failed.absorb(outcome.failed);
        Ok(())
    }
}
