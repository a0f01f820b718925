//! Records that a name has been removed while a brick was away.
//!
//! The changelog blames that brick for the whole directory. It does not tell a name whose removal the brick has
//! missed from half of an interrupted rename, which self-heal must keep. So the post-op of a removal adds a
//! *tombstone* to the directory's granular index, and the post-op of a later creation removes it. The index is
//! purged when the directory is healed. GlusterFS's healer takes a tombstone for a name that no brick has.

use gluster_format::Gfid;
use gluster_format::dict::{Dict, Value};

use super::BrickCopy;
use crate::brick_set::BrickSet;
use crate::locator::Dentry;
use crate::operation::Loc;
use crate::replicate::Replicate;
use crate::{Errno, hash};

/// The xdata keys of an XATTROP that add a name to the granular index, and remove one (`GF_XATTROP_ENTRY_IN_KEY`,
/// `GF_XATTROP_ENTRY_OUT_KEY`).
pub(in crate::replicate) const ENTRY_IN_KEY: &str = "glusterfs.xattrop-entry-create";
const ENTRY_OUT_KEY: &str = "glusterfs.xattrop-entry-delete";

const PREFIX: &str = ".lockstep-removed-";

/// Release 0.2.0 stored a tombstone as an xattr of the file.
pub(super) const XATTR_PREFIX: &str = "trusted.afr.removed.";

fn tombstone(name: &[u8]) -> Vec<u8> {
    format!("{PREFIX}{:08x}", hash::of(name)).into_bytes()
}

/// Completes the xdata of a post-op that blames a brick for `name`. The pre-op has indexed the name itself.
pub(in crate::replicate) fn record_name(xdata: &mut Dict<'_>, name: &[u8], is_unused: bool) {
    let key = if is_unused { ENTRY_IN_KEY } else { ENTRY_OUT_KEY };
    xdata.set(key.as_bytes(), Value::text(tombstone(name)));
}

pub(super) fn is_recorded_in_xattr(copies: &[Result<BrickCopy, Errno>], (parent, name): &Dentry) -> bool {
    let key = format!("{XATTR_PREFIX}{:08x}", hash::of(&[parent, &name[..]].concat())).into_bytes();
    copies.iter().flatten().any(|copy| copy.tombstones.contains(&key))
}

impl Replicate {
    /// The connected bricks that have a tombstone for a name.
    pub(super) async fn tombstones(&self, (directory, name): &Dentry) -> BrickSet {
        let mut found = BrickSet::NONE;
        for member in self.up().iter() {
            if let Ok(Some(index)) = self.granular_index(member, *directory).await
                && self.brick(member).lookup(index, &tombstone(name)).await.is_ok()
            {
                found = found.with(member);
            }
        }
        found
    }

    /// Whether an entry of a granular index is a tombstone. An application may use such a name too.
    pub(super) async fn is_tombstone(&self, directory: Gfid, name: &[u8]) -> bool {
        name.starts_with(PREFIX.as_bytes())
            && (self.lookup_copies(Loc::Name(directory, name)).await.iter())
                .all(|it| matches!(it, Err(Errno::NOENT)))
    }
}
