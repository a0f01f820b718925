//! Reads and writes files with exact permissions, whatever the umask.

use std::fs::{self, File, Permissions};
use std::io::{self, Read, Write};
use std::os::unix::fs::{PermissionsExt, fchown};
use std::path::Path;

use anyhow::{Context, ensure};
use os::atomic_file::{AtomicFile, Durability};

const FILE_BYTES_MAX: u64 = 1 << 20;

/// Who may read a file besides its owner.
#[derive(Clone, Copy)]
pub enum Readers {
    None,
    Group(u32),
    All,
}

pub fn read(path: &Path) -> anyhow::Result<Vec<u8>> {
    let mut bytes: Vec<u8> = Vec::new();
    File::open(path)
        .and_then(|file| file.take(FILE_BYTES_MAX + 1).read_to_end(&mut bytes))
        .with_context(|| format!("cannot read {}", path.display()))?;
    ensure!(bytes.len() as u64 <= FILE_BYTES_MAX, "{} is larger than 1 MiB", path.display());
    Ok(bytes)
}

pub fn write(path: &Path, contents: &[u8], readers: Readers) -> anyhow::Result<()> {
    let (mode, group): (u32, Option<u32>) = match readers {
        Readers::None => (0o600, None),
        Readers::Group(group) => (0o640, Some(group)),
        Readers::All => (0o644, None),
    };
    let replace = || -> io::Result<()> {
        let mut new = AtomicFile::create(path, "new", 0o600)?;
        fchown(&*new.file(), None, group)?;
        new.file().set_permissions(Permissions::from_mode(mode))?;
        new.file().write_all(contents)?;
        new.commit(Durability::Synced)
    };
    replace().with_context(|| format!("cannot write {}", path.display()))
}

/// Creates the directory and its missing parents with `mode`.
pub fn create_directory(path: &Path, mode: u32) -> anyhow::Result<()> {
    if path.as_os_str().is_empty() || path.is_dir() {
        return Ok(());
    }
    path.parent().into_iter().try_for_each(|parent| create_directory(parent, mode))?;
    fs::create_dir(path)
        .and_then(|()| fs::set_permissions(path, Permissions::from_mode(mode)))
        .with_context(|| format!("cannot create {}", path.display()))
}
