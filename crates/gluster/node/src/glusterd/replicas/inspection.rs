//! What a brick's disk says about its replica set. It is read from the disk and not from the brick's process, so it works for
//! stopped bricks, stopped volumes and GlusterFS's own bricks.

use std::collections::BTreeMap;
use std::ffi::OsStr;
use std::io;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use gluster_format::brick::{GFID2PATH, PRIVATE, RESCUED, handle};
use gluster_format::{Gfid, ROOT};
use rustix::io::Errno;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

/// Less than another server waits for the answer.
const SCAN_TIMEOUT: Duration = Duration::from_secs(20);

/// Paths that a refusal names.
const EXAMPLES_MAX: usize = 3;

/// More levels than fit into `PATH_MAX`: the handles form a loop.
const DEPTH_MAX: usize = 2048;

/// The files of which one brick has changes that another one lacks.
#[derive(Clone, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
pub struct Pending {
    /// How many, directories included.
    pub count: u64,
    /// The paths of a few.
    pub examples: Vec<String>,
}

/// The state of one brick.
#[derive(Clone, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
pub struct Inspection {
    /// Its process runs.
    pub is_running: bool,
    /// Its directory has the volume's id. The mount point of a missing disk has none.
    pub is_marked: bool,
    /// It holds files or directories.
    pub has_entries: bool,
    /// It began empty, and its root has not been healed yet.
    pub is_unfilled: bool,
    /// Its changelogs, by the id of the brick that they blame.
    pub pending: BTreeMap<String, Pending>,
}

impl Inspection {
    /// Reads the brick at `root`, whose id is `own`. `set` are the ids of its replica set.
    ///
    /// # Errors
    /// If its root or its index cannot be listed.
    pub fn read(root: &Path, own: &str, set: &[String]) -> io::Result<Self> {
        let mut found = Self {
            has_entries: has_entries(root)?,
            is_unfilled: blames(root, own) == Ok(true),
            ..Self::default()
        };
        let until: Instant = Instant::now() + SCAN_TIMEOUT;
        // A changelog that was set by hand is in no index.
        found.note(root, &ROOT, own, set);
        for entry in list(&root.join(PRIVATE).join("indices/xattrop"))? {
            let Ok(gfid) = Uuid::try_parse_ascii(entry?.file_name().as_bytes()) else { continue };
            if Instant::now() > until {
                for id in set.iter().filter(|id| *id != own) {
                    found.add(id, || "the rest of an index that is too long to read".into());
                }
                break;
            }
            if *gfid.as_bytes() != ROOT {
                found.note(root, gfid.as_bytes(), own, set);
            }
        }
        Ok(found)
    }

    /// A changelog that cannot be read counts against all other bricks.
    fn note(&mut self, root: &Path, gfid: &Gfid, own: &str, set: &[String]) {
        let directory: Option<PathBuf> = directory_path(root, gfid);
        let place: PathBuf = root.join(directory.clone().unwrap_or_else(|| handle(gfid).into()));
        for id in set.iter().filter(|id| blames(&place, id).unwrap_or(*id != own)) {
            self.add(id, || match directory.clone().or_else(|| file_path(root, &place)) {
                Some(path) => observe::text::printable(&Path::new("/").join(path).to_string_lossy()),
                None => format!("<gfid:{}>", Uuid::from_bytes(*gfid)),
            });
        }
    }

    fn add(&mut self, id: &str, path: impl FnOnce() -> String) {
        let pending: &mut Pending = self.pending.entry(id.to_owned()).or_default();
        pending.count += 1;
        if pending.examples.len() < EXAMPLES_MAX {
            pending.examples.push(path());
        }
    }
}

/// The changelog in which other bricks blame the brick with this id.
pub fn changelog_key(id: &str) -> String {
    format!("trusted.afr.{id}")
}

/// Whether the changelog of the file at `path` blames the brick with this id.
pub fn blames(path: &Path, id: &str) -> Result<bool, Errno> {
    let mut counts = [0_u8; 64];
    match rustix::fs::lgetxattr(path, changelog_key(id), &mut counts) {
        Ok(len) => Ok(counts[..len].iter().any(|byte| *byte != 0)),
        Err(Errno::NODATA | Errno::NOENT) => Ok(false),
        Err(errno) => Err(errno),
    }
}

/// Whether a directory is empty and has never been served as a brick.
pub fn is_blank(root: &Path) -> bool {
    root.join(handle(&ROOT)).symlink_metadata().is_err() && has_entries(root).is_ok_and(|has| !has)
}

/// The entries of a directory; none if it does not exist.
fn list(directory: &Path) -> io::Result<impl Iterator<Item = io::Result<std::fs::DirEntry>> + use<>> {
    match std::fs::read_dir(directory) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None.into_iter().flatten()),
        entries => Ok(Some(entries?).into_iter().flatten()),
    }
}

fn has_entries(root: &Path) -> io::Result<bool> {
    for entry in list(root)? {
        let name = entry?.file_name();
        let is_private = [PRIVATE, "lost+found", ".trashcan"].iter().any(|own| name == **own);
        if !is_private && !name.as_bytes().starts_with(RESCUED.as_bytes()) {
            return Ok(true);
        }
    }
    Ok(false)
}

/// A directory's path below the root; none for another kind of inode. The kernel follows only 40 links in a row, so
/// the handles are followed here.
fn directory_path(root: &Path, gfid: &Gfid) -> Option<PathBuf> {
    let (mut names, mut at) = (Vec::new(), *gfid);
    while at != ROOT {
        let target: PathBuf = std::fs::read_link(root.join(handle(&at))).ok()?;
        let parent = Uuid::try_parse_ascii(target.parent()?.file_name()?.as_bytes()).ok()?;
        if names.len() == DEPTH_MAX || !target.starts_with("../..") {
            return None;
        }
        names.push(target.file_name()?.to_owned());
        at = parent.into_bytes();
    }
    Some(names.iter().rev().collect())
}

/// One of a file's paths below the root, if `storage.gfid2path` has recorded it.
fn file_path(root: &Path, file: &Path) -> Option<PathBuf> {
    let (mut keys, mut value) = ([0_u8; 4096], [0_u8; 512]);
    let len: usize = rustix::fs::llistxattr(file, &mut keys).ok()?;
    let key: &[u8] =
        keys[..len].split(|byte| *byte == 0).find(|key| key.starts_with(GFID2PATH.as_bytes()))?;
    let len: usize = rustix::fs::lgetxattr(file, key, &mut value).ok()?;
    let entry = Path::new(OsStr::from_bytes(&value[..len]));
    let parent = Uuid::try_parse_ascii(entry.parent()?.as_os_str().as_bytes()).ok()?;
    Some(directory_path(root, parent.as_bytes())?.join(entry.file_name()?))
}
