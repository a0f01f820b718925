//! Keeps the secondary's stamp true, and learns from it what either volume has lost.

use gluster_client::{Errno, FileSystem};
use gluster_format::quota;
use gluster_format::rpc::Caller;

use crate::cursors::SERIAL_LAG_MAX;
use crate::error::{During, Result, Step};
use crate::state::Lineage;
use crate::{Contents, Round, Stamp, Stamps, Volumes};

/// How far the stamp's time may lag while nothing changes.
const IDLE_INTERVAL_S: u64 = 10;

/// What the stamps have shown at the beginning of a round.
#[derive(Default)]
pub struct Review {
    /// The comparisons that must begin, each with the time since which files are suspect.
    pub comparisons: Vec<Option<u64>>,
    /// The cursors of some subvolume of the primary are older than the secondary.
    pub has_primary_gone_back: bool,
    /// Nothing has been copied, so the secondary has nothing that the primary could have lost.
    pub was_empty: bool,
}

#[derive(Default)]
pub struct Stamper {
    /// What the stamp should say. `None` until the first review.
    stamp: Option<Stamp>,
    /// What all subvolumes are known to have stored.
    stored: Option<Stamp>,
    /// The stamp must be stored before the secondary changes.
    is_urgent: bool,
}

/// Only a volume with quota counts the size of its root.
async fn has_quota(volume: &FileSystem) -> Result<bool, Errno> {
    let caller = &Caller::default();
    match volume.stored_xattr(caller, &*volume.root(caller).await?, quota::SIZE.as_bytes()).await {
        Err(Errno::NODATA) => Ok(false),
        size => size.map(|_| true),
    }
}

async fn both_have_quota(volumes: Volumes<'_>) -> Result<bool, Errno> {
    Ok(has_quota(volumes.primary).await? && has_quota(volumes.secondary).await?)
}

/// What a secondary has that lacks some of what it had at the stamp `serial`. It is complete up to `since_s`.
fn contents_after_loss(newest: Contents, stamps: &Stamps, serial: u64, since_s: u64) -> Contents {
    let mut all = stamps.by_subvolume.iter().flatten().map(|found| found.contents);
    let own = all.find(|contents| contents.has_own_files());
    match newest {
        Contents::Empty => Contents::Empty,
        _ if stamps.has_gone_back(serial) => Contents::Restored { since_s },
        Contents::Mixed { .. } | Contents::Restored { .. } => newest,
        Contents::Damaged { since_s: earlier_s } => {
            own.unwrap_or(Contents::Damaged { since_s: since_s.min(earlier_s) })
        }
        Contents::Copied => own.unwrap_or(Contents::Damaged { since_s }),
    }
}

impl Stamper {
    pub fn contents(&self) -> Contents {
        self.stamp.as_ref().map_or(Contents::Copied, |stamp| stamp.contents)
    }

    pub fn complete_s(&self) -> Option<u64> {
        self.stamp.as_ref()?.complete_s
    }

    pub fn claim(&self) -> uuid::Uuid {
        self.stamp.as_ref().map(|stamp| stamp.claim).unwrap_or_default()
    }

    pub fn copies_limits(&self) -> bool {
        self.stamp.as_ref().is_some_and(|stamp| stamp.copies_limits)
    }

    /// The serial number that all subvolumes have stored.
    pub fn serial(&self) -> Option<u64> {
        self.stored.as_ref().map(|stamp| stamp.serial)
    }

    /// `serials` are those of the primary's cursors. The stamps must not be another primary's.
    pub async fn review(
        &mut self,
        round: Round<'_>,
        stamps: &Stamps,
        serials: &[u64],
        lineage: Lineage,
    ) -> Review {
        let mut review = Review::default();
        let expected = self.serial().or(serials.iter().copied().max());
        let has_lost = stamps.lacks(expected.unwrap_or(0));
        if self.stamp.is_none() {
            let found = stamps.newest().map_or(0, |stamp| stamp.serial);
            review.has_primary_gone_back =
                serials.iter().any(|own| own.saturating_add(SERIAL_LAG_MAX) < found);
        }
        let is_known = stamps
            .newest()
            .is_some_and(|found| self.stamp.as_ref().is_some_and(|it| it.claim == found.claim));
        let mut stamp = match self.stamp.take() {
            // Until the review is stored, the stamps show the same loss again.
            Some(known)
                if self.is_urgent && (is_known || stamps.newest().is_none()) || is_known && !has_lost =>
            {
                known
            }
            known => {
                let unstamped = if expected.is_some() {
                    Contents::Mixed { agreed_s: None }
                } else if lineage == Lineage::Compared {
                    Contents::Copied
                } else {
                    round.unstamped
                };
                let mut stamp = Self::adopt(round, stamps, unstamped);
                if has_lost {
                    let since_s = stamp.complete_s.take().unwrap_or(0);
                    stamp.contents =
                        contents_after_loss(stamp.contents, stamps, expected.unwrap_or(0), since_s);
                }
                stamp.serial = stamp.serial.max(expected.unwrap_or(0)).max(known.map_or(0, |it| it.serial));
                match stamp.contents {
                    Contents::Empty => {
                        review.was_empty = true;
                        stamp.contents = Contents::Copied;
                    }
                    Contents::Mixed { agreed_s } => review.comparisons.push(agreed_s),
                    Contents::Damaged { since_s } | Contents::Restored { since_s } => {
                        review.comparisons.push(Some(since_s));
                    }
                    Contents::Copied => {}
                }
                self.is_urgent = stamps.by_subvolume.iter().any(|found| found.as_ref() != Some(&stamp));
                if !self.is_urgent {
                    self.stored = Some(stamp.clone());
                }
                stamp
            }
        };
        // After an error the next round asks again.
        if let Ok(copies_limits) = both_have_quota(round.volumes).await {
            if copies_limits && !stamp.copies_limits {
                review.comparisons.push(None);
            }
            stamp.copies_limits = copies_limits;
        }
        self.stamp = Some(stamp);
        review
    }

