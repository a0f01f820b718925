//! Finds out whether a brick has files that were created with `features.shard`.
//!
//! Each such file records its size in an xattr, however small it is. Without the option, nothing reads or updates that
//! size, so a file would change its length whenever the option is switched.

use std::collections::VecDeque;
use std::io;
use std::path::Path;

use gluster_format::brick::INTERNAL_DIR;
use gluster_format::shard;
use serde::{Deserialize, Serialize};
use threads::Instant;

const SHARD_DIRECTORY: &str = ".shard";

#[derive(Clone, Copy, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum ShardedFiles {
    #[default]
    None,
    /// The brick has more files than could be examined, and none of those was sharded.
    Unknown,
    Some,
}

impl ShardedFiles {
    /// Whether the brick at `root` has a block of a file besides its first. Unlike [`Self::find`], it reads one directory.
    pub fn has_shards(root: &Path) -> bool {
        let mut entries = std::fs::read_dir(root.join(SHARD_DIRECTORY)).into_iter().flatten().flatten();
        entries.any(|entry| shard::base_of(entry.file_name().as_encoded_bytes()).is_some())
    }

    /// Examines the brick at `root`, which may be running, until the time `until`.
    pub fn find(root: &Path, until: Instant) -> io::Result<Self> {
        let shards = root.join(SHARD_DIRECTORY);
        let mut directories = VecDeque::from([shards.clone(), root.to_owned()]);
        while let Some(directory) = directories.pop_front() {
            let entries = match std::fs::read_dir(&directory) {
                Err(error)
                    if matches!(error.kind(), io::ErrorKind::NotFound | io::ErrorKind::NotADirectory) =>
                {
                    continue;
                }
                entries => entries?,
            };
            for entry in entries {
                let entry = entry?;
                let name = entry.file_name();
                let path = entry.path();
                if directory == shards && shard::base_of(name.as_encoded_bytes()).is_some()
                    || rustix::fs::lgetxattr(&path, shard::BLOCK_SIZE, &mut [0_u8; 0]).is_ok()
                {
                    return Ok(Self::Some);
                }
                if Instant::now() > until {
                    return Ok(Self::Unknown);
                }
                let is_internal = directory == root && (name == INTERNAL_DIR || name == SHARD_DIRECTORY);
                if !is_internal && entry.file_type().is_ok_and(|kind| kind.is_dir()) {
                    directories.push_back(path);
                }
            }
        }
        Ok(Self::None)
    }
}
