//! Lists and examines the names on a brick's disk, a page at a time. Clients may be changing them.

use std::io;
use std::os::fd::{AsRawFd, OwnedFd};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use gluster_format::brick::{ANONYMOUS_INODE_DIR_PREFIX, GFID, INTERNAL_DIR, TRASH_GFID};
use gluster_format::shard::MARKER_DIRECTORY;
use rustix::fs::{Dir, FileType, Mode, OFlags};
use serde::{Deserialize, Serialize};
use threads::Instant;
use uuid::Uuid;

use super::inspection::{blames, is_link_file};

/// These bound memory and the size of a message.
const PAGE_NAMES_MAX: usize = 4096;
const PAGE_BYTES_MAX: usize = 128 << 10;

/// A slow disk gets a shorter page, so that the reply arrives in time.
const PAGE_TIME_MAX: Duration = Duration::from_secs(2);

/// A path below a brick's root, without a leading slash. It may be longer than `PATH_MAX`.
pub type RelativePath = Vec<u8>;

/// What a name leads to on one brick.
#[derive(Clone, Copy, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct BrickInode {
    /// `None` if no client has seen it yet.
    pub gfid: Option<Uuid>,
    /// The bits `S_IFMT` of the mode.
    pub file_type: u32,
    /// Zero unless it is a regular file.
    pub size: u64,
}

impl BrickInode {
    /// Returns `None` for a link file, which holds no data, and for what cannot be read.
    fn read(path: &Path) -> Option<Self> {
        let metadata = path.symlink_metadata().ok().filter(|metadata| !is_link_file(path, metadata))?;
        let mut gfid = [0_u8; 16];
        let has_gfid = rustix::fs::lgetxattr(path, GFID, &mut gfid) == Ok(gfid.len());
        Some(Self {
            gfid: has_gfid.then(|| Uuid::from_bytes(gfid)),
            file_type: metadata.mode() & libc::S_IFMT,
            size: if metadata.is_file() { metadata.len() } else { 0 },
        })
    }

    pub fn is_directory(&self) -> bool {
        FileType::from_raw_mode(self.file_type).is_dir()
    }

    /// Each brick fills its trash, and removes the markers of sharded files, by itself.
    fn is_private(&self) -> bool {
        self.gfid.is_some_and(|gfid| [TRASH_GFID, MARKER_DIRECTORY].contains(gfid.as_bytes()))
    }
}

/// Where a listing continues: a directory, and the readdir(2) offsets in it and in each of its ancestors.
#[derive(Clone, Debug, Deserialize, Serialize)]
pub struct Position {
    directory: RelativePath,
    /// The root's is first. There is none at the end of the listing.
    offsets: Vec<i64>,
}

impl Position {
    pub fn start() -> Self {
        Self { directory: Vec::new(), offsets: vec![0] }
    }

    pub const fn is_end(&self) -> bool {
        self.offsets.is_empty()
    }

    fn leave_directory(&mut self) {
        self.directory.truncate(split(&self.directory).0.len());
        self.offsets.pop();
    }
}

/// A part of a depth-first listing, in which a directory comes just before its contents.
#[derive(Debug, Deserialize, Serialize)]
pub struct NamePage {
    pub names: Vec<(RelativePath, BrickInode)>,
    pub next: Position,
}

/// What a brick has under a name, and what its changelogs say about another brick.
#[derive(Clone, Copy, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
pub struct Finding {
    pub inode: Option<BrickInode>,
    /// The other brick has missed a change of the directory.
    pub parent_blames: bool,
    /// The other brick has missed a change of the inode.
    pub inode_blames: bool,
}

/// The directory and the last name of a path.
pub fn split(path: &[u8]) -> (&[u8], &[u8]) {
    path.iter().rposition(|byte| *byte == b'/').map_or((&[], path), |at| (&path[..at], &path[at + 1..]))
}

/// A directory of a brick. No symbolic link or `..` leads to it, so it is within the brick.
struct Directory(OwnedFd);

impl Directory {
    fn open(root: &Path, path: &[u8]) -> io::Result<Self> {
        let flags = OFlags::DIRECTORY | OFlags::CLOEXEC;
        let mut directory = rustix::fs::open(root, flags, Mode::empty())?;
        for name in path.split(|byte| *byte == b'/').filter(|name| !name.is_empty()) {
            if name == b".." {
                return Err(io::ErrorKind::InvalidInput.into());
            }
            directory = rustix::fs::openat(&directory, name, flags | OFlags::NOFOLLOW, Mode::empty())?;
        }
        Ok(Self(directory))
    }

    /// The calls for xattrs take no directory descriptor.
    fn path_of(&self, name: &[u8]) -> PathBuf {
        PathBuf::from(format!("/proc/self/fd/{}", self.0.as_raw_fd())).join(std::ffi::OsStr::from_bytes(name))
    }
}

/// Calls `act` with a path to the name `path` of the brick, on which no symbolic link precedes that name.
pub(super) fn at_name<T>(root: &Path, path: &[u8], act: impl FnOnce(&Path) -> T) -> io::Result<T> {
    let (directory, name) = split(path);
    Ok(act(&Directory::open(root, directory)?.path_of(name)))
}

