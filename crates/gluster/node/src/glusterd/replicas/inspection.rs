//! Reads a brick's heal state directly from its disk. This also works for stopped bricks and for GlusterFS's
//! own.

use std::collections::BTreeMap;
use std::ffi::OsStr;
use std::fs::Metadata;
use std::io;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use gluster_brick::UNLINK_DIRECTORY;
use gluster_format::bitrot::{BAD_FILE, QUARANTINE};
use gluster_format::brick::{ANONYMOUS_INODE_DIR_PREFIX, GFID, GFID2PATH, INTERNAL_DIR, LINK_TO, handle};
use gluster_format::{Gfid, ROOT};
use observe::text::count;
use rustix::io::Errno;
use serde::{Deserialize, Serialize};
use threads::Instant;
use uuid::Uuid;

use crate::glusterd::admission::{Contents, Origin};

/// The time limit for scanning a brick's heal index. It is shorter than the time for which the requesting
/// server waits.
const SCAN_TIMEOUT: Duration = Duration::from_secs(20);

/// How many example paths a refusal lists.
pub(super) const EXAMPLES_MAX: usize = 3;

/// The maximum number of directory handles to follow. More levels than this do not fit in `PATH_MAX`, and
/// mean that the handles form a loop.
const DEPTH_MAX: usize = 2048;

/// The files for which one brick blames another.
#[derive(Clone, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
pub struct PendingHeals {
    /// The number of files and directories for which the brick is blamed.
    pub count: u64,
    /// The paths of the first few files that need healing.
    pub examples: Vec<String>,
}

impl PendingHeals {
    fn add(&mut self, path: impl FnOnce() -> String) {
        self.count += 1;
        if self.examples.len() < EXAMPLES_MAX {
            self.examples.push(path());
        }
    }

    /// The number of files, with the examples.
    pub fn describe(&self) -> String {
        let files = count(self.count, "file");
        let more = self.count > self.examples.len() as u64;
        match &self.examples[..] {
            [] => files,
            paths => format!("{files} ({}{})", paths.join(", "), if more { ", ..." } else { "" }),
        }
    }
}

/// The heal state of one brick, as its server reads it directly from the brick's disk.
#[derive(Clone, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
pub struct Inspection {
    /// The brick's process is running.
    pub is_running: bool,
    /// The directory has the volume's id, which the mount point of a missing disk lacks.
    pub is_marked: bool,
    /// The brick holds files or directories of the volume.
    pub has_entries: bool,
    /// No client has looked up any entry of the root, so self-heal has nothing to copy from the brick.
    #[serde(default)]
    pub has_only_unknown_entries: bool,
    /// The brick started empty, and its root has not been healed yet.
    pub is_unfilled: bool,
    /// The pending heals in this brick's changelogs, keyed by the id of the blamed brick.
    pub pending: BTreeMap<String, PendingHeals>,
    /// The files whose copies on this brick do not match their signatures.
    #[serde(default)]
    pub damaged: PendingHeals,
    /// `None` if the brick has the volume's files, has been served, or is on a disk that is not mounted.
    #[serde(default)]
    pub vacancy: Option<Vacancy>,
    /// The disk has failed a test. The asking server adds this.
    #[serde(skip)]
    pub is_unreadable: bool,
    /// `None` from a server of protocol 0.
    #[serde(default)]
    pub contents: Option<Contents>,
}

/// What a mounted disk has in the place of a brick that it has never held.
#[derive(Clone, Copy, Debug, Deserialize, Eq, PartialEq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Vacancy {
    NoDirectory,
    EmptyDirectory,
    /// A directory whose files have never been in a brick.
    PlainFiles,
}

impl Inspection {
    /// Reads the brick at `root`, whose brick id is `own`. `set` holds the brick ids of its replica set.
    ///
    /// # Errors
    /// If the root or the heal index cannot be listed.
    pub fn read(root: &Path, own: &str, set: &[String]) -> io::Result<Self> {
        let mut found = Self {
            has_entries: has_entries(root)?,
            has_only_unknown_entries: has_only_unknown_entries(root)?,
            is_unfilled: blames(root, own) == Ok(true),
            ..Self::default()
        };
        for gfid in damaged_files(root) {
            found.damaged.add(|| shown_path(root, gfid.as_bytes()));
        }
        if set.is_empty() {
            return Ok(found);
        }
        let until = Instant::now() + SCAN_TIMEOUT;
        // Always check the root: a changelog that was set by hand has no index entry.
        found.record_blame(root, &ROOT, own, set);
        for gfid in heal_index(root)? {
            let gfid = gfid?;
            if Instant::now() > until {
                for id in set.iter().filter(|id| *id != own) {
                    found.add(id, || "the rest of an index that is too long to read".into());
                }
                break;
            }
            if *gfid.as_bytes() != ROOT {
                found.record_blame(root, gfid.as_bytes(), own, set);
            }
        }
        Ok(found)
    }

    /// What the directory holds, as far as its server has said.
    pub fn contents(&self) -> Contents {
        self.contents.clone().unwrap_or_else(|| {
            let origin = match (self.has_entries, self.is_marked) {
                (false, _) => Origin::Blank,
                (true, true) => Origin::Unrecorded,
                (true, false) => Origin::Plain,
            };
            Contents { origin, has_entries: self.has_entries, root_range: None }
        })
    }

    /// Records which bricks one inode blames. An unreadable changelog counts against all other bricks.
    fn record_blame(&mut self, root: &Path, gfid: &Gfid, own: &str, set: &[String]) {
        let disk_path = disk_path(root, gfid);
        for id in set.iter().filter(|id| blames(&disk_path, id).unwrap_or(*id != own)) {
            self.add(id, || shown_path(root, gfid));
        }
    }

