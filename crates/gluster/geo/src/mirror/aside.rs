//! The two directories in the secondary's root to which a session moves inodes.

use std::sync::Arc;

use gluster_client::{Errno, Inode};
use gluster_format::Gfid;
use gluster_format::rpc::Caller;
use uuid::Uuid;
use uuid::fmt::Hyphenated;

use super::Mirror;
use crate::paths::{KEPT, PARKED, paths_of};
use crate::volumes::unless_missing;

const NAME_BYTES_MAX: usize = 255;

/// The xattr in which an inode in `.lockstep-geo-kept` has its former path.
const FORMER_PATH: &[u8] = b"trusted.lockstep.geo-path";

#[derive(Clone, Copy, Eq, PartialEq)]
pub enum Aside {
    Parked,
    Kept,
}

/// `GFID-NAME`, which is unique and still recognizable.
pub fn aside_name(gfid: Gfid, name: &[u8]) -> Vec<u8> {
    let prefix = format!("{}-", Uuid::from_bytes(gfid));
    let mut unique = [prefix.as_bytes(), name.strip_prefix(prefix.as_bytes()).unwrap_or(name)].concat();
    unique.truncate(NAME_BYTES_MAX);
    unique
}

/// `GFID.PURPOSE`, the name of a duplicate of that inode while it is being made.
pub fn duplicate_name(original: Gfid, purpose: &str) -> Vec<u8> {
    format!("{}.{purpose}", Uuid::from_bytes(original)).into_bytes()
}

/// *Invariant:* while a duplicate has such a name, its original has not changed.
pub fn is_duplicate_name(name: &[u8]) -> bool {
    name.get(Hyphenated::LENGTH) == Some(&b'.')
}

impl Mirror<'_> {
    /// Creates the directory if need be.
    pub(super) async fn aside_directory(&self, aside: Aside) -> Result<Arc<Inode>, Errno> {
        let name = match aside {
            Aside::Parked => {
                self.memory.has_parked.set(true);
                PARKED
            }
            Aside::Kept => {
                self.has_kept.set(Some(true));
                KEPT
            }
        };
        let root = self.volumes.secondary.root(&Caller::default()).await?;
        self.private_directory(&root, name).await
    }

    /// Finds or creates a directory that only root can enter.
    pub(super) async fn private_directory(&self, parent: &Inode, name: &[u8]) -> Result<Arc<Inode>, Errno> {
        let secondary = self.volumes.secondary;
        let caller = &Caller::default();
        if let Some((directory, _)) = unless_missing(secondary.lookup(caller, parent, name).await)? {
            return Ok(directory);
        }
        let made = match secondary.mkdir(caller, parent, name, (0o700, 0)).await {
            Err(Errno::EXIST) => secondary.lookup(caller, parent, name).await,
            made => made,
        };
        made.map(|(directory, _)| directory)
    }

    /// Gives a file its [`aside_name`] as a further name. Returns the directory.
    pub(super) async fn link_aside(
        &self,
        aside: Aside,
        file: &Arc<Inode>,
        name: &[u8],
    ) -> Result<Arc<Inode>, Errno> {
        let secondary = self.volumes.secondary;
        let directory = self.aside_directory(aside).await?;
        let unique = aside_name(file.gfid, name);
        if self.volumes.lookup(secondary, &directory, &unique).await?.is_none() {
            secondary.link(&Caller::default(), file, &directory, &unique).await?;
        }
        Ok(directory)
    }

    pub(super) async fn move_aside(
        &self,
        aside: Aside,
        parent: &Inode,
        name: &[u8],
        gfid: Gfid,
    ) -> Result<(), Errno> {
        let secondary = self.volumes.secondary;
        let caller = &Caller::default();
        let directory = self.aside_directory(aside).await?;
        secondary.rename(caller, (parent, name), (&directory, &aside_name(gfid, name))).await?;
        // A rename between two names of one file does nothing.
        match unless_missing(secondary.lookup(caller, parent, name).await)? {
            Some((inode, _)) if inode.gfid == gfid => secondary.unlink(caller, parent, name).await,
            _ => Ok(()),
        }
    }

    /// Follows the move of an inode to `.lockstep-geo-kept` from this name.
    pub(super) async fn note_kept(&self, kept: &Inode, parent: &Inode, name: &[u8]) {
        let directory = paths_of(self.volumes.secondary, parent).await.ok().and_then(|mut paths| paths.pop());
        let path = directory.map(|names| [names, vec![name.to_vec()]].concat());
        self.note_kept_from(kept, path.as_deref()).await;
    }

    /// The copy is safe without it.
    pub(super) async fn copy_former_path(&self, kept: &Inode, copy: &Inode) {
        let secondary = self.volumes.secondary;
        let caller = &Caller::default();
        if let Ok(path) = secondary.stored_xattr(caller, kept, FORMER_PATH).await {
            let _ = secondary.copy_xattr(caller, copy, FORMER_PATH, Some(&path)).await;
        }
    }

    pub(super) async fn note_kept_from(&self, kept: &Inode, path: Option<&[Vec<u8>]>) {
        self.memory.kept.update(|count| count + 1);
        let Some(path) = path else { return };
        let text = [&b"/"[..], &path.join(&b'/')].concat();
        // The inode is safe without it, and may have no room for another xattr.
        let _ = self.volumes.secondary.copy_xattr(&Caller::default(), kept, FORMER_PATH, Some(&text)).await;
    }
}
