//! Finds the directories that hold an inode, and its paths in the volume.

use gluster_format::{Gfid, ROOT, brick, quota};
use rustix::fs::{FileType, Stat};
use rustix::io::{Errno, Result};
use uuid::Uuid;

use super::Store;
use crate::handle::{Location, link_count};
use crate::object::Object;

impl Store {
    /// The distinct directories in which an inode has a name. The root and an unlinked file have none.
    pub fn parents(&self, object: &Object, gfid: &Gfid, stat: &Stat) -> Result<Vec<Gfid>> {
        if FileType::from_raw_mode(stat.st_mode).is_dir() {
            return Ok(if *gfid == ROOT { Vec::new() } else { vec![self.tree.location(gfid)?.parent] });
        }
        let mut parents: Vec<Gfid> = self.names(object, stat)?.into_iter().map(|it| it.parent).collect();
        // One link is the handle. Names from before GlusterFS 3.12 have no gfid2path xattr.
        if (parents.len() as u64) < link_count(stat).saturating_sub(1) {
            let parent = |key: &String| Uuid::try_parse(key.strip_prefix(quota::PARENT_PREFIX)?).ok();
            parents.extend(object.xattr_names()?.iter().filter_map(parent).map(Uuid::into_bytes));
        }
        parents.sort_unstable();
        parents.dedup();
        Ok(parents)
    }

    /// A file's parents and names according to its gfid2path xattrs, without those that a crash left stale.
    pub fn names(&self, file: &Object, stat: &Stat) -> Result<Vec<Location>> {
        let mut names = Vec::new();
        for key in file.xattr_names()?.iter().filter(|key| key.starts_with(brick::GFID2PATH)) {
            let value = file.xattr(key)?.unwrap_or_default();
            let (Some(parent), Some(name)) = (value.get(..36), value.get(37..)) else { continue };
            let Ok(parent) = Uuid::try_parse_ascii(parent).map(Uuid::into_bytes) else { continue };
            let found = self.parent(&parent, name).and_then(|directory| directory.fd.stat(name));
            if found.is_ok_and(|found| found.st_ino == stat.st_ino) {
                names.push(Location { parent, name: name.to_vec() });
            }
        }
        Ok(names)
    }

    /// Returns an inode's path in the volume. For a file with hard links, returns one of them.
    pub fn path(&self, gfid: &Gfid) -> Result<Vec<u8>> {
        let mut path = self.paths(&self.inode(gfid)?, *gfid)?;
        path.truncate(path.iter().position(|&byte| byte == b':').unwrap_or(path.len()));
        if path.len() > 1 && path.ends_with(b"/") {
            path.pop();
        }
        Ok(path)
    }

    /// Answers `glusterfs.ancestry.path`. As in upstream, a file has it only if the brick counts parents.
    pub fn ancestry_path(&self, object: &Object, gfid: Gfid) -> Result<Vec<u8>> {
        let mut paths = self.paths(object, gfid)?;
        if !paths.ends_with(b"/") && !self.policy.get().counts_parents {
            return Err(Errno::NODATA);
        }
        if paths.len() > 1 && paths.ends_with(b"/") {
            paths.pop();
        }
        Ok(paths)
    }

    /// Returns all of an inode's paths in the volume, separated by colons.
    pub fn paths(&self, object: &Object, gfid: Gfid) -> Result<Vec<u8>> {
        let mut paths = Vec::new();
        for name in object.xattr_names()?.iter().filter(|name| name.starts_with(brick::GFID2PATH)) {
            let value = object.xattr(name)?.unwrap_or_default();
            let (Some(parent), Some(name)) = (value.get(..36), value.get(37..)) else { continue };
            let Ok(parent) = Uuid::try_parse_ascii(parent) else { continue };
            let directory = self.tree.path(parent.as_bytes())?;
            paths.push([&directory[..], name].concat());
        }
        if !paths.is_empty() {
            return Ok(paths.join(&b':'));
        }
        // A file without gfid2path xattrs gives ENODATA.
        self.tree.path(&gfid).map_err(|error| if error == Errno::NOTDIR { Errno::NODATA } else { error })
    }
}
