//! Checks on disk that `remove-brick` has moved all files off a brick.

use std::io;
use std::path::{Path, PathBuf};

use gluster_api::Refusal;
use gluster_format::brick::{ANONYMOUS_INODE_DIR_PREFIX, INTERNAL_DIR};

use super::BrickAccess;
use crate::glusterd::brick_path;
use crate::glusterd::replicas::{is_link_file, unlinked_files, unlinked_path};

impl BrickAccess {
    /// Refuses if a brick of this server holds anything but directories and link files.
    pub fn check_drained(&self, name: &str, path: &str) -> Result<(), Refusal> {
        // The mount point of a missing disk would look empty too.
        brick_path::check_marks(self.local.pool().volume(name)?, self.local.id)?;
        let unreadable = |error| Refusal(format!("cannot check {path} for remaining files: {error}"));
        if let Some(file) = first_unlinked_file(Path::new(path)).map_err(unreadable)? {
            return Refusal::new(format!(
                "a program still has the deleted file {} open, and it cannot be migrated. Repeat the commit when that \
                 program has closed it, or use 'force' option to give up the file",
                file.display()
            ));
        }
        match first_file(Path::new(path)).map_err(unreadable)? {
            None => Ok(()),
            Some(file) => Refusal::new(format!(
                "{} has not been migrated; see {name}-rebalance.log. Stop and start the remove-brick again. A file that was put \
                 directly on the brick has to be moved off it, and copied in through a mount. Or use 'force' option to give up the \
                 files that are left",
                file.display()
            )),
        }
    }
}

/// A file that is unlinked but still open, other than the source of a finished migration.
fn first_unlinked_file(brick: &Path) -> io::Result<Option<PathBuf>> {
    for gfid in unlinked_files(brick)? {
        let path = unlinked_path(brick, gfid?);
        // The file may have been closed meanwhile.
        if path.symlink_metadata().is_ok_and(|metadata| !is_link_file(&path, &metadata)) {
            return Ok(Some(path));
        }
    }
    Ok(None)
}

fn first_file(brick: &Path) -> io::Result<Option<PathBuf>> {
    let is_private = |entry: &walkdir::DirEntry| {
        let name = entry.file_name().to_string_lossy();
        entry.depth() == 1 && (name == INTERNAL_DIR || name.starts_with(ANONYMOUS_INODE_DIR_PREFIX))
    };
    for entry in
        walkdir::WalkDir::new(brick).min_depth(1).into_iter().filter_entry(|entry| !is_private(entry))
    {
        let found = entry.map_err(io::Error::from);
        let (metadata, path) =
            match found.and_then(|entry| Ok((entry.path().symlink_metadata()?, entry.into_path()))) {
                // Clients can remove directories during the walk.
                Err(error) if error.kind() == io::ErrorKind::NotFound => continue,
                found => found?,
            };
        if !metadata.is_dir() && !is_link_file(&path, &metadata) {
            return Ok(Some(path));
        }
    }
    Ok(None)
}
