//! Reads what a directory's earlier use has left in it, and what a new volume would therefore act on.

use std::collections::{BTreeSet, VecDeque};
use std::io;
use std::path::Path;
use std::time::Duration;

use gluster_format::brick::INTERNAL_DIR;
use gluster_format::{ROOT, quota};
use rustix::io::Errno;
use serde::{Deserialize, Serialize};
use threads::Instant;
use uuid::Uuid;

use super::contents::range_of;
use super::sharding::ShardedFiles;
use crate::glusterd::brick_path;
use crate::glusterd::replicas::{blames, changelog_key, disk_path, has_been_served, has_entries, heal_index};
use crate::place::Place;

/// Shorter than the time for which the requesting server waits.
const SCAN_TIMEOUT: Duration = Duration::from_secs(20);

/// The part of that time that the search for sharded files may take.
const SHARD_SEARCH_TIMEOUT: Duration = Duration::from_secs(8);

/// How many entries are examined in search of a file with data.
const SAMPLE_MAX: usize = 10_000;

/// More ids than any replica set has had.
const BLAMED_MAX: usize = 256;

/// `XATTR_LIST_MAX`.
const XATTR_LIST_BYTES: usize = 64 << 10;

/// The kind of regular files in a directory, judged by a sample.
#[derive(Clone, Copy, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Files {
    #[default]
    None,
    /// All are empty, as on an arbiter.
    Empty,
    Whole,
    /// With the `disperse_count` and `redundancy_count` of their set.
    Fragments(u32, u32),
}

#[derive(Clone, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
pub struct Past {
    pub has_entries: bool,
    pub files: Files,
    pub sharded_files: ShardedFiles,
    /// `None` unless the directory still has a volume's id and gfid handles.
    pub volume_id: Option<Uuid>,
    pub root_range: Option<[u8; 8]>,
    /// `None` if only GlusterFS or a release up to 0.3.0 has served the directory.
    pub place: Option<Place>,
    /// The ids of the bricks that its changelogs blame.
    pub blamed: BTreeSet<String>,
    /// Its heal index is not empty.
    pub has_pending_heals: bool,
    /// The highest `quota-version` in the names of its root's xattrs.
    pub quota_version: Option<u32>,
}

impl Past {
    pub fn read(path: &str) -> io::Result<Self> {
        let root = Path::new(path);
        let until = Instant::now() + SCAN_TIMEOUT;
        let mut past = Self {
            has_entries: has_entries(root)?,
            files: sample(root)?,
            sharded_files: ShardedFiles::find(root, Instant::now() + SHARD_SEARCH_TIMEOUT)?,
            volume_id: brick_path::volume_id_of(path).ok().filter(|_| has_been_served(root)),
            root_range: range_of(root),
            place: Place::read(root),
            ..Self::default()
        };
        let mut names = vec![0; XATTR_LIST_BYTES];
        past.quota_version = xattr_names(root, &mut names)?.filter_map(quota::version_of).max();
        past.add_blame(&disk_path(root, &ROOT), &mut names)?;
        for gfid in heal_index(root)? {
            past.has_pending_heals = true;
            if Instant::now() > until {
                // The rest may blame any brick of the set.
                let place = past.place.as_ref();
                let place = place.ok_or_else(|| io::Error::other("its heal index is too long to read"))?;
                past.blamed.extend(place.set.iter().map(|member| member.id.clone()));
                break;
            }
            past.add_blame(&disk_path(root, gfid?.as_bytes()), &mut names)?;
        }
        Ok(past)
    }

    /// Whether the directory has files to lose, or changelogs that could cost another directory its files.
    pub fn matters(&self) -> bool {
        self.has_entries || !self.blamed.is_empty()
    }

    fn add_blame(&mut self, inode: &Path, names: &mut [u8]) -> io::Result<()> {
        let prefix = changelog_key("");
        let keys = xattr_names(inode, names)?;
        for id in keys.filter_map(|key| key.strip_prefix(&prefix)).filter(|id| id.contains("-client-")) {
            if !self.blamed.contains(id) && blames(inode, id)? {
                self.blamed.insert(id.to_owned());
            }
        }
        if self.blamed.len() > BLAMED_MAX {
            return Err(io::Error::other(format!("its changelogs name over {BLAMED_MAX} bricks")));
        }
        Ok(())
    }
}

/// Lists the xattrs of `inode` into `buffer`. An inode that does not exist has none.
fn xattr_names<'a>(inode: &Path, buffer: &'a mut [u8]) -> io::Result<impl Iterator<Item = &'a str>> {
    let len = match rustix::fs::llistxattr(inode, &mut *buffer) {
        Err(Errno::NOENT | Errno::NOTSUP) => 0,
        listed => listed?,
    };
    Ok(buffer[..len].split(|byte| *byte == 0).filter_map(|name| str::from_utf8(name).ok()))
}

fn sample(root: &Path) -> io::Result<Files> {
    let mut directories = VecDeque::from([root.to_owned()]);
    let mut found = Files::None;
    let mut count = 0;
    while let Some(directory) = directories.pop_front() {
        for entry in std::fs::read_dir(&directory)? {
            let entry = entry?;
            count += 1;
            if count > SAMPLE_MAX {
                return Ok(found);
            }
            if directory == root && [INTERNAL_DIR, "lost+found"].iter().any(|own| entry.file_name() == **own)
            {
                continue;
            }
            let metadata = entry.metadata()?;
            if metadata.is_dir() {
                directories.push_back(entry.path());
            } else if metadata.is_file() {
                match fragments(&entry.path()) {
                    Some(fragments) => return Ok(fragments),
                    None if metadata.len() > 0 => return Ok(Files::Whole),
                    None => found = Files::Empty,
                }
            }
        }
    }
    Ok(found)
}

fn fragments(file: &Path) -> Option<Files> {
    let mut config = [0_u8; 8];
    rustix::fs::lgetxattr(file, "trusted.ec.config", &mut config).ok()?;
    let [_version, _algorithm, _word_size, bricks, redundancy, ..] = config;
    Some(Files::Fragments(bricks.into(), redundancy.into()))
}
