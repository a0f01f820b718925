//! Finds bricks that overlap under different paths, through a symbolic link or a bind mount. The pool compares only
//! the paths.

use std::os::unix::fs::MetadataExt;
use std::path::Path;

/// A directory's device and inode numbers.
type Identity = (u64, u64);

fn identity(path: &Path) -> Option<Identity> {
    path.metadata().ok().map(|found| (found.dev(), found.ino()))
}

/// Whether `path` is the directory `outer`, or lies in it. The last components of `path` need not exist.
fn is_within(path: &Path, outer: &Path) -> bool {
    let Some(outer) = identity(outer) else { return false };
    let resolved = path.ancestors().find_map(|ancestor| ancestor.canonicalize().ok());
    resolved.is_some_and(|resolved| resolved.ancestors().any(|ancestor| identity(ancestor) == Some(outer)))
}

/// The first of `bricks` that is, contains or lies in the directory `path`, although their paths do not show that.
pub fn find<'a>(path: &str, bricks: impl IntoIterator<Item = &'a str>) -> Option<&'a str> {
    let own = Path::new(path);
    bricks.into_iter().find(|brick| {
        let other = Path::new(brick);
        let is_evident = own.starts_with(other) || other.starts_with(own);
        !is_evident && (is_within(own, other) || is_within(other, own))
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
