//! How a session takes a secondary at `create`, and gives it up at `delete`.

use std::fmt;

use gluster_client::{Errno, FileSystem};
use uuid::Uuid;

use crate::{Contents, Primary, Stamp, Stamps, Volumes};

/// What both volumes say about their pasts when a session is created.
pub struct Claim {
    pub primary: Primary,
    pub secondary_id: Uuid,
    /// The primary has stamps if it has been a secondary.
    pub of_primary: Stamps,
    pub of_secondary: Stamps,
    pub is_secondary_empty: bool,
    pub is_secondary_read_only: bool,
}

/// The secondary is the copy of this other primary.
#[derive(Debug, Eq, PartialEq)]
pub struct Objection(Primary);

impl fmt::Display for Objection {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "it is the copy of {} (volume id {}), and can have only one primary. Delete that session. If its site is \
             gone, fail over first: set features.read-only off on the copy, and create a file in it",
            self.0.name.escape_debug(),
            self.0.id
        )
    }
}

impl std::error::Error for Objection {}

impl Volumes<'_> {
    /// The stamps of the primary and of the secondary.
    ///
    /// # Errors
    /// If a volume fails.
    pub async fn stamps(self) -> Result<[Stamps; 2], Errno> {
        Ok([Stamps::read(self.primary).await?, Stamps::read(self.secondary).await?])
    }
}

impl Claim {
    /// The primary's stamp, if it has been the copy of the secondary.
    fn reverse(&self) -> Option<&Stamp> {
        self.of_primary.newest().filter(|stamp| stamp.primary.id == self.secondary_id)
    }

    /// Whether clients have used the secondary as a volume of their own, as far as its bricks can tell.
    fn has_failed_over(&self) -> bool {
        let stamps = &self.of_secondary;
        stamps.foreign_write_s.is_some() || !stamps.is_watched && !self.is_secondary_read_only
    }

    /// The stamp with which the secondary becomes this primary's.
    ///
    /// # Errors
    /// If the secondary still belongs to another primary.
    pub fn stamp(&self, claim: Uuid) -> Result<Stamp, Objection> {
        let stamps = &self.of_secondary;
        if let Some(old) = stamps.newest()
            && old.primary.id != self.primary.id
            && !(old.is_released || self.has_failed_over() || self.reverse().is_some())
        {
            return Err(Objection(old.primary.clone()));
        }
        let own = stamps.newest().filter(|old| old.primary.id == self.primary.id);
        let own_complete_s = own.and(stamps.complete_s());
        let reverse_complete_s = self.reverse().and(self.of_primary.complete_s());
        let is_untouched =
            stamps.is_watched && stamps.foreign_write_s.is_none() && !stamps.by_subvolume.contains(&None);
        let contents = match own.map(|old| old.contents) {
            _ if self.is_secondary_empty => Contents::Empty,
            Some(contents) if contents.has_own_files() => contents,
            Some(copied @ (Contents::Copied | Contents::Damaged { .. })) if is_untouched => copied,
            _ => Contents::Mixed { agreed_s: own_complete_s.max(reverse_complete_s) },
        };
        let is_whole = contents == Contents::Copied && !stamps.has_other_subvolumes();
        Ok(Stamp {
            primary: self.primary.clone(),
            claim,
            serial: stamps.newest().map_or(0, |old| old.serial).saturating_add(1),
            contents,
            complete_s: if is_whole { own_complete_s } else { None },
            subvolumes: stamps.by_subvolume.len(),
            copies_limits: false,
            is_released: false,
        })
    }
}

/// Lets another primary have the secondary. The time up to which it is complete stays, for a failback.
///
/// # Errors
/// If the secondary fails.
pub async fn release(secondary: &FileSystem, primary: Uuid) -> Result<(), Errno> {
    let stamps = Stamps::read(secondary).await?;
    let Some(own) = stamps.newest().filter(|stamp| stamp.primary.id == primary) else { return Ok(()) };
    // A subvolume without a stamp gets one here, and must not pass for complete.
    let complete_s = if stamps.has_other_subvolumes() { None } else { stamps.complete_s() };
    let serial = own.serial.saturating_add(1);
    Stamp { serial, complete_s, is_released: true, ..own.clone() }.write_durably(secondary).await
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::stamp::tests::stamp;

    const PRIMARY: u128 = 1;
    const SECONDARY: u128 = 2;
    const OTHER: u128 = 3;

    fn claim(
        of_primary: Option<Stamp>,
        of_secondary: Option<Stamp>,
        is_written: bool,
    ) -> Result<Contents, Objection> {
        let stamps = |stamp| Stamps { by_subvolume: vec![stamp], foreign_write_s: None, is_watched: true };
        let claim = Claim {
            primary: Primary::new(Uuid::from_u128(PRIMARY), "near::data"),
            secondary_id: Uuid::from_u128(SECONDARY),
            of_primary: stamps(of_primary),
            of_secondary: Stamps { foreign_write_s: is_written.then_some(1), ..stamps(of_secondary) },
            is_secondary_empty: false,
            is_secondary_read_only: true,
        };
        claim.stamp(Uuid::nil()).map(|stamp| stamp.contents)
    }

    #[test]
    fn a_second_primary_needs_a_deleted_session_or_a_failover() {
        let unrelated = Ok(Contents::Mixed { agreed_s: None });
        assert_eq!(claim(None, Some(stamp(OTHER, 4)), false), Err(Objection(stamp(OTHER, 4).primary)));
        assert_eq!(claim(None, Some(Stamp { is_released: true, ..stamp(OTHER, 4) }), false), unrelated);
        assert_eq!(claim(None, Some(stamp(OTHER, 4)), true), unrelated);
    }

    #[test]
    fn only_an_untouched_copy_is_taken_for_the_primarys_own() {
        let mixed = |agreed_s| Ok(Contents::Mixed { agreed_s });
        assert_eq!(claim(None, Some(stamp(PRIMARY, 4)), false), Ok(Contents::Copied));
        assert_eq!(claim(None, None, false), mixed(None));
        assert_eq!(claim(None, Some(stamp(PRIMARY, 4)), true), mixed(Some(1004)));
        assert_eq!(claim(Some(stamp(SECONDARY, 4)), None, false), mixed(Some(1004)), "a failback");
        assert_eq!(
            claim(Some(stamp(SECONDARY, 9)), Some(stamp(OTHER, 4)), false),
            mixed(Some(1009)),
            "a rebuilt site"
        );
    }
}
