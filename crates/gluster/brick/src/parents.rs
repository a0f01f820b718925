//! Finds the directories that hold an inode, and keeps the `trusted.pgfid` xattrs, from which upstream's bricks
//! find them.

use gluster_format::{Gfid, ROOT, brick, quota};
use rustix::fs::{FileType, Stat, XattrFlags};
use rustix::io::Result;
use uuid::Uuid;

use crate::Brick;
use crate::object::Object;

impl Brick {
    /// The distinct directories in which an inode has a name. The root and an unlinked file have none.
    pub(crate) fn parents(&self, object: &Object, gfid: &Gfid, stat: &Stat) -> Result<Vec<Gfid>> {
        if FileType::from_raw_mode(stat.st_mode).is_dir() {
            return Ok(if *gfid == ROOT { Vec::new() } else { vec![self.tree.location(gfid)?.0] });
        }
        let mut parents: Vec<Gfid> =
            self.names(object, stat)?.into_iter().map(|(parent, _)| parent).collect();
        // One link is the handle. Names from before GlusterFS 3.12 have no gfid2path xattr.
        if (parents.len() as u64) < stat.st_nlink.saturating_sub(1) {
            let parent = |key: &String| Uuid::try_parse(key.strip_prefix(quota::PARENT_PREFIX)?).ok();
            parents.extend(object.xattr_names()?.iter().filter_map(parent).map(Uuid::into_bytes));
        }
        parents.sort_unstable();
        parents.dedup();
        Ok(parents)
    }

    /// A file's parents and names according to its gfid2path xattrs, without those that a crash left stale.
    pub(crate) fn names(&self, file: &Object, stat: &Stat) -> Result<Vec<(Gfid, Vec<u8>)>> {
        let mut names: Vec<(Gfid, Vec<u8>)> = Vec::new();
        for key in file.xattr_names()?.iter().filter(|key| key.starts_with(brick::GFID2PATH)) {
            let value = file.xattr(key)?.unwrap_or_default();
            let (Some(parent), Some(name)) = (value.get(..36), value.get(37..)) else { continue };
            let Ok(parent) = Uuid::try_parse_ascii(parent).map(Uuid::into_bytes) else { continue };
            let found = self.parent(&parent, name).and_then(|directory| directory.fd.stat(name));
            if found.is_ok_and(|found| found.st_ino == stat.st_ino) {
                names.push((parent, name.to_vec()));
            }
        }
        Ok(names)
    }
}

/// The number of names that a file has in `parent`, according to its `trusted.pgfid` xattr.
pub fn name_count(file: &Object, parent: &Gfid) -> Result<u32> {
    let value = file.xattr(&quota::parent_count(parent))?;
    Ok(value.and_then(|value| value.try_into().ok()).map_or(0, u32::from_be_bytes))
}

/// Adds `change` to [`name_count`]. The caller must hold the ledger.
pub fn count_name(file: &Object, parent: &Gfid, change: i32) -> Result<()> {
    let (key, old) = (quota::parent_count(parent), name_count(file, parent)?);
    match old.saturating_add_signed(change) {
        new if new == old => Ok(()),
        0 => file.remove_xattr(&key),
        new => file.set_xattr(&key, &new.to_be_bytes(), XattrFlags::empty()),
    }
}
