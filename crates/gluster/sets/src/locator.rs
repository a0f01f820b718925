//! Finds the path and a name of an inode from its gfid, on one brick or on a disperse set.

use gluster_format::dict::Value;
use gluster_format::{Gfid, ROOT};
use uuid::Uuid;

use crate::Result;

/// Virtual xattrs that return an inode's path. Upstream answers `GFID_TO_PATH_KEY` from its inode table, and
/// `GFID2PATH_VIRT_XATTR_KEY` from disk.
const PATH_KEYS: [&str; 2] = ["glusterfs.gfid2path", "glusterfs.gfidtopath"];

/// A directory entry: the parent's gfid and the name.
pub type Dentry = (Gfid, Vec<u8>);

/// A directory tree, as a healer sees it.
pub trait Tree {
    fn virtual_xattr(&self, gfid: Gfid, key: &str) -> impl Future<Output = Result<Vec<u8>>> + Send;

    /// The inode that `name` in `parent` refers to.
    fn inode_named(&self, parent: Gfid, name: &[u8]) -> impl Future<Output = Result<Gfid>> + Send;
}

/// The value of a virtual xattr that is text, or `None` if the tree does not provide it.
pub async fn text_xattr(tree: &impl Tree, gfid: Gfid, key: &str) -> Option<Vec<u8>> {
    Value::Text(tree.virtual_xattr(gfid, key).await.ok()?.into()).as_text().map(<[u8]>::to_vec)
}

/// An inode's path, or `<gfid:…>` if the tree cannot resolve it.
pub async fn path(tree: &impl Tree, gfid: Gfid) -> Vec<u8> {
    for key in PATH_KEYS {
        if let Some(path) = text_xattr(tree, gfid, key).await.filter(|path| path.starts_with(b"/")) {
            return path.strip_suffix(b"/").filter(|rest| !rest.is_empty()).unwrap_or(&path).to_vec();
        }
    }
    format!("<gfid:{}>", Uuid::from_bytes(gfid)).into_bytes()
}

/// Finds a name of an inode. Returns one for which `is_last_resort` holds only if the inode has no other.
pub async fn locate(
    tree: &impl Tree,
    gfid: Gfid,
    is_last_resort: impl Fn(&Dentry) -> bool,
) -> Option<Dentry> {
    let first = path(tree, gfid).await;
    let found = follow(tree, &first, gfid, &is_last_resort).await;
    if found.is_some() || !first.starts_with(b"/") {
        return found;
    }
    // Another heal may just have moved the inode or a directory above it.
    follow(tree, &path(tree, gfid).await, gfid, &is_last_resort).await
}

async fn follow(
    tree: &impl Tree,
    path: &[u8],
    gfid: Gfid,
    is_last_resort: impl Fn(&Dentry) -> bool,
) -> Option<Dentry> {
    let mut entry = None;
    let mut fallback = None;
    let mut reached = ROOT;
    for name in path.strip_prefix(b"/")?.split(|byte| *byte == b'/') {
        // The paths of several hard links are joined by colons.
        let mut ends_path = name.ends_with(b":");
        for name in [Some(name), name.strip_suffix(b":")].into_iter().flatten() {
            if let Ok(found) = tree.inode_named(reached, name).await {
                ends_path &= !name.ends_with(b":");
                entry = Some((reached, name.to_vec()));
                reached = found;
                break;
            }
        }
        if reached == gfid {
            if !is_last_resort(entry.as_ref()?) {
                return entry;
            }
            fallback = entry.take();
            reached = ROOT;
        } else if ends_path {
            // A crash during a rename has left this path behind.
            reached = ROOT;
        }
    }
    fallback
}
