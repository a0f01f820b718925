//! The key that all nodes and the witness have.

use std::fs::{self, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::{OpenOptionsExt, PermissionsExt};
use std::path::Path;

use sha2::{Digest, Sha256};

/// What corosync-keygen(8) writes.
const KEY_BYTES: usize = 256;

/// Less is no key: corosync's least.
const KEY_BYTES_MIN: usize = 128;

/// So that the same file is another key for whatever else it is used for.
const PURPOSE: &[u8] = b"lockstep heartbeat 1";

/// Writes a new one, for root alone.
///
/// # Errors
/// `AlreadyExists`; from the system.
pub fn generate(path: &Path) -> io::Result<()> {
    let mut key = [0; KEY_BYTES];
    getrandom::fill(&mut key).map_err(io::Error::other)?;
    if let Some(folder) = path.parent() {
        fs::create_dir_all(folder)?;
    }
    let mut file = OpenOptions::new().write(true).create_new(true).mode(0o400).open(path)?;
    let written = file.write_all(&key).and_then(|()| file.sync_all());
    // Half a key is none.
    written.inspect_err(|_| drop(fs::remove_file(path)))
}

/// Reads it.
///
/// # Errors
/// If it is missing, too short, or if others than root could have read it.
pub fn read(path: &Path) -> Result<[u8; 32], String> {
    let shown = path.display();
    let system = |why: io::Error| {
        format!("{shown}: {why}; `lockstep cluster keygen` makes a key, which every node needs a copy of")
    };
    let key = fs::read(path).map_err(system)?;
    let mode = fs::metadata(path).map_err(system)?.permissions().mode();
    if key.len() < KEY_BYTES_MIN {
        return Err(format!("{shown}: {} bytes are no key, {KEY_BYTES_MIN} are the least", key.len()));
    }
    if mode & 0o077 != 0 {
        return Err(format!(
            "{shown}: others than root may use it (mode {:04o}): make a new key, this one is known",
            mode & 0o7777
        ));
    }
    Ok(Sha256::new_with_prefix(PURPOSE).chain_update(&key).finalize().into())
}