    /// The stamp that describes the secondary as it is found. `unstamped` holds if it has none.
    fn adopt(round: Round<'_>, stamps: &Stamps, unstamped: Contents) -> Stamp {
        let mut stamp = stamps.newest().cloned().unwrap_or_else(|| Stamp {
            primary: round.primary.clone(),
            claim: round.session,
            serial: 0,
            contents: unstamped,
            complete_s: None,
            subvolumes: 0,
            copies_limits: false,
            is_released: false,
        });
        stamp.subvolumes = stamps.by_subvolume.len();
        stamp.is_released = false;
        stamp.complete_s = stamps.complete_s();
        stamp
    }

    /// Stores what the review has found, so that a later process need not find it again.
    pub async fn store_review(&mut self, round: Round<'_>) -> Result<()> {
        if self.is_urgent {
            self.store(round.volumes.secondary, true).await?;
            self.is_urgent = false;
        }
        Ok(())
    }

    pub fn note_compared(&mut self) {
        if let Some(stamp) = &mut self.stamp {
            stamp.contents = Contents::Copied;
        }
    }

    /// Follows a sign that the secondary lacks files. A comparison that suspects all since `since_s` has begun.
    pub fn note_damage(&mut self, since_s: u64) {
        if let Some(stamp) = &mut self.stamp {
            stamp.complete_s = None;
            if stamp.contents == Contents::Copied {
                stamp.contents = Contents::Damaged { since_s };
            }
        }
    }

    /// Ends a round. `complete_s` is the time up to which it has made the secondary complete, if it has.
    pub async fn seal(&mut self, round: Round<'_>, has_changed: bool, complete_s: Option<u64>) -> Result<()> {
        let (Some(stamp), Some(stored)) = (&mut self.stamp, &self.stored) else { return Ok(()) };
        let complete_s = complete_s.or(stamp.complete_s);
        let is_news = has_changed
            || *stamp != Stamp { complete_s: stamp.complete_s, serial: stamp.serial, ..stored.clone() };
        let passes_checkpoint = stored.complete_s <= round.checkpoint_s && round.checkpoint_s < complete_s;
        let lag_s = complete_s.unwrap_or(0).abs_diff(stored.complete_s.unwrap_or(0));
        if !is_news && !passes_checkpoint && lag_s < IDLE_INTERVAL_S {
            stamp.complete_s = complete_s;
            return Ok(());
        }
        // A new stamp would hide what has happened to the secondary during the round.
        let secondary = round.volumes.secondary;
        let stamps = Stamps::read(secondary).await.during(Step::ReadStamp)?;
        let is_claimed = stamps.newest().is_some_and(|found| found.claim == stamp.claim);
        if !is_claimed || stamps.foreign_write_s.is_some() || stamps.lacks(stored.serial) {
            return Err(Errno::AGAIN).during(Step::WriteStamp);
        }
        let before_s = std::mem::replace(&mut stamp.complete_s, complete_s);
        match self.store(secondary, is_news).await {
            // A full secondary must still receive removals.
            Err(error) if matches!(error.errno, Errno::NOSPC | Errno::DQUOT) => Ok(()),
            Err(error) => {
                if let Some(stamp) = &mut self.stamp {
                    stamp.complete_s = before_s;
                }
                Err(error)
            }
            Ok(()) => Ok(()),
        }
    }

    /// Only news gets a serial number. A later time alone need not be durable.
    async fn store(&mut self, secondary: &FileSystem, is_news: bool) -> Result<()> {
        let Some(stamp) = &mut self.stamp else { return Ok(()) };
        // An attempt that has failed has left a serial number that is not durable.
        if is_news || self.stored.as_ref().is_none_or(|stored| stored.serial != stamp.serial) {
            stamp.serial = stamp.serial.saturating_add(1);
            stamp.write_durably(secondary).await.during(Step::WriteStamp)?;
        } else {
            stamp.write(secondary).await.during(Step::WriteStamp)?;
        }
        self.stored = Some(stamp.clone());
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::stamp::tests::stamp;

    #[test]
    fn a_restored_secondary_has_files_of_its_own_and_one_with_a_new_disk_has_not() {
        let contents = |second: Option<Stamp>| {
            let by_subvolume = vec![Some(stamp(1, 5)), second];
            let stamps = Stamps { by_subvolume, foreign_write_s: None, is_watched: true };
            contents_after_loss(Contents::Copied, &stamps, 5, 1004)
        };
        assert_eq!(contents(Some(stamp(1, 4))), Contents::Restored { since_s: 1004 });
        assert_eq!(contents(None), Contents::Damaged { since_s: 1004 });
    }
}
