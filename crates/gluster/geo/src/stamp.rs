//! What a secondary knows about itself: its primary, the time up to which it is complete, and writes by others.
//!
//! Each subvolume has the [`Stamp`] on its root. A round that has changed anything raises its serial number, so a
//! subvolume that has been replaced or restored shows by a number that is missing or too low.

use std::path::Path;

use futures_util::future::join;
use gluster_client::{Errno, FileSystem};
use gluster_format::journal::{FOREIGN_WRITE_XATTR, ForeignWrite, STAMP_XATTR};
use gluster_format::rpc::Caller;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

/// A name only serves messages, and ext4 has one block for all xattrs of the root.
const NAME_CHARS_MAX: usize = 120;
const STAMP_BYTES_MAX: usize = 4096;

#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct Primary {
    pub id: Uuid,
    /// `HOST::VOLUME`.
    pub name: String,
}

impl Primary {
    pub fn new(id: Uuid, name: &str) -> Self {
        Self { id, name: name.chars().take(NAME_CHARS_MAX).collect() }
    }
}

/// Where the secondary's files have come from.
#[derive(Clone, Copy, Debug, Deserialize, Eq, PartialEq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Contents {
    /// Nothing has been copied yet.
    Empty,
    /// Some may have been written by others. Until `agreed_s`, both volumes had the same.
    Mixed {
        agreed_s: Option<u64>,
    },
    /// All have come from the primary, but some that were copied after `since_s` are missing or outdated.
    Damaged {
        since_s: u64,
    },
    /// The secondary has gone back to what it had at `since_s`. It may have the last copy of what the primary has changed
    /// or deleted since.
    Restored {
        since_s: u64,
    },
    Copied,
}

impl Contents {
    /// Whether the secondary may have files and versions that must outlast the primary's changes.
    pub(crate) const fn has_own_files(self) -> bool {
        matches!(self, Self::Mixed { .. } | Self::Restored { .. })
    }
}

#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct Stamp {
    pub primary: Primary,
    /// Changes with each `create`, by which the administrator accepts the foreign writes so far.
    pub claim: Uuid,
    pub serial: u64,
    pub contents: Contents,
    /// All changes that the primary had made before this time have arrived.
    pub complete_s: Option<u64>,
    pub subvolumes: usize,
    /// Both volumes have quota, so limits are copied.
    pub copies_limits: bool,
    /// The session has been deleted.
    pub is_released: bool,
}

impl Stamp {
    fn decode(bytes: &[u8]) -> Option<Self> {
        serde_json::from_slice(bytes).ok()
    }

    /// Stores the stamp on all subvolumes, but not yet durably.
    pub(crate) async fn write(&self, secondary: &FileSystem) -> Result<(), Errno> {
        let caller = &Caller::default();
        let value = serde_json::to_vec(self).map_err(|_| Errno::INVAL)?;
        let root = secondary.root(caller).await?;
        secondary.copy_xattr(caller, &root, STAMP_XATTR.as_bytes(), Some(&value)).await?;
        // The client passes over a subvolume that is down.
        if secondary.health().unavailable_subvolumes().is_empty() { Ok(()) } else { Err(Errno::NOTCONN) }
    }

    /// # Errors
    /// If a subvolume fails.
    pub async fn write_durably(&self, secondary: &FileSystem) -> Result<(), Errno> {
        self.write(secondary).await?;
        secondary.sync_directory(&*secondary.root(&Caller::default()).await?).await
    }
}

/// What one brick has stored, undecoded. What it lacks is empty.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
pub struct BrickStamp {
    stamp: Vec<u8>,
    /// `None` if the brick does not record foreign writes.
    foreign_write: Option<Vec<u8>>,
}

impl BrickStamp {
    /// Reads a local brick, which need not run.
    ///
    /// # Errors
    /// If the brick's disk fails.
    pub fn of_directory(brick: &Path) -> std::io::Result<Self> {
        let read = |name: &str| {
            let mut value = [0; STAMP_BYTES_MAX];
            match rustix::fs::getxattr(brick, name, &mut value) {
                Err(rustix::io::Errno::NODATA) => Ok(Vec::new()),
                length => length.map(|length| value[..length].to_vec()),
            }
        };
        Ok(Self { stamp: read(STAMP_XATTR)?, foreign_write: Some(read(FOREIGN_WRITE_XATTR)?) })
    }
}

/// The stamps of a whole volume.
#[derive(Clone, Debug)]
pub struct Stamps {
    /// The newest of each subvolume. A replica that lags is the business of self-heal.
    pub by_subvolume: Vec<Option<Stamp>>,
    /// When an application has first written under the newest stamp's claim.
    pub foreign_write_s: Option<u64>,
    /// All bricks that have answered record foreign writes.
    pub is_watched: bool,
}

impl Stamps {
    /// `sets` has those bricks of each subvolume that have answered.
    pub fn new(sets: &[Vec<BrickStamp>]) -> Self {
        let newest_of = |set: &Vec<BrickStamp>| {
            let stamps = set.iter().filter_map(|brick| Stamp::decode(&brick.stamp));
            stamps.max_by_key(|stamp| (stamp.serial, stamp.complete_s))
        };
        let mut stamps = Self {
            by_subvolume: sets.iter().map(newest_of).collect(),
            foreign_write_s: None,
            is_watched: sets.iter().flatten().all(|brick| brick.foreign_write.is_some()),
        };
        let claim = stamps.newest().map(|stamp| stamp.claim);
        let writes =
            sets.iter().flatten().filter_map(|brick| ForeignWrite::decode(brick.foreign_write.as_ref()?));
        stamps.foreign_write_s = writes
            .filter(|write| Stamp::decode(&write.stamp).is_some_and(|then| Some(then.claim) == claim))
            .map(|write| write.time_s)
            .min();
        stamps
    }

