//! An abstraction of the file system from which a configuration is read.

use std::ffi::OsString;
use std::fs::File;
use std::io::{self, Read};
use std::path::{Path, PathBuf};

/// Read-only access to configuration files, either on this machine or in a captured copy.
pub trait Files {
    /// Reads at most `bytes_max` bytes of a file.
    ///
    /// # Errors
    /// If the file cannot be read.
    fn read(&self, path: &Path, bytes_max: u64) -> io::Result<Vec<u8>>;
    /// Whether `path` exists, even as a dangling symlink.
    fn exists(&self, path: &Path) -> bool;
    /// The entries of a directory; empty if it does not exist or is not a directory.
    ///
    /// # Errors
    /// If the directory cannot be read.
    fn names(&self, directory: &Path) -> io::Result<Vec<OsString>>;
    /// A canonical path that is the same for all paths to one file.
    fn identity(&self, path: &Path) -> PathBuf;
}

/// Reads configuration files from this machine's real file system.
#[derive(Clone, Copy, Debug)]
pub struct FileSystem;

impl Files for FileSystem {
    fn read(&self, path: &Path, bytes_max: u64) -> io::Result<Vec<u8>> {
        let mut bytes = Vec::new();
        File::open(path)?.take(bytes_max).read_to_end(&mut bytes)?;
        Ok(bytes)
    }

    fn exists(&self, path: &Path) -> bool {
        path.symlink_metadata().is_ok()
    }

    fn names(&self, directory: &Path) -> io::Result<Vec<OsString>> {
        match std::fs::read_dir(directory) {
            Ok(entries) => entries.map(|entry| Ok(entry?.file_name())).collect(),
            Err(e) if matches!(e.kind(), io::ErrorKind::NotFound | io::ErrorKind::NotADirectory) => {
                Ok(Vec::new())
            }
            Err(e) => Err(e),
        }
    }

    fn identity(&self, path: &Path) -> PathBuf {
        path.canonicalize().unwrap_or_else(|_| path.to_path_buf())
    }
}
