//! Which names a volume keeps for itself, and how a gfid leads back to a path.

use gluster_client::{Errno, FileSystem, Inode};
use gluster_format::brick::{ANONYMOUS_INODE_DIR_PREFIX, INTERNAL_DIR, TRASH_GFID};
use gluster_format::quota::ANCESTRY_PATH;
use gluster_format::rpc::Caller;
use gluster_format::{Gfid, ROOT, shard};
use uuid::Uuid;

use crate::Volumes;
use crate::batch::Entry;
use crate::error::{Failure, Subject};

/// The directory in the secondary's root for inodes that wait for their names, or for their removal.
pub const PARKED: &[u8] = b".lockstep-geo-moving";
/// The directory in the secondary's root for what may be a last copy. Only the administrator empties it.
pub const KEPT: &[u8] = b".lockstep-geo-kept";

/// A virtual xattr with all paths of a file, separated by colons.
const FILE_PATHS: &[u8] = b"glusterfs.gfidtopath";

/// The names from the root down.
pub type Path = Vec<Vec<u8>>;

#[derive(Debug, Eq, PartialEq)]
pub enum Location {
    /// A lookup has confirmed this name, which is replicated.
    Public(Entry),
    Trash,
    /// Below [`PARKED`], because the volume is or was a secondary.
    Parked,
    /// Another place that is not replicated, such as [`KEPT`].
    Private,
    /// The bricks know no path, or only an outdated one.
    Unknown,
}

/// Each volume keeps these for itself.
pub fn is_private((parent, name): &Entry) -> bool {
    let is_reserved = [INTERNAL_DIR.as_bytes(), KEPT, PARKED].contains(&&name[..])
        || name.starts_with(ANONYMOUS_INODE_DIR_PREFIX.as_bytes());
    matches!(&name[..], b"" | b"." | b"..")
        || name.contains(&b'/')
        || *parent == ROOT && is_reserved
        || is_private_directory(*parent)
}

pub fn is_private_directory(gfid: Gfid) -> bool {
    [TRASH_GFID, shard::MARKER_DIRECTORY].contains(&gfid)
}

/// A name can end with a colon too, so with `has_several` the whole text is one more candidate.
fn parse(text: &[u8], has_several: bool) -> Vec<Path> {
    let names = text.split(|byte| matches!(byte, b'/' | 0)).filter(|name| !name.is_empty());
    let whole: Path = names.map(<[u8]>::to_vec).collect();
    let mut paths = Vec::new();
    if has_several && whole.iter().rev().skip(1).any(|name| name.ends_with(b":")) {
        for part in whole.split_inclusive(|name| name.ends_with(b":")) {
            let mut path = part.to_vec();
            if let Some(last) = path.last_mut() {
                last.pop_if(|byte| *byte == b':');
            }
            paths.push(path);
        }
    }
    paths.push(whole);
    paths
}

/// The paths that the bricks have stored for an inode. They may be outdated.
pub async fn paths_of(volume: &FileSystem, inode: &Inode) -> Result<Vec<Path>, Errno> {
    let name = if inode.is_directory() { ANCESTRY_PATH.as_bytes() } else { FILE_PATHS };
    match volume.xattrs(&Caller::default(), inode, name).await {
        Ok(found) => Ok(found.iter().flat_map(|(_, text)| parse(text, !inode.is_directory())).collect()),
        Err(Errno::NODATA | Errno::OPNOTSUPP) => Ok(Vec::new()),
        Err(errno) => Err(errno),
    }
}

impl Volumes<'_> {
    pub(crate) async fn locate(self, volume: &FileSystem, inode: &Inode) -> Result<Location, Errno> {
        let mut location = Location::Unknown;
        for path in self.if_present(paths_of(volume, inode)).await?.unwrap_or_default() {
            match self.follow(volume, path, inode.gfid).await? {
                Location::Unknown => {}
                public @ Location::Public(_) => return Ok(public),
                other => location = other,
            }
        }
        Ok(location)
    }

    async fn follow(self, volume: &FileSystem, path: Path, gfid: Gfid) -> Result<Location, Errno> {
        let mut inode = volume.root(&Caller::default()).await?;
        let mut location = Location::Unknown;
        for name in path {
            let entry = (inode.gfid, name);
            if entry.0 == ROOT && entry.1 == PARKED {
                return Ok(Location::Parked);
            }
            if is_private(&entry) {
                return Ok(Location::Private);
            }
            if !inode.is_directory() {
                return Ok(Location::Unknown);
            }
            let Some((next, _)) = self.lookup(volume, &inode, &entry.1).await? else {
                return Ok(Location::Unknown);
            };
            match next.gfid {
                TRASH_GFID => return Ok(Location::Trash),
                shard::MARKER_DIRECTORY => return Ok(Location::Private),
                _ => {}
            }
            inode = next;
            location = Location::Public(entry);
        }
        Ok(if inode.gfid == gfid { location } else { Location::Unknown })
    }

    /// The path on either volume, or else the gfid.
    async fn printable_path(self, gfid: Gfid) -> String {
        if gfid == ROOT {
            return String::new();
        }
        for volume in [self.primary, self.secondary] {
            if let Ok(inode) = volume.resolve(gfid).await
                && let Ok(paths) = paths_of(volume, &inode).await
                && let Some(path) = paths.first()
            {
                return path.iter().map(|name| printable(name)).collect();
            }
        }
        format!("<gfid:{}>", Uuid::from_bytes(gfid))
    }

    /// Words a failure as `PATH: cannot STEP: ERROR`.
    pub(crate) async fn explain(self, failure: &Failure) -> String {
        let path = match &failure.subject {
            Subject::Inode(ROOT) => "/".to_owned(),
            Subject::Inode(gfid) => self.printable_path(*gfid).await,
            Subject::Name((parent, name)) => self.printable_path(*parent).await + &printable(name),
        };
        format!("{path}: {}", failure.error)
    }
}

/// A slash and the name, without control characters.
fn printable(name: &[u8]) -> String {
    let mut text = String::from("/");
    for character in String::from_utf8_lossy(name).chars() {
        if character.is_control() {
            text.extend(character.escape_default());
        } else {
            text.push(character);
        }
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parsed(text: &str) -> Vec<String> {
        let paths = parse(text.as_bytes(), true);
        paths.iter().map(|path| path.iter().map(|name| printable(name)).collect()).collect()
    }

    #[test]
    fn a_colon_separates_paths_or_belongs_to_a_name() {
        assert_eq!(parsed("/a/12:00\0"), ["/a/12:00"]);
        assert_eq!(parsed("/a/b:/c"), ["/a/b", "/c", "/a/b:/c"]);
        assert_eq!(parsed("/a\n:"), ["/a\\n:"]);
    }
}