fn is_replicated(directory: &[u8], name: &[u8]) -> bool {
    let is_internal = || {
        [INTERNAL_DIR.as_bytes(), b"lost+found"].contains(&name)
            || name.starts_with(ANONYMOUS_INODE_DIR_PREFIX.as_bytes())
    };
    !(matches!(name, b"." | b"..") || directory.is_empty() && is_internal())
}

/// Fills one [`NamePage`].
struct Lister<'a> {
    root: &'a Path,
    page: NamePage,
    bytes: usize,
    until: Instant,
}

impl Lister<'_> {
    fn has_room(&self) -> bool {
        self.page.names.len() < PAGE_NAMES_MAX && self.bytes < PAGE_BYTES_MAX && Instant::now() < self.until
    }

    /// Lists the present directory up to a subdirectory or the end of the page. Returns false at the directory's end.
    fn continue_directory(&mut self) -> io::Result<bool> {
        let directory = Directory::open(self.root, &self.page.next.directory)?;
        let mut entries = Dir::read_from(&directory.0)?;
        entries.seek(self.page.next.offsets.last().copied().unwrap_or_default())?;
        for entry in entries {
            let entry = entry?;
            let position = &mut self.page.next;
            position.offsets.pop();
            position.offsets.push(entry.offset());
            let name = entry.file_name().to_bytes();
            if is_replicated(&position.directory, name)
                && let Some(inode) = BrickInode::read(&directory.path_of(name))
                && !inode.is_private()
            {
                let separator: &[u8] = if position.directory.is_empty() { b"" } else { b"/" };
                let path = [&position.directory, separator, name].concat();
                self.bytes += path.len();
                self.page.names.push((path.clone(), inode));
                if inode.is_directory() {
                    position.directory = path;
                    position.offsets.push(0);
                    return Ok(true);
                }
            }
            if !self.has_room() {
                return Ok(true);
            }
        }
        Ok(false)
    }
}

/// Passes over what cannot be read: it has been removed meanwhile, or is no copy that could be lost.
pub fn list(root: &Path, from: Position) -> NamePage {
    let page = NamePage { names: Vec::new(), next: from };
    let mut lister = Lister { root, page, bytes: 0, until: Instant::now() + PAGE_TIME_MAX };
    while !lister.page.next.is_end() && lister.has_room() {
        if !lister.continue_directory().unwrap_or(false) {
            lister.page.next.leave_directory();
        }
    }
    lister.page
}

/// Returns a finding for each of the first paths, and for at least one. `accused` is the id of the other brick.
pub fn examine(root: &Path, paths: &[RelativePath], accused: &str) -> Vec<Finding> {
    let until = Instant::now() + PAGE_TIME_MAX;
    let mut findings = Vec::new();
    for siblings in paths.chunk_by(|one, other| split(one).0 == split(other).0) {
        let directory = Directory::open(root, split(&siblings[0]).0).ok();
        let parent_blames =
            directory.as_ref().is_some_and(|it| blames(&it.path_of(b"."), accused) == Ok(true));
        for path in siblings {
            findings.push(directory.as_ref().map_or_default(|directory| {
                let path = directory.path_of(split(path).1);
                let inode_blames = blames(&path, accused) == Ok(true);
                Finding { inode: BrickInode::read(&path), parent_blames, inode_blames }
            }));
            if Instant::now() >= until {
                return findings;
            }
        }
    }
    findings
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;
    use std::fs;

    use super::*;

    #[test]
    fn pages_list_each_name_once_and_after_its_directory() {
        let root = tempfile::tempdir().unwrap();
        let mut expected = BTreeSet::new();
        for directory in [".glusterfs", "lost+found", "a", "a/b", "a/b/empty", "a/lost+found", "c"] {
            fs::create_dir(root.path().join(directory)).unwrap();
            expected.insert(directory.to_owned());
        }
        expected.retain(|name| !matches!(name.as_str(), ".glusterfs" | "lost+found"));
        for number in 0..PAGE_NAMES_MAX + 10 {
            let path = format!("{}{number}", ["a/b/", "a/b/", "a/b/", "a/", ""][number % 5]);
            fs::write(root.path().join(&path), "").unwrap();
            expected.insert(path);
        }
        std::os::unix::fs::symlink("/", root.path().join("c/out")).unwrap();
        expected.insert("c/out".to_owned());

        let mut listed = BTreeSet::new();
        let mut position = Position::start();
        let mut pages = 0;
        while !position.is_end() {
            let page = list(root.path(), position);
            for (path, _) in page.names {
                let path = String::from_utf8(path).unwrap();
                assert!(path.rsplit_once('/').is_none_or(|(parent, _)| listed.contains(parent)), "{path}");
                assert!(listed.insert(path));
            }
            position = page.next;
            pages += 1;
        }
        assert!(pages > 1);
        assert_eq!(listed, expected);
    }

    #[test]
    fn no_path_leads_out_of_the_brick() {
        let top = tempfile::tempdir().unwrap();
        let root = top.path().join("brick");
        fs::create_dir(&root).unwrap();
        fs::write(top.path().join("secret"), "secret").unwrap();
        fs::write(root.join("file"), "abc").unwrap();
        std::os::unix::fs::symlink(top.path(), root.join("out")).unwrap();
        let paths = ["file", "out/secret", "../secret", "absent"].map(|path| path.as_bytes().to_vec());
        let sizes = Vec::from_iter(examine(&root, &paths, "b").iter().map(|it| Some(it.inode?.size)));
        assert_eq!(sizes, [Some(3), None, None, None]);
    }
}
