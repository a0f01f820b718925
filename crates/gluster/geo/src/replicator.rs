//! What a session remembers between its rounds: a comparison that is under way, and what has failed.

use std::cell::Cell;
use std::collections::HashSet;

use gluster_client::Errno;
use gluster_format::journal::Record;
use gluster_format::{Gfid, ROOT};

use crate::crawl::Crawl;
use crate::mirror::{Comparison, Mirror, PartialCopies};
use crate::unsynced::{self, UnsyncedMark};
use crate::{Batch, Cursor, Options, Page, Volumes};

/// What becomes of inodes that only the secondary has, during a comparison.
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
    /// `None` if only some new directories are crawled.
    comparison: Option<Comparison>,
    /// An earlier session may have left torn files, and its marks have yet to be read.
    needs_marks: bool,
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
    partial_copies: PartialCopies,
    /// The last records have named something that is not replicated. The other name of a rename may follow.
    has_met_private: bool,
    /// The earliest time of the bricks' places.
    synced_s: u64,
    mark: UnsyncedMark,
}

impl Default for Replicator {
    fn default() -> Self {
        Self {
            scan: None,
            scanned_for: HashSet::new(),
            has_compared: true,
            failed: Batch::default(),
            failure: None,
            has_parked: Cell::new(true),
            partial_copies: PartialCopies::default(),
            has_met_private: false,
            synced_s: 0,
            mark: UnsyncedMark::default(),
        }
    }
}

impl Replicator {
    pub const fn is_comparing(&self) -> bool {
        self.scan.is_some()
    }

    /// Whether a comparison has been completed with all of today's bricks. A new one may replace a lost disk, whose
    /// files only the secondary still has.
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
        let (mut batch, mut synced_s) = (Batch::default(), u64::MAX);
        for (position, page) in pages {
            let is_first_sight = self.scanned_for.insert(position);
            if is_first_sight || page.next.synced_s.is_none() {
                self.has_compared &= page.next.has_compared;
            }
            if page.records.contains(&Record::Gap) || page.next.needs_crawl && is_first_sight {
                self.begin_comparison(page.next.synced_s);
            }
            synced_s = synced_s.min(page.next.synced_s.unwrap_or(page.read_until_s));
            page.records.iter().for_each(|record| batch.add(record.clone(), data_bricks));
        }
        self.synced_s = synced_s;
        batch
    }

    fn begin_comparison(&mut self, suspect_since_s: Option<u64>) {
        let mut comparison = self.scan.take().and_then(|scan| scan.comparison).unwrap_or_default();
        comparison.begin_again(suspect_since_s);
        self.scan =
            Some(Scan { crawl: Crawl::of(vec![ROOT]), comparison: Some(comparison), needs_marks: true });
        self.partial_copies.clear();
    }

    /// The primary has a mark if it has been a secondary, whose torn files must not pass for those that they came from.
    async fn read_marks(&mut self, volumes: Volumes<'_>) -> Result<(), Errno> {
        let Some(scan) = self.scan.as_mut().filter(|scan| scan.needs_marks && !self.has_compared) else {
            return Ok(());
        };
        for volume in [volumes.primary, volumes.secondary] {
            let since_s = unsynced::read(volume).await?;
            scan.comparison.iter_mut().for_each(|comparison| comparison.begin_again(since_s));
        }
        scan.needs_marks = false;
        Ok(())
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

    /// Applies the records, and then a part of the comparison if one is due. `read_until_s` is the time up to which all
    /// records have been read, or `None` if there is a backlog.
    ///
    /// # Errors
    /// If a volume fails, or the round is cancelled. The records must then be read again.
    pub async fn apply(
        &mut self,
        round: Round<'_>,
        batch: Batch,
        read_until_s: Option<u64>,
    ) -> Result<Applied, Errno> {
        let (secondary, is_settled) = (round.volumes.secondary, self.is_settled());
        let idle_s = read_until_s.filter(|_| batch.is_empty() && is_settled);
        self.read_marks(round.volumes).await?;
        if let Some(idle_s) = idle_s {
            self.partial_copies.clear();
            // A mark that stays only makes a later session copy more.
            let _ = self.mark.clear(secondary, idle_s).await;
        } else if !batch.is_empty() {
            match self.mark.set(secondary, self.synced_s, is_settled).await {
                // A full secondary must still receive removals.
                Ok(()) | Err(Errno::NOSPC | Errno::DQUOT) => {}
                Err(errno) => return Err(errno),
            }
        }
        self.mirror_batch(round, batch, Origin::Records).await?;
        let compared = self.compare(round).await;
        let cleared = self.mirror(round, Origin::Records).clear_parking(idle_s.is_some()).await;
        Ok(Applied { is_idle: idle_s.is_some(), compared, cleared })
    }

    async fn compare(&mut self, round: Round<'_>) -> Result<bool, Errno> {
        let Some(scan) = &mut self.scan else { return Ok(false) };
        let mut batch = Batch::default();
        let listed = scan.crawl.advance(round.volumes, &mut batch).await.inspect_err(|_| scan.crawl.rewind());
        self.mirror_batch(round, batch, Origin::Crawl).await.and(listed)?;
        let has_more = self.scan.as_ref().is_some_and(|scan| !scan.crawl.is_complete());
        if !has_more && self.failed.is_empty() {
            self.has_compared |= self.scan.take().is_some_and(|scan| scan.comparison.is_some());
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
        let comparison = self.scan.as_ref().and_then(|scan| scan.comparison.as_ref());
        Mirror {
            volumes: round.volumes,
            options: round.options,
            comparison,
            keeps_extras: keeps_extras && self.scan.is_some(),
            partial_copies: &self.partial_copies,
            has_parked: &self.has_parked,
            is_cancelled: round.is_cancelled,
        }
    }

    async fn mirror_batch(
        &mut self,
        round: Round<'_>,
        mut batch: Batch,
        origin: Origin,
    ) -> Result<(), Errno> {
        if batch.is_empty() {
            return Ok(());
        }
        let mut outcome = match self.mirror(round, origin).apply(&batch).await {
            Ok(outcome) => outcome,
            Err(errno) => {
                // Records that were read again would begin a long copy anew, so the rest of these counts as failed.
                let keeps_records =
                    self.partial_copies.subtract_from(&mut batch) && origin == Origin::Records;
                // Other records are read again, but may have moved directories that a crawl has yet to reach.
                if keeps_records || origin == Origin::Crawl || self.scan.is_some() {
                    self.failed.absorb(batch);
                }
                return if keeps_records { Ok(()) } else { Err(errno) };
            }
        };
        self.partial_copies.subtract_from(&mut outcome.failed);
        let mut may_come_from_private = false;
        if origin == Origin::Records {
            may_come_from_private = outcome.has_met_private || self.has_met_private;
            self.has_met_private = outcome.has_met_private;
        }
        if let Some(scan) = &mut self.scan {
            scan.crawl.extend(if origin == Origin::Crawl { outcome.directories } else { outcome.placed });
        } else if may_come_from_private {
            // No record names the contents of a directory that has left the trash.
            self.scan = Some(Scan {
                crawl: Crawl::of([outcome.directories, outcome.placed].concat()),
                comparison: None,
                needs_marks: false,
            });
        }
        self.failure = outcome.failure.or(self.failure());
        self.failed.absorb(outcome.failed);
        Ok(())
    }
}