    fn add(&mut self, id: &str, path: impl FnOnce() -> String) {
        self.pending.entry(id.to_owned()).or_default().add(path);
    }
}

pub fn is_link_file(path: &Path, metadata: &Metadata) -> bool {
    metadata.mode() & 0o7777 == 0o1000 && rustix::fs::lgetxattr(path, LINK_TO, &mut [0_u8; 0]).is_ok()
}

pub(super) fn is_damaged(path: &Path) -> bool {
    rustix::fs::lgetxattr(path, BAD_FILE, &mut [0_u8; 0]).is_ok()
}

/// Lists the copies that bitrot detection has marked, in no order.
pub(super) fn damaged_files(root: &Path) -> impl Iterator<Item = Uuid> {
    let listed = gfids_in(&root.join(QUARANTINE)).into_iter().flatten().map_while(Result::ok);
    listed.filter(|gfid| is_damaged(&root.join(handle(gfid.as_bytes()))))
}

/// Lists the inodes in a brick's heal index, in no order.
pub fn heal_index(root: &Path) -> io::Result<impl Iterator<Item = io::Result<Uuid>>> {
    gfids_in(&root.join(INTERNAL_DIR).join("indices/xattrop"))
}

/// Lists the files of a brick that are unlinked but still open, in no order.
pub fn unlinked_files(root: &Path) -> io::Result<impl Iterator<Item = io::Result<Uuid>> + use<>> {
    gfids_in(&root.join(UNLINK_DIRECTORY))
}

/// The path of a file that is unlinked but still open.
pub fn unlinked_path(root: &Path, gfid: Uuid) -> PathBuf {
    root.join(UNLINK_DIRECTORY).join(gfid.to_string())
}

fn gfids_in(directory: &Path) -> io::Result<impl Iterator<Item = io::Result<Uuid>> + use<>> {
    let entries = list(directory)?;
    let gfid = |entry: std::fs::DirEntry| Uuid::try_parse_ascii(entry.file_name().as_bytes()).ok();
    Ok(entries.filter_map(move |entry| entry.map(gfid).transpose()))
}

/// A path that reaches an inode of the brick at `root` without following a final symbolic link.
pub fn disk_path(root: &Path, gfid: &Gfid) -> PathBuf {
    root.join(directory_path(root, gfid).unwrap_or_else(|| handle(gfid).into()))
}

/// An inode's path in the volume, for a message. Its gfid if the path is unknown.
pub(super) fn shown_path(root: &Path, gfid: &Gfid) -> String {
    match directory_path(root, gfid).or_else(|| file_path(root, &root.join(handle(gfid)))) {
        Some(path) => observe::text::printable(&Path::new("/").join(path).to_string_lossy()),
        None => format!("<gfid:{}>", Uuid::from_bytes(*gfid)),
    }
}

/// The name of the changelog xattr that blames the brick with this id.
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
    !has_been_served(root) && has_entries(root).is_ok_and(|has| !has)
}

pub fn has_been_served(root: &Path) -> bool {
    root.join(handle(&ROOT)).symlink_metadata().is_ok()
}

/// Lists a directory, treating a missing one as empty.
fn list(directory: &Path) -> io::Result<impl Iterator<Item = io::Result<std::fs::DirEntry>> + use<>> {
    match std::fs::read_dir(directory) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None.into_iter().flatten()),
        entries => Ok(Some(entries?).into_iter().flatten()),
    }
}

/// The paths in a brick's root, without what a file system or a brick creates by itself.
fn root_entries(root: &Path) -> io::Result<impl Iterator<Item = io::Result<PathBuf>>> {
    let is_private = |name: &OsStr| {
        [INTERNAL_DIR, "lost+found", ".trashcan"].iter().any(|own| name == *own)
            || name.as_bytes().starts_with(ANONYMOUS_INODE_DIR_PREFIX.as_bytes())
    };
    let public =
        list(root)?.filter(move |entry| !entry.as_ref().is_ok_and(|entry| is_private(&entry.file_name())));
    Ok(public.map(|entry| Ok(entry?.path())))
}

/// Whether a directory holds anything but what a file system or a brick creates by itself.
pub fn has_entries(root: &Path) -> io::Result<bool> {
    Ok(root_entries(root)?.next().transpose()?.is_some())
}

/// Whether the root has entries, and none of them has a gfid.
fn has_only_unknown_entries(root: &Path) -> io::Result<bool> {
    for path in root_entries(root)? {
        if rustix::fs::lgetxattr(path?, GFID, &mut [0_u8; 0]) != Err(Errno::NODATA) {
            return Ok(false);
        }
    }
    has_entries(root)
}

/// Resolves a directory's gfid to its path below the root. Returns `None` for other file types. Follows the
/// handles itself, because the kernel stops after 40 links.
fn directory_path(root: &Path, gfid: &Gfid) -> Option<PathBuf> {
    let mut names = Vec::new();
    let mut at = *gfid;
    while at != ROOT {
        let target = std::fs::read_link(root.join(handle(&at))).ok()?;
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
    let mut keys = [0_u8; 4096];
    let mut value = [0_u8; 512];
    let len = rustix::fs::llistxattr(file, &mut keys).ok()?;
    let key = keys[..len].split(|byte| *byte == 0).find(|key| key.starts_with(GFID2PATH.as_bytes()))?;
    let len = rustix::fs::lgetxattr(file, key, &mut value).ok()?;
    let entry = Path::new(OsStr::from_bytes(&value[..len]));
    let parent = Uuid::try_parse_ascii(entry.parent()?.as_os_str().as_bytes()).ok()?;
    Some(directory_path(root, parent.as_bytes())?.join(entry.file_name()?))
}
