//! Records an acknowledged removal of a name on the copies of the file that outlive it.
//!
//! A brick that has missed the removal keeps the name. If another brick has a link that a failed operation left, the
//! changelogs cannot tell the two from the halves of an interrupted rename, of which self-heal must keep one.

use gluster_format::Gfid;
use gluster_format::dict::Dict;
use gluster_format::fop::{Request, SetXattr};

use super::{BrickCopy, changelog_value};
use crate::brick_set::BrickSet;
use crate::replicate::Replicate;
use crate::{Errno, hash};

/// A tombstone has the form of a clean changelog, which GlusterFS neither compares nor shows to applications.
pub(super) const PREFIX: &str = "trusted.afr.removed.";

/// Tombstones stay as long as their file, and must leave room for its changelogs.
const TOMBSTONES_MAX: usize = 4;

fn key(parent: Gfid, name: &[u8]) -> Vec<u8> {
    format!("{PREFIX}{:08x}", hash::of(&[&parent, name].concat())).into_bytes()
}

/// Whether one of a file's `copies` records the removal of a name.
pub(super) fn was_removed(copies: &[Result<BrickCopy, Errno>], parent: Gfid, name: &[u8]) -> bool {
    copies.iter().flatten().flat_map(|copy| &copy.tombstones).any(|tombstone| *tombstone == key(parent, name))
}

/// The bricks that need a tombstone when a file loses a name: they keep the file, while another brick loses its last link.
pub(super) fn survivors(copies: &[Result<BrickCopy, Errno>]) -> BrickSet {
    let has_last_link: bool = copies.iter().flatten().any(|copy| copy.attributes.nlink == 1);
    let survives = |copy: &BrickCopy| copy.attributes.nlink > 1 && copy.tombstones.len() < TOMBSTONES_MAX;
    (0..copies.len()).filter(|brick| has_last_link && copies[*brick].as_ref().is_ok_and(survives)).collect()
}

impl Replicate {
    /// Records that a quorum has removed a name of the file `gfid`. [`Self::prepare_removal`] returns the `survivors`.
    pub async fn record_removal(&self, survivors: BrickSet, gfid: Gfid, (parent, name): (Gfid, &[u8])) {
        for brick in survivors.iter() {
            let values: Dict<'_> = Dict::from_iter([(key(parent, name), changelog_value([0; 3]))]);
            let request: Request<'_> = Request::SetXattr(SetXattr { gfid, values, ..SetXattr::default() });
            // The removal has succeeded. Without the tombstone, self-heal errs on the side of keeping the file.
            let _ = Box::pin(self.healer(brick).call(request)).await;
        }
    }
}
