//! Finds bricks that overlap under different paths, through a symbolic link or a bind mount. The pool compares only
//! the paths.

use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use block::mountinfo::{self, Mount};

/// A directory's device and inode numbers.
type Identity = (u64, u64);

fn identity(path: &Path) -> Option<Identity> {
    path.metadata().ok().map(|found| (found.dev(), found.ino()))
}

/// The device of a canonical path, and the path within that file system. It shows the directories that a bind mount hides.
fn location(mounts: &[Mount], path: &Path) -> Option<((u32, u32), PathBuf)> {
    let above = mounts.iter().filter(|mount| path.starts_with(&mount.point));
    let mount = above.max_by_key(|mount| mount.point.len())?;
    Some((mount.device, Path::new(&mount.root).join(path.strip_prefix(&mount.point).ok()?)))
}

/// Whether `path` is the directory `outer`, or lies in it. The last components of `path` need not exist.
fn is_within(mounts: &[Mount], path: &Path, outer: &Path) -> bool {
    let Some(path) = path.ancestors().find_map(|ancestor| ancestor.canonicalize().ok()) else { return false };
    let Ok(outer) = outer.canonicalize() else { return false };
    let is_outer = |ancestor: &Path| identity(ancestor).is_some_and(|own| identity(&outer) == Some(own));
    let is_bound = |((device, inner), (outer_device, outer)): ((_, PathBuf), (_, PathBuf))| {
        device == outer_device && inner.starts_with(outer)
    };
    path.ancestors().any(is_outer)
        || location(mounts, &path).zip(location(mounts, &outer)).is_some_and(is_bound)
}

/// The first of `bricks` that is, contains or lies in the directory `path`, although their paths do not show that.
pub fn find<'a>(path: &str, bricks: impl IntoIterator<Item = &'a str>) -> Option<&'a str> {
    let own = Path::new(path);
    let mounts = mountinfo::own().unwrap_or_default();
    bricks.into_iter().find(|brick| {
        let other = Path::new(brick);
        let is_evident = own.starts_with(other) || other.starts_with(own);
        !is_evident && (is_within(&mounts, own, other) || is_within(&mounts, other, own))
    })
}

/// Why a directory that overlaps the brick at `other` is refused. It follows the directory's name.
pub fn objection(other: &str) -> String {
    format!(
        "and the brick {other} are the same directory, or one lies in the other, through a link or a mount. Name another \
         directory"
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_bind_mount_of_a_subdirectory_hides_no_overlap() {
        let root = tempfile::tempdir().unwrap();
        let at = |path: &str| root.path().canonicalize().unwrap().join(path);
        for directory in ["disk/brick", "disk/other", "bound"] {
            std::fs::create_dir_all(at(directory)).unwrap();
        }
        let mounts = [("/", "disk"), ("/brick/inner", "bound")].map(|(source, point)| {
            mountinfo::parse(&format!("2 1 8:1 {source} {} rw - ext4 /dev/sda1 rw", at(point).display()))
                .unwrap()
        });
        assert!(is_within(&mounts, &at("bound/new"), &at("disk/brick")));
        assert!(!is_within(&mounts, &at("bound/new"), &at("disk/other")));
    }

    #[test]
    fn a_link_hides_no_overlap() {
        let root = tempfile::tempdir().unwrap();
        let at = |path: &str| root.path().join(path).to_str().unwrap().to_owned();
        std::fs::create_dir_all(at("disk/brick")).unwrap();
        std::os::unix::fs::symlink(at("disk"), at("link")).unwrap();
        let brick = at("disk/brick");
        for (path, overlaps) in [
            ("link/brick", true),
            ("link/brick/new", true),
            ("link", true),
            ("link/other", false),
            ("disk/brick", false),
        ] {
            assert_eq!(find(&at(path), [brick.as_str()]).is_some(), overlaps, "{path}");
        }
    }
}
