//! Reads and writes the files of `glusterd`'s store without losing what GlusterFS or an administrator put there.

use std::collections::HashMap;
use std::io;
use std::path::Path;

use anyhow::Context;
use gluster_conf::store::FileKind;
use gluster_engine::store;
use gluster_format::store::StoreFile;
use os::atomic_file::{self, Durability};

/// Reads a text file, tolerating other encodings and line endings.
pub fn text(path: &Path) -> io::Result<String> {
    std::fs::read(path).map(|bytes| conf::decode(&bytes))
}

pub fn read(path: &Path) -> anyhow::Result<StoreFile> {
    let text = text(path).with_context(|| path.display().to_string())?;
    StoreFile::parse(&text).with_context(|| path.display().to_string())
}

/// Updates the keys that Lockstep writes in a file, and preserves all others.
pub fn merge(path: &Path, kind: FileKind, new: &StoreFile) -> io::Result<()> {
    replace(path, &store::merged(kind, &read(path).unwrap_or_default(), new))
}

/// Replaces a file's content with `new`. A file that already has these pairs, in any order, is not touched.
pub fn replace(path: &Path, new: &StoreFile) -> io::Result<()> {
    let sorted = |mut file: StoreFile| {
        file.0.sort();
        file
    };
    if read(path).is_ok_and(|old| sorted(old) == sorted(new.clone())) {
        return Ok(());
    }
    // Decoding alters a value that is not UTF-8, so copy its original line.
    let old = std::fs::read(path).unwrap_or_default();
    let lines = old.split(|byte| *byte == b'\n').map(|line| line.strip_suffix(b"\r").unwrap_or(line));
    let foreign: HashMap<String, &[u8]> =
        lines.filter(|line| str::from_utf8(line).is_err()).map(|line| (conf::decode(line), line)).collect();
    let mut bytes: Vec<u8> = Vec::new();
    for line in new.to_string().split_terminator('\n') {
        bytes.extend(foreign.get(line).copied().unwrap_or(line.as_bytes()));
        bytes.push(b'\n');
    }
    write_atomically(path, &bytes, 0o600)
}

/// Replaces a file atomically. The new content is durable when this returns.
pub fn write_atomically(path: &Path, bytes: &[u8], mode: u32) -> io::Result<()> {
    atomic_file::replace(path, bytes, mode, Durability::Synced)
}

/// Writes a file if its content differs. Returns whether it did.
pub fn write_if_changed(path: &Path, text: &str) -> io::Result<bool> {
    if std::fs::read(path).is_ok_and(|there| there == text.as_bytes()) {
        return Ok(false);
    }
    write_atomically(path, text.as_bytes(), 0o600)?;
    Ok(true)
}

#[cfg(test)]
mod tests {
    use gluster_conf::store::FileKind;
    use gluster_format::store::StoreFile;

    use super::{merge, read};

    #[test]
    fn foreign_keys_and_bytes_survive() {
        let directory = tempfile::tempdir().expect("a directory");
        let path = directory.path().join("brick");
        let saved: &[u8] = b"# gr\xfc\xdf\r\nlisten-port=1\r\n\r\nfs-type=xfs\r\nlabel=caf\xe9";
        std::fs::write(&path, saved).expect("written");
        assert_eq!(read(&path).expect("the file parses").get("fs-type"), Some("xfs"));
        let port = |port: u16| StoreFile::parse(&format!("listen-port={port}\nfs-type=\n")).expect("pairs");
        merge(&path, FileKind::Brick, &port(1)).expect("merged");
        assert_eq!(std::fs::read(&path).expect("read"), saved);
        merge(&path, FileKind::Brick, &port(2)).expect("merged");
        assert_eq!(std::fs::read(&path).expect("read"), b"listen-port=2\nfs-type=xfs\nlabel=caf\xe9\n");
    }
}
