//! The state of a session: what it may conclude from a difference between the volumes.

use uuid::Uuid;

use crate::{Contents, Fault, Stamps};

/// From the least trust in the primary to the most.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum State {
    /// Another primary has claimed the secondary. The session halts.
    Displaced,
    /// The secondary has taken the primary's place. The session halts until it is created again.
    FailedOver,
    /// The secondary may have files and versions of its own, as in a failback or after its restore.
    Mixed,
    /// The primary has lost a disk or has been restored, so it may lack files that nobody has deleted.
    PrimaryLost,
    /// Records can be believed, but their absence cannot: no comparison has covered all of today's bricks, or clients could
    /// write to the secondary unnoticed.
    Unproven,
    /// All that the secondary has, has come from today's bricks.
    Mirrored,
}

/// What `features.read-only` of the secondary says.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Protection {
    ReadOnly,
    /// It has never been seen to be on.
    Absent,
    /// It was on, and is off.
    Lifted,
}

/// What the cursors say about the primary's bricks, from the worst to the best.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub enum Lineage {
    /// A subvolume's files are gone, or are those of an earlier time.
    Broken,
    /// A brick is new, but its subvolume has kept its files or had none.
    Extended,
    /// A comparison has been completed with all of them.
    Compared,
}

impl State {
    /// Whether the secondary may have changes that the primary lacks.
    pub(crate) const fn is_wary(self) -> bool {
        matches!(self, Self::Mixed | Self::PrimaryLost)
    }

    /// `contents` is what the session knows now, which the stamps may not say yet.
    pub(crate) fn of(
        primary: Uuid,
        stamps: &Stamps,
        contents: Contents,
        protection: Protection,
        lineage: Lineage,
    ) -> Self {
        if stamps.newest().is_some_and(|stamp| stamp.primary.id != primary) {
            Self::Displaced
        } else if stamps.foreign_write_s.is_some() || protection == Protection::Lifted {
            Self::FailedOver
        } else if contents.has_own_files() {
            Self::Mixed
        } else if lineage == Lineage::Broken {
            Self::PrimaryLost
        } else if lineage == Lineage::Extended || is_unguarded(stamps, protection) {
            Self::Unproven
        } else {
            Self::Mirrored
        }
    }

    /// # Errors
    /// If the session must not touch the secondary.
    pub(crate) fn check_may_copy(self, stamps: &Stamps, protection: Protection) -> Result<(), Fault> {
        match self {
            Self::Displaced => Err(Fault::OtherPrimary(
                stamps.newest().map(|it| it.primary.name.clone()).unwrap_or_default(),
            )),
            Self::FailedOver if protection == Protection::Lifted => Err(Fault::NoLongerReadOnly),
            Self::FailedOver => Err(Fault::Written),
            Self::Mixed | Self::PrimaryLost | Self::Unproven | Self::Mirrored => Ok(()),
        }
    }
}

/// Whether clients can write to the secondary without a record of it, as on GlusterFS's bricks.
pub fn is_unguarded(stamps: &Stamps, protection: Protection) -> bool {
    !stamps.is_watched && protection != Protection::ReadOnly
}

#[cfg(test)]
mod tests {
    use super::Lineage::{Broken, Compared, Extended};
    use super::Protection::{Absent, Lifted, ReadOnly};
    use super::*;
    use crate::stamp::tests::stamp;

    #[test]
    fn the_worst_evidence_decides() {
        let own = Stamps { by_subvolume: vec![Some(stamp(1, 1))], foreign_write_s: None, is_watched: true };
        let other = Stamps { by_subvolume: vec![Some(stamp(2, 1))], ..own.clone() };
        let written = Stamps { foreign_write_s: Some(5), ..own.clone() };
        let unwatched = Stamps { is_watched: false, ..own.clone() };
        let mixed = Contents::Mixed { agreed_s: None };
        for (stamps, contents, protection, lineage, state) in [
            (&other, Contents::Copied, ReadOnly, Compared, State::Displaced),
            (&written, mixed, ReadOnly, Broken, State::FailedOver),
            (&written, Contents::Copied, Absent, Compared, State::FailedOver),
            (&own, Contents::Copied, Lifted, Compared, State::FailedOver),
            (&own, mixed, ReadOnly, Broken, State::Mixed),
            (&own, Contents::Restored { since_s: 0 }, ReadOnly, Compared, State::Mixed),
            (&unwatched, Contents::Copied, Absent, Broken, State::PrimaryLost),
            (&own, Contents::Copied, ReadOnly, Extended, State::Unproven),
            (&unwatched, Contents::Copied, Absent, Compared, State::Unproven),
            (&unwatched, Contents::Copied, ReadOnly, Compared, State::Mirrored),
            (&own, Contents::Damaged { since_s: 0 }, Absent, Compared, State::Mirrored),
        ] {
            assert_eq!(State::of(Uuid::from_u128(1), stamps, contents, protection, lineage), state);
        }
    }
}
