//! Decides whether a disperse set can lose a brick: every file must keep enough fragments of one version.
//!
//! Fragments can differ only for the root, for unlinked open files, and for inodes that a brick lists as dirty in its
//! heal index. A stale brick does not know that it is stale, so the dirty inodes of all bricks are looked up on each.

use std::collections::BTreeSet;
use std::io;
use std::path::Path;
use std::time::Duration;

use gluster_api::{Brick, Volume};
use gluster_format::ROOT;
use rustix::io::Errno;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::inspection::{damaged_files, disk_path, heal_index, is_damaged, unlinked_files, unlinked_path};
use super::safety::Hazard;
use super::{Replica, ReplicaSafety};
use crate::glusterd::peers::{PeerReply, PeerRequest};

/// The most inodes in one request or reply, which bounds memory and the size of a message.
pub(super) const PAGE_MAX: usize = 4096;

/// How often versions that differ are read again. A client updates them on one brick after the other.
const REREADS: usize = 3;
const REREAD_PAUSE: Duration = Duration::from_millis(100);

/// The bit of the data version that marks a fragment as being healed (`EC_SELFHEAL_BIT`).
const HEALING: u64 = 1 << 62;

/// What one brick has of an inode. Bricks with equal values have fragments that fit together.
#[derive(Clone, Copy, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub enum Fragment {
    Absent,
    /// An attribute is malformed or cannot be read, or the contents do not match their signature.
    Damaged,
    /// `trusted.ec.version`, which counts the changes of data and of metadata, and `trusted.ec.size`.
    Present([u64; 2], u64),
}

impl Fragment {
    pub(super) fn read(root: &Path, gfid: Uuid) -> Self {
        match Self::read_at(&disk_path(root, gfid.as_bytes())) {
            Self::Absent => Self::read_at(&unlinked_path(root, gfid)),
            found => found,
        }
    }

    fn read_at(path: &Path) -> Self {
        let numbers = |key: &str| {
            let mut value = [0_u8; 16];
            let len = match rustix::fs::lgetxattr(path, key, &mut value) {
                Err(Errno::NODATA) => return Ok([0; 2]),
                outcome => outcome?,
            };
            match value[..len].as_chunks::<8>() {
                // Early releases of GlusterFS kept one version for data and metadata.
                ([both], []) => Ok([u64::from_be_bytes(*both); 2]),
                ([data, metadata], []) => Ok([*data, *metadata].map(u64::from_be_bytes)),
                _ => Err(Errno::INVAL),
            }
        };
        match (numbers("trusted.ec.version"), numbers("trusted.ec.size")) {
            _ if is_damaged(path) => Self::Damaged,
            (Ok(version), Ok([size, _])) => Self::Present(version, size),
            (Err(Errno::NOENT), _) => Self::Absent,
            _ => Self::Damaged,
        }
    }
}

/// The lowest [`PAGE_MAX`] inodes above `after` that the brick at `root` has in its heal index or its quarantine, or open without a name.
pub(super) fn dirty_page(root: &Path, after: Uuid) -> io::Result<BTreeSet<Uuid>> {
    let mut page: BTreeSet<Uuid> = BTreeSet::new();
    for gfid in heal_index(root)?.chain(unlinked_files(root)?).chain(damaged_files(root).map(Ok)) {
        page.extend(Some(gfid?).filter(|gfid| *gfid > after));
        if page.len() > PAGE_MAX {
            page.pop_last();
        }
    }
    Ok(page)
}

/// Whether at least `needed` of these fragments of one inode fit together. The data bricks are a majority of
/// a set, so no other version can have as many.
fn is_readable(fragments: &[Fragment], needed: usize) -> bool {
    let mut sound = fragments.iter().filter(|fragment| match fragment {
        Fragment::Absent => true,
        Fragment::Damaged => false,
        Fragment::Present([data, _], _) => data & HEALING == 0,
    });
    sound.any(|one| fragments.iter().filter(|other| *other == one).count() >= needed)
}

fn unreadable_brick(brick: &Brick) -> Hazard {
    Hazard { reason: format!("the heal state of {brick} cannot be read"), may_heal: false }
}

