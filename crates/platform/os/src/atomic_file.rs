//! Replaces a file so that readers see either all of the old contents or all of the new ones.

use std::fs::{self, File};
use std::io::{self, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

/// The mode that `File::create` uses. The umask restricts it.
pub const DEFAULT_MODE: u32 = 0o666;

/// What a power cut may do to a replaced file.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Durability {
    /// The new file and its directory are synced, so the new contents survive a power cut.
    Synced,
    /// Nothing is synced, so after a power cut the replaced file may have its old contents or be empty.
    Unsynced,
}

/// Replaces `path` with a file of the given mode and contents.
pub fn replace(path: &Path, contents: &[u8], mode: u32, durability: Durability) -> io::Result<()> {
    let mut file = AtomicFile::create(path, "new", mode)?;
    file.file().write_all(contents)?;
    file.commit(durability)
}

/// A file that is written under a temporary name, and then renamed over its target.
///
/// The temporary name is fixed, so the next attempt overwrites what a crash left behind. Callers must therefore
/// serialise the writers of one target.
#[derive(Debug)]
pub struct AtomicFile {
    file: File,
    temporary: PathBuf,
    target: PathBuf,
}

impl AtomicFile {
    /// Starts replacing `target` atomically, by creating a temporary file whose path is `target` with its
    /// extension replaced by `extension`.
    pub fn create(target: &Path, extension: &str, mode: u32) -> io::Result<Self> {
        let temporary = target.with_extension(extension);
        let file = File::options().write(true).create(true).truncate(true).mode(mode).open(&temporary)?;
        Ok(Self { file, temporary, target: target.to_owned() })
    }

    /// The temporary file, for writing the contents and setting the owner.
    pub fn file(&mut self) -> &mut File {
        &mut self.file
    }

    /// Completes the atomic replacement by renaming the temporary file over the file that it replaces.
    /// `durability` decides whether the file and its directory are synced.
    pub fn commit(self, durability: Durability) -> io::Result<()> {
        if durability == Durability::Unsynced {
            return fs::rename(&self.temporary, &self.target);
        }
        self.file.sync_all()?;
        fs::rename(&self.temporary, &self.target)?;
        let directory = self.target.parent().filter(|parent| !parent.as_os_str().is_empty());
        File::open(directory.unwrap_or(Path::new(".")))?.sync_all()
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt;

    use super::*;

    #[test]
    fn the_target_changes_only_on_commit() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("state");
        replace(&path, b"old", DEFAULT_MODE, Durability::Unsynced).unwrap();
        let mut abandoned = AtomicFile::create(&path, "new", 0o600).unwrap();
        abandoned.file().write_all(b"a longer text, never committed").unwrap();
        drop(abandoned);
        assert_eq!(fs::read(&path).unwrap(), b"old");

        replace(&path, b"new", 0o600, Durability::Synced).unwrap();
        assert_eq!(fs::read(&path).unwrap(), b"new");
        assert_eq!(path.metadata().unwrap().permissions().mode() & 0o777, 0o600);
        assert_eq!(fs::read_dir(directory.path()).unwrap().count(), 1);
    }
}