    /// # Errors
    /// If no brick of some subvolume answers.
    pub(crate) async fn read(volume: &FileSystem) -> Result<Self, Errno> {
        let [stamps, writes] =
            [STAMP_XATTR, FOREIGN_WRITE_XATTR].map(|name| volume.root_xattr_by_brick(name.as_bytes()));
        let (stamps, writes) = join(stamps, writes).await;
        let optional = |value: Result<Vec<u8>, Errno>| match value {
            Err(Errno::NODATA) => Ok(None),
            value => value.map(Some),
        };
        let mut sets = Vec::new();
        for (stamps, writes) in stamps.into_iter().zip(writes) {
            let mut set = Vec::new();
            let mut error = Errno::NOTCONN;
            for (stamp, write) in stamps.into_iter().zip(writes) {
                match (optional(stamp), optional(write)) {
                    (Ok(stamp), Ok(foreign_write)) => {
                        set.push(BrickStamp { stamp: stamp.unwrap_or_default(), foreign_write })
                    }
                    (Err(errno), _) | (_, Err(errno)) => error = errno,
                }
            }
            if set.is_empty() {
                return Err(error);
            }
            sets.push(set);
        }
        Ok(Self::new(&sets))
    }

    pub fn newest(&self) -> Option<&Stamp> {
        self.by_subvolume.iter().flatten().max_by_key(|stamp| stamp.serial)
    }

    /// The time up to which those subvolumes are complete that have a stamp.
    pub fn complete_s(&self) -> Option<u64> {
        self.by_subvolume.iter().flatten().map(|stamp| stamp.complete_s).min().flatten()
    }

    /// Whether a subvolume has been added, replaced or removed since the newest stamp was written.
    pub fn has_other_subvolumes(&self) -> bool {
        self.newest().is_some_and(|newest| {
            newest.subvolumes != self.by_subvolume.len() || self.by_subvolume.contains(&None)
        })
    }

    /// Whether a subvolume has returned to a time before the stamp with this serial number.
    pub(crate) fn has_gone_back(&self, serial: u64) -> bool {
        self.by_subvolume.iter().flatten().any(|own| own.serial < serial)
    }

    /// Whether the volume may lack something that it had when the stamp with this serial number was stored.
    pub(crate) fn lacks(&self, serial: u64) -> bool {
        self.has_other_subvolumes()
            || self.by_subvolume.iter().any(|own| own.as_ref().map_or(0, |it| it.serial) < serial)
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;

    pub fn stamp(primary: u128, serial: u64) -> Stamp {
        Stamp {
            primary: Primary::new(Uuid::from_u128(primary), "host::volume"),
            claim: Uuid::from_u128(100),
            serial,
            contents: Contents::Copied,
            complete_s: Some(1000 + serial),
            subvolumes: 1,
            copies_limits: false,
            is_released: false,
        }
    }

    fn brick(stamp: Option<&Stamp>, written_under: Option<&Stamp>) -> BrickStamp {
        let encode = |stamp: &Stamp| serde_json::to_vec(stamp).unwrap();
        let write = written_under.map(|stamp| ForeignWrite { time_s: 7, stamp: encode(stamp) }.encode());
        BrickStamp {
            stamp: stamp.map(encode).unwrap_or_default(),
            foreign_write: Some(write.unwrap_or(vec![0])),
        }
    }

    #[test]
    fn a_replaced_restored_or_removed_subvolume_shows_and_a_stale_replica_does_not() {
        let [old, new] = [4, 5].map(|serial| Stamp { subvolumes: 2, ..stamp(1, serial) });
        let [old, new, blank] = [Some(&old), Some(&new), None].map(|stamp| brick(stamp, None));
        let beside_a_good_set = |set: &[BrickStamp]| Stamps::new(&[vec![new.clone()], set.to_vec()]);
        assert!(!beside_a_good_set(&[blank.clone(), old.clone(), new.clone()]).lacks(5));
        assert!(beside_a_good_set(&[blank]).lacks(0));
        let restored = beside_a_good_set(&[old]);
        assert!(restored.lacks(5) && !restored.lacks(4));
        assert_eq!(restored.complete_s(), Some(1004));
        assert!(Stamps::new(&[vec![new.clone()]]).lacks(5));
    }

    #[test]
    fn a_foreign_write_counts_until_the_next_claim() {
        let written_under = stamp(1, 4);
        let found =
            |now: &Stamp| Stamps::new(&[vec![brick(Some(now), None), brick(None, Some(&written_under))]]);
        assert_eq!(found(&stamp(1, 9)).foreign_write_s, Some(7));
        assert_eq!(found(&Stamp { claim: Uuid::nil(), ..stamp(1, 9) }).foreign_write_s, None);
    }

    #[test]
    fn the_stored_form_stays_readable() {
        let text = r#"{"primary":{"id":"00000000-0000-0000-0000-000000000001","name":"host::volume"},
            "claim":"00000000-0000-0000-0000-000000000064","serial":4,"contents":{"damaged":{"since_s":3}},
            "complete_s":1004,"subvolumes":1,"copies_limits":false,"is_released":false}"#;
        let expected = Stamp { contents: Contents::Damaged { since_s: 3 }, ..stamp(1, 4) };
        assert_eq!(Stamp::decode(text.as_bytes()), Some(expected));
    }
}