impl ReplicaSafety {
    /// Checks that without the bricks `leaving`, every inode has `needed` fragments of one version on bricks
    /// that are in service. Without `must_run`, a stopped brick counts too.
    pub(super) fn check_fragments(
        &self,
        volume: &Volume,
        set: &[Replica<'_>],
        leaving: &[&Brick],
        needed: usize,
        must_run: bool,
    ) -> Result<(), Hazard> {
        if set.iter().all(Replica::is_empty) {
            return Ok(());
        }
        let (mut staying, mut absences): (Vec<&Brick>, Vec<String>) = Default::default();
        for one in set.iter().filter(|one| !leaving.contains(&one.brick)) {
            match one.unavailability(must_run) {
                None => staying.push(one.brick),
                Some(absence) => absences.push(format!("{} {absence}", one.brick)),
            }
        }
        if staying.len() < needed {
            let reason = format!("files need {needed} of the other bricks, and {}", absences.join("; "));
            return Err(Hazard { reason, may_heal: false });
        }
        let mut page = vec![Uuid::from_bytes(ROOT)];
        while let Some(last) = page.last().copied() {
            self.check_page(volume, &staying, page, needed)?;
            let mut next: BTreeSet<Uuid> = BTreeSet::new();
            for brick in set.iter().filter(|one| one.inspection().is_some()).map(|one| one.brick) {
                let volume = volume.name.clone();
                let path = brick.path.clone();
                match self
                    .servers
                    .request(brick.server, PeerRequest::DirtyInodes { volume, path, after: last })
                {
                    Ok(PeerReply::Inodes(gfids)) => {
                        next.extend(gfids.into_iter().filter(|gfid| *gfid > last))
                    }
                    _ => return Err(unreadable_brick(brick)),
                }
            }
            page = next.into_iter().take(PAGE_MAX).collect();
        }
        Ok(())
    }

    fn check_page(
        &self,
        volume: &Volume,
        staying: &[&Brick],
        mut gfids: Vec<Uuid>,
        needed: usize,
    ) -> Result<(), Hazard> {
        let mut examples: Vec<String> = Vec::new();
        for attempt in 0..=REREADS {
            if attempt > 0 {
                threads::sleep(REREAD_PAUSE);
            }
            let mut by_inode = vec![Vec::new(); gfids.len()];
            examples.clear();
            for brick in staying {
                let volume = volume.name.clone();
                let path = brick.path.clone();
                let request = PeerRequest::Fragments { volume, path, gfids: gfids.clone() };
                let Ok(PeerReply::Fragments { fragments, paths }) =
                    self.servers.request(brick.server, request)
                else {
                    return Err(unreadable_brick(brick));
                };
                // Only a brick that has an inode knows its path.
                if examples.is_empty() || fragments.first() != Some(&Fragment::Absent) {
                    examples = paths;
                }
                by_inode.iter_mut().zip(fragments).for_each(|(all, fragment)| all.push(fragment));
            }
            let mut verdicts = by_inode.iter().map(|fragments| is_readable(fragments, needed));
            gfids.retain(|_| verdicts.next() == Some(false));
            if gfids.is_empty() {
                return Ok(());
            }
        }
        let mut reason =
            format!("the other bricks have fewer than {needed} current fragments of {}", examples.join(", "));
        if examples.iter().any(|path| !path.starts_with('/')) {
            reason += ". A file without a path may be deleted but still open, which self-heal does not rebuild: close it";
        }
        Err(Hazard { reason, may_heal: true })
    }
}

#[cfg(test)]
mod tests {
    use super::Fragment::{Absent, Damaged, Present};
    use super::*;

    #[test]
    fn fragments_count_only_beside_equal_ones() {
        let new = Present([2, 2], 9);
        let old = Present([1, 2], 9);
        assert!(is_readable(&[new, new], 2) && is_readable(&[old, new, new, new, new], 4));
        assert!(is_readable(&[Absent, Absent], 2), "a deleted file");
        for other in [old, Present([2, 2], 8), Present([2 | HEALING, 2], 9), Absent, Damaged] {
            assert!(!is_readable(&[new, other], 2), "{other:?}");
        }
        assert!(!is_readable(&[Damaged; 2], 2) && !is_readable(&[Present([HEALING, 0], 0); 2], 2));
    }

    #[test]
    fn a_long_index_is_read_in_pages() {
        let root = tempfile::tempdir().unwrap();
        let index = root.path().join(".glusterfs/indices/xattrop");
        std::fs::create_dir_all(&index).unwrap();
        let gfids: Vec<Uuid> = (2..PAGE_MAX as u128 + 12).map(Uuid::from_u128).collect();
        for name in gfids.iter().map(Uuid::to_string).chain([format!("xattrop-{}", Uuid::max())]) {
            std::fs::write(index.join(name), "").unwrap();
        }
        let first = dirty_page(root.path(), Uuid::from_bytes(ROOT)).unwrap();
        let second = dirty_page(root.path(), *first.last().unwrap()).unwrap();
        assert_eq!((first.len(), second.len()), (PAGE_MAX, 10));
        assert!(first.iter().chain(&second).eq(&gfids));
        assert_eq!(Fragment::read(root.path(), gfids[0]), Absent);
    }
}
