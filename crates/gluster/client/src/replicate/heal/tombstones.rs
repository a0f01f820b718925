//! Records an acknowledged removal of a name on the copies of the file that outlive it.
//!
//! A brick that has missed the removal keeps the name. If another brick has a link that a failed operation left, the
//! changelogs cannot tell the two from the halves of an interrupted rename, of which self-heal must keep one.

use gluster_format::Gfid;
use gluster_format::dict::Dict;
use gluster_format::fop::{Request, SetXattr};

use super::{BrickCopy, NameHeal, changelog_value};
use crate::brick_set::BrickSet;
use crate::inode::Readable;
use crate::replicate::Loc;
use crate::{Errno, Inode, hash};

/// A tombstone has the form of a clean changelog, which GlusterFS neither compares nor shows to applications.
pub(super) const PREFIX: &str = "trusted.afr.removed.";

/// Tombstones stay as long as their file, and must leave room for its changelogs.
const TOMBSTONES_MAX: usize = 4;

fn key(parent: Gfid, name: &[u8]) -> Vec<u8> {
    format!("{PREFIX}{:08x}", hash::of(&[&parent, name].concat())).into_bytes()
}

fn holder_key(brick: usize) -> Vec<u8> {
    format!("{PREFIX}on-{brick}").into_bytes()
}

/// Whether `copy` records that a removal was about to take the file from `brick`.
pub(super) fn was_on(copy: &BrickCopy, brick: usize) -> bool {
    copy.tombstones.contains(&holder_key(brick))
}

/// Whether one of a file's `copies` records the removal of a name.
pub(super) fn was_removed(copies: &[Result<BrickCopy, Errno>], parent: Gfid, name: &[u8]) -> bool {
    copies.iter().flatten().flat_map(|copy| &copy.tombstones).any(|tombstone| *tombstone == key(parent, name))
}

/// The bricks that need a tombstone when a file loses a name: they keep the file, while another brick loses its last link.
pub(super) fn survivors(copies: &[Result<BrickCopy, Errno>]) -> BrickSet {
    // The absent one of two bricks may have only this link.
    let has_last_link = copies.len() == 2 && copies.iter().any(|it| matches!(it, Err(Errno::NOTCONN)))
        || copies.iter().flatten().any(|copy| copy.attributes.nlink == 1);
    let survives = |copy: &BrickCopy| copy.attributes.nlink > 1 && copy.tombstones.len() < TOMBSTONES_MAX;
    (0..copies.len()).filter(|brick| has_last_link && copies[*brick].as_ref().is_ok_and(survives)).collect()
}

impl NameHeal<'_> {
    /// The copies of a file, or none if all bricks are connected and have good data.
    pub(super) async fn copies_if_degraded(self, file: &Inode) -> Vec<Result<BrickCopy, Errno>> {
        let is_whole =
            |known: Readable| known.data == self.set.data_bricks() && self.set.up() == self.set.all();
        if self.set.replica_count() == 1 || file.readable(self.set.index).is_none_or(is_whole) {
            return Vec::new();
        }
        Box::pin(self.healer.lookup_copies(Loc::Inode(file.gfid))).await
    }

    /// The bricks on which to record that a rename has removed the old name of `file`.
    pub async fn prepare_rename(self, file: &Inode) -> BrickSet {
        survivors(&self.copies_if_degraded(file).await)
    }

    /// Records that the bricks with one link have had a file that is about to lose a name. Self-heal needs to know
    /// that even if the removal is not acknowledged.
    pub(super) async fn record_last_links(self, gfid: Gfid, copies: &[Result<BrickCopy, Errno>]) {
        for (brick, copy) in copies.iter().enumerate().filter(|_| self.set.replica_count() > 2) {
            if copy.as_ref().is_ok_and(|it| it.attributes.nlink == 1) {
                self.write_tombstone(survivors(copies), gfid, holder_key(brick)).await;
            }
        }
    }

    /// Records that a quorum has removed a name of the file `gfid`. [`Self::prepare_removal`] returns the `survivors`.
    pub async fn record_removal(self, survivors: BrickSet, gfid: Gfid, (parent, name): (Gfid, &[u8])) {
        if !survivors.is_empty() {
            self.write_tombstone(survivors, gfid, key(parent, name)).await;
        }
    }

    async fn write_tombstone(self, bricks: BrickSet, gfid: Gfid, key: Vec<u8>) {
        for brick in bricks.iter() {
            let values: Dict<'_> = Dict::from_iter([(key.clone(), changelog_value([0; 3]))]);
            let request = Request::SetXattr(SetXattr { gfid, values, ..SetXattr::default() });
            // Without the tombstone, self-heal errs on the side of keeping the file.
            let _ = Box::pin(self.set.brick(brick).call(request)).await;
        }
    }
}
