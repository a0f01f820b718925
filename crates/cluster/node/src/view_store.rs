//! The view ids that a daemon must remember across a restart, like Corosync's ring id file.

use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use cluster_format::{Member, ViewId};

use crate::host::Storage;

/// The first line of the file of saved membership view ids. It names the format and its version.
const MAGIC: &str = "lockstep-views 1";

/// Why the file that preserves membership view ids across restarts cannot be read.
#[derive(Debug, thiserror::Error)]
pub enum ViewStoreError {
    #[error("{}: {source}", path.display())]
    Unreadable { path: PathBuf, source: io::Error },
    #[error("{}: expected `{MAGIC}` with {count} views; the daemon cannot start safely without this state", path.display())]
    Malformed { path: PathBuf, count: usize },
}

/// A text file that preserves membership view ids across restarts. Each line holds one view's number, and its
/// coordinator's node id and incarnation.
pub struct ViewStore {
    storage: Arc<dyn Storage>,
    path: PathBuf,
}

impl ViewStore {
    /// Refers to the file of saved views in `root`/var/lib/corosync. `role` is `node` or `witness`, and
    /// selects the file name.
    pub fn new(storage: Arc<dyn Storage>, root: &Path, role: &str) -> Self {
        Self { storage, path: root.join("var/lib/corosync").join(format!("lockstep-{role}")) }
    }

    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Reads exactly `COUNT` saved view ids. If the file does not exist yet, they are all the default id.
    ///
    /// # Errors
    /// If the file cannot be read or has another format.
    pub fn read<const COUNT: usize>(&self) -> Result<[ViewId; COUNT], ViewStoreError> {
        match self.storage.read(&self.path, u64::MAX) {
            Ok(text) => parse(&String::from_utf8_lossy(&text))
                .ok_or_else(|| ViewStoreError::Malformed { path: self.path.clone(), count: COUNT }),
            Err(why) if why.kind() == io::ErrorKind::NotFound => Ok([ViewId::default(); COUNT]),
            Err(source) => Err(ViewStoreError::Unreadable { path: self.path.clone(), source }),
        }
    }

    /// Atomically replaces the stored views. They are durable when this returns.
    ///
    /// # Errors
    /// If the file cannot be written. The previous contents then remain.
    pub fn write(&self, views: &[ViewId]) -> io::Result<()> {
        let mut text: Vec<u8> = Vec::new();
        writeln!(text, "{MAGIC}")?;
        for ViewId { number, coordinator: Member { node, incarnation } } in views {
            writeln!(text, "{number:020} {node:010} {incarnation:020}")?;
        }
        // Overwriting is atomic too, because the text has a fixed length, within one sector.
        self.storage
            .replace(&self.path, &text)
            .or_else(|why| self.storage.overwrite(&self.path, &text).map_err(|_| why))
    }
}

fn parse<const COUNT: usize>(text: &str) -> Option<[ViewId; COUNT]> {
    let mut lines = text.lines();
    if lines.next() != Some(MAGIC) {
        return None;
    }
    let views = lines.map(|line| {
        let mut words = line.split(' ');
        let number = words.next()?.parse().ok()?;
        let coordinator =
            Member { node: words.next()?.parse().ok()?, incarnation: words.next()?.parse().ok()? };
        words.next().is_none().then_some(ViewId { number, coordinator })
    });
    views.collect::<Option<Vec<_>>>()?.try_into().ok()
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;
    use crate::host::System;

    #[test]
    fn views_round_trip_and_other_files_are_rejected() {
        let root = std::env::temp_dir().join(format!("lockstep-memory-{}", std::process::id()));
        let store = ViewStore::new(Arc::new(System::default()), &root, "node");
        assert_eq!(store.read::<2>().unwrap(), [ViewId::default(); 2]);
        let views =
            [3, 4].map(|number| ViewId { number, coordinator: Member { node: 2, incarnation: u64::MAX } });
        store.write(&views).unwrap();
        assert_eq!(store.read::<2>().unwrap(), views);
        assert!(store.read::<1>().is_err());
        fs::write(store.path(), "lockstep-views 2\n").unwrap();
        assert!(store.read::<0>().is_err());
        fs::remove_dir_all(root).unwrap();
    }
}
