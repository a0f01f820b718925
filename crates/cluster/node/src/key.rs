//! The cluster's shared key (`authkey`), of which every node and the witness has a copy.

use std::fs::{self, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

use sha2::{Digest, Sha256};

use crate::host::Storage;

/// The size of a generated key, as with corosync-keygen(8).
const KEY_BYTES: usize = 256;

/// The smallest key file that is accepted, as in Corosync.
const KEY_BYTES_MIN: usize = 128;

/// A label that is hashed together with the key file, so that other programs that use the same file derive a
/// different key.
const KDF_CONTEXT: &[u8] = b"lockstep heartbeat 1";

/// Why the key file cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum KeyError {
    #[error("{}: {source}; create a key with `lockstep cluster keygen` and copy it to every node", path.display())]
    Unreadable { path: PathBuf, source: io::Error },
    #[error("{}: the key has only {bytes} bytes, but needs at least {KEY_BYTES_MIN}", path.display())]
    TooShort { path: PathBuf, bytes: usize },
    #[error("{}: users other than root have access to the key (mode {mode:04o}); replace it using `lockstep cluster keygen`", path.display())]
    Exposed { path: PathBuf, mode: u32 },
}

/// Creates a key file with random contents and mode 0400.
///
/// # Errors
/// If the file already exists or cannot be written.
pub fn generate(path: &Path) -> io::Result<()> {
    let mut key = [0; KEY_BYTES];
    getrandom::fill(&mut key).map_err(io::Error::other)?;
    if let Some(directory) = path.parent() {
        fs::create_dir_all(directory)?;
    }
    let mut file = OpenOptions::new().write(true).create_new(true).mode(0o400).open(path)?;
    let written = file.write_all(&key).and_then(|()| file.sync_all());
    // Do not leave a partial key behind.
    written.inspect_err(|_| drop(fs::remove_file(path)))
}

/// Reads the key file and derives the cipher key from it.
///
/// # Errors
/// If the file is missing or too short, or if its group or other users have access to it.
pub fn read(storage: &dyn Storage, path: &Path) -> Result<[u8; 32], KeyError> {
    let system = |source: io::Error| KeyError::Unreadable { path: path.to_owned(), source };
    let key = storage.read(path, u64::MAX).map_err(system)?;
    let mode = storage.mode(path).map_err(system)?;
    if key.len() < KEY_BYTES_MIN {
        return Err(KeyError::TooShort { path: path.to_owned(), bytes: key.len() });
    }
    if mode & 0o077 != 0 {
        return Err(KeyError::Exposed { path: path.to_owned(), mode });
    }
    Ok(Sha256::new_with_prefix(KDF_CONTEXT).chain_update(&key).finalize().into())
}
