//! The heal index (`features/index`): one entry, named by gfid, for each inode whose AFR changelog or
//! dispersal dirty mark is not zero.
//!
//! Self-heal daemons read the index through virtual directories, which get new random gfids each time the
//! brick starts.

use std::num::NonZeroUsize;
use std::time::{Duration, SystemTime};

use gluster_format::dict::{Dict, Value};
use gluster_format::{Gfid, brick};
use lru::LruCache;
use parking_lot::Mutex;
use rustix::fs::{AtFlags, Mode, OFlags, Stat};
use rustix::io::{Errno, Result};
use uuid::Uuid;

use crate::disk::Fd;
use crate::handle::{HandleTree, is_valid_name};

const INDEX_DIRECTORY: &str = "indices";

/// The dirty mark of dispersed volumes (`xattrop64-watchlist`).
const DISPERSE_DIRTY: &[u8] = b"trusted.ec.dirty";

/// How many virtual gfids of `entry-changes` subdirectories are cached between a self-heal daemon's LOOKUP
/// and its READDIR.
const LOOKED_UP_MAX: NonZeroUsize = NonZeroUsize::new(4096).expect("the constant is nonzero");

/// The coarsest timestamp granularity among supported file systems (ext4 with small inodes).
const MTIME_GRANULARITY: Duration = Duration::from_secs(1);

/// The mode of the heal index's base files (the files that all index entries are hard links to). Only root
/// accesses them.
const MODE_000: Mode = Mode::empty();

/// One of the three subdirectories of a brick's heal index, `.glusterfs/indices`.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
enum IndexKind {
    /// `xattrop`: inodes whose changelog blames another brick, and the dirty inodes of a dispersed volume.
    Pending,
    /// `dirty`: inodes with a transaction that has started and not completed on all bricks.
    Dirty,
    /// `entry-changes`: one subdirectory per directory, listing the names added or removed (granular entry
    /// heal).
    Entries,
}

const INDEX_KINDS: [IndexKind; 3] = [IndexKind::Pending, IndexKind::Dirty, IndexKind::Entries];

impl IndexKind {
    const fn directory_name(self) -> &'static str {
        match self {
            Self::Pending => "xattrop",
            Self::Dirty => "dirty",
            Self::Entries => "entry-changes",
        }
    }

    /// The virtual xattr through which clients get this index directory's gfid.
    const fn gfid_key(self) -> &'static [u8] {
        match self {
            Self::Pending => b"glusterfs.xattrop_index_gfid",
            Self::Dirty => b"glusterfs.xattrop_dirty_gfid",
            Self::Entries => b"glusterfs.xattrop_entry_changes_gfid",
        }
    }
}

/// The indices, in the order of `INDEX_KINDS`, in which an xattrop has left its inode.
#[derive(Clone, Copy, Debug, Default)]
struct Listed([bool; 3]);

/// A brick's heal index. An entry is added before the changelog becomes nonzero and removed after it returns
/// to zero, so a crash can leave a stale entry but cannot lose one.
#[derive(Debug)]
pub struct Index {
    root: Fd,
    /// The virtual gfid of each index directory, in the order of `INDEX_KINDS`.
    gfids: [Gfid; 3],
    /// `trusted.afr.VOLUME-`, the prefix of this volume's changelog xattrs.
    pending_prefix: String,
    /// The current base file of each index. Entries are hard links to it, which costs no inodes. A new base
    /// file replaces one that reaches the link limit.
    bases: Mutex<[Uuid; 3]>,
    /// Maps virtual gfids to paths below `.glusterfs/indices`. Directories there have no real gfid, so LOOKUP
    /// gives them one by which the self-heal daemon can open them.
    looked_up: Mutex<LruCache<Gfid, String>>,
    /// The cached answer to whether `.glusterfs/indices/xattrop` has entries, with the directory's mtime when
    /// it was read.
    pending: Mutex<Option<(SystemTime, bool)>>,
}

impl Index {
    /// Opens a brick's heal index, `.glusterfs/indices`.
    pub fn open(tree: &HandleTree, volume: &str) -> Result<Self> {
        let path = format!("{}/{INDEX_DIRECTORY}", brick::INTERNAL_DIR);
        let root = tree.root.fd.open_directory(path.as_bytes())?;
        let mut bases = [Uuid::nil(); 3];
        for (index_kind, base) in INDEX_KINDS.into_iter().zip(&mut bases) {
            let prefix = format!("{}-", index_kind.directory_name());
            let names = match open(&root, index_kind.directory_name()) {
                // A full disk has had no room for it.
                Err(Errno::NOENT) => Vec::new(),
                opened => opened?.names(|_| true, usize::MAX)?,
            };
            let old = names
                .iter()
                .find_map(|name| Uuid::try_parse_ascii(name.strip_prefix(prefix.as_bytes())?).ok());
            *base = old.unwrap_or_else(Uuid::new_v4);
        }
        Ok(Self {
            root,
            gfids: INDEX_KINDS.map(|_| Uuid::new_v4().into_bytes()),
            pending_prefix: format!("trusted.afr.{volume}-"),
            bases: Mutex::new(bases),
            looked_up: Mutex::new(LruCache::sparse(LOOKED_UP_MAX)),
            pending: Mutex::new(None),
        })
    }

    /// Returns the path below `.glusterfs/indices` of the directory that has this virtual gfid, or `None` if
    /// the gfid does not belong to the heal index.
    fn path_of(&self, gfid: &Gfid) -> Option<String> {
        let index_kind = self
            .gfids
            .iter()
            .position(|own| own == gfid)
            .map(|at| INDEX_KINDS[at].directory_name().to_owned());
        index_kind.or_else(|| self.looked_up.lock().get(gfid).cloned())
    }

    pub fn is_virtual(&self, gfid: &Gfid) -> bool {
        self.path_of(gfid).is_some()
    }

    pub fn is_dirty_index(&self, gfid: &Gfid) -> bool {
        self.gfids[IndexKind::Dirty as usize] == *gfid
    }

    /// Opens the index directory with this virtual gfid. Returns `None` for an ordinary gfid.
    pub fn open_virtual_directory(&self, gfid: &Gfid) -> Result<Option<Fd>> {
        self.path_of(gfid).map(|index_path| open(&self.root, &index_path)).transpose()
    }

    /// Answers GETXATTR for the index's virtual xattrs with a value and an `op_ret`. Returns `None` for other
    /// names.
    pub fn virtual_xattr(&self, name: &[u8]) -> Option<(Value<'static>, usize)> {
        let index_kind = INDEX_KINDS.iter().position(|index_kind| index_kind.gfid_key() == name);
        if let Some(at) = index_kind {
            return Some((Value::Binary(self.gfids[at].to_vec().into()), 0));
        }
        let index_kind = match name {
            b"glusterfs.xattrop_index_count" => IndexKind::Pending,
            b"glusterfs.xattrop_dirty_count" => IndexKind::Dirty,
            _ => return None,
        };
        Some((Value::Uint(self.count(index_kind, usize::MAX) as u64), 0))
    }

    /// Counts the entries of one index, up to `limit`.
    fn count(&self, index_kind: IndexKind, limit: usize) -> usize {
        let names = open(&self.root, index_kind.directory_name())
            .and_then(|fd| fd.names(|name| !Self::is_base(name), limit));
        names.map_or(0, |names| names.len())
    }

    /// Counts the inodes that need healing, up to `limit`.
    pub fn pending_count(&self, limit: usize) -> usize {
        self.count(IndexKind::Pending, limit)
    }

    /// Whether any inode needs healing (the `link-count` key of LOOKUP). Rereads the directory only when its
    /// mtime has changed, which also catches changes by other processes.
    pub fn has_pending(&self) -> bool {
        let stat = self.root.stat(IndexKind::Pending.directory_name().as_bytes());
        let changed = stat.ok().and_then(|stat| {
            let since = Duration::new(stat.st_mtime.try_into().ok()?, stat.st_mtime_nsec as u32);
            SystemTime::UNIX_EPOCH.checked_add(since)
        });
        let mut pending = self.pending.lock();
        if let Some((_, has_entries)) = pending.filter(|(known, _)| Some(*known) == changed) {
            return has_entries;
        }
        // A recent mtime is not cached: another change within the same tick would not alter it.
        let is_settled = |at: &SystemTime| at.elapsed().is_ok_and(|since| since > MTIME_GRANULARITY);
        let settled = changed.filter(is_settled);
        let has_entries = self.count(IndexKind::Pending, 1) > 0;
        *pending = settled.map(|at| (at, has_entries));
        has_entries
    }

    /// The index that tracks this xattr, if any.
    fn kind_of_xattr(&self, key: &[u8]) -> Option<IndexKind> {
        match key {
            b"trusted.afr.dirty" => Some(IndexKind::Dirty),
            DISPERSE_DIRTY => Some(IndexKind::Pending),
            key if key.starts_with(self.pending_prefix.as_bytes()) => Some(IndexKind::Pending),
            _ => None,
        }
    }

    /// For the pending index and the dirty index: whether all changelog xattrs in `values` that the index
    /// tracks are zero, or `None` if `values` has none of them.
    fn zeroes(&self, values: &Dict<'_>) -> [(IndexKind, Option<bool>); 2] {
        [IndexKind::Pending, IndexKind::Dirty].map(|index_kind| {
            let own = values.pairs.iter().filter(|(key, _)| self.kind_of_xattr(key) == Some(index_kind));
            let zeroes =
                own.map(|(_, value)| value.as_bytes().is_none_or(|v| v.iter().all(|&byte| byte == 0)));
            (index_kind, zeroes.reduce(|a, b| a && b))
        })
    }

    /// Runs before an xattrop. Adds the inode to each index whose changelog changes, and records the name for
    /// granular entry heal.
    pub fn before_xattrop(&self, gfid: &Gfid, changes: &Dict<'_>, request_xdata: &Dict<'_>) -> Result<()> {
        let mut listed = Listed::default();
        for (index_kind, is_zero) in self.zeroes(changes) {
            if is_zero == Some(false) {
                self.add_entry(
                    index_kind,
                    &format!("{}/{}", index_kind.directory_name(), Uuid::from_bytes(*gfid)),
                )?;
                listed.0[index_kind as usize] = true;
            }
        }
        self.check_listed(listed, changes);
        let Some(name) = request_xdata.text("glusterfs.xattrop-entry-create") else { return Ok(()) };
        let path = entry_path(gfid, name)?;
        let directory = path.rsplit_once('/').map_or("", |(directory, _)| directory);
        match self.root.mkdir(directory.as_bytes(), Mode::from_raw_mode(0o600)) {
            Ok(()) | Err(Errno::EXIST) => self.add_entry(IndexKind::Entries, &path),
            Err(error) => Err(error),
        }
    }

    /// Runs after an xattrop. Removes the inode from each index whose changelog is zero again, and
    /// restores a pending entry that was removed by hand.
    pub fn after_xattrop(
        &self,
        gfid: &Gfid,
        is_directory: impl FnOnce() -> Result<bool>,
        values: &Dict<'_>,
        request_xdata: &Dict<'_>,
    ) -> Result<()> {
        let name = Uuid::from_bytes(*gfid);
        let mut is_healed = false;
        let mut listed = Listed::default();
        // The xattrop that raised a dirty mark has added its entry.
        listed.0[IndexKind::Dirty as usize] = true;
        for (index_kind, is_zero) in self.zeroes(values) {
            if is_zero == Some(true) {
                let path = format!("{}/{name}", index_kind.directory_name());
                // After a normal write there is no pending entry. `stat` avoids the directory lock that an
                // unlink would take.
                if index_kind != IndexKind::Pending || self.root.stat(path.as_bytes()).is_ok() {
                    self.remove(&path, AtFlags::empty())?;
                }
                listed.0[index_kind as usize] = false;
                is_healed |= index_kind == IndexKind::Pending;
            } else if is_zero == Some(false) && index_kind == IndexKind::Pending {
                self.add_entry(index_kind, &format!("{}/{name}", index_kind.directory_name()))?;
                listed.0[index_kind as usize] = true;
            }
        }
        self.check_listed(listed, values);
        if let Some(entry) = request_xdata.text("glusterfs.xattrop-entry-delete") {
            self.remove(&entry_path(gfid, entry)?, AtFlags::empty())?;
        }
        let purges = request_xdata.number("glusterfs.xattrop-purge-index").is_some_and(|number| number != 0);
        if purges && is_healed && is_directory()? {
            self.remove_directory(&format!("{}/{name}", IndexKind::Entries.directory_name()))?;
        }
        Ok(())
    }

    /// Checks that the inode is in the index of each nonzero changelog. The directories are not read, because a
    /// self-heal daemon may unlink an entry at any time.
    fn check_listed(&self, listed: Listed, changelogs: &Dict<'_>) {
        if !cfg!(debug_assertions) {
            return;
        }
        for (key, value) in &changelogs.pairs {
            let is_set = value.as_bytes().is_some_and(|bytes| bytes.iter().any(|&byte| byte != 0));
            let is_missing = is_set && self.kind_of_xattr(key).is_some_and(|kind| !listed.0[kind as usize]);
            assert!(!is_missing, "{} is not zero, but its inode has no index entry", key.escape_ascii());
        }
    }

    /// Whether this xattrop raised a counter that blames another brick from zero.
    pub fn is_first_blame(&self, changes: &Dict<'_>, values: &Dict<'_>) -> bool {
        changes.pairs.iter().any(|(key, change)| {
            let change = change.as_bytes().unwrap_or_default();
            let value = values.get(key).and_then(Value::as_bytes).unwrap_or_default();
            let mut counts = change.chunks(4).zip(value.chunks(4));
            key.starts_with(self.pending_prefix.as_bytes())
                && counts.any(|(change, value)| change != [0; 4] && change == value)
        })
    }

    fn add_entry(&self, index_kind: IndexKind, path: &str) -> Result<()> {
        let at =
            INDEX_KINDS.iter().position(|other| *other == index_kind).expect("every index kind is listed");
        let mut bases = self.bases.lock();
        for _ in 0..2 {
            let base = format!("{0}/{0}-{1}", index_kind.directory_name(), bases[at]);
            match self.root.link(base.as_bytes(), &*self.root, path.as_bytes()) {
                Ok(()) | Err(Errno::EXIST) => return Ok(()),
                Err(Errno::MLINK) => bases[at] = Uuid::new_v4(),
                Err(Errno::NOENT) => {}
                Err(error) => return Err(error),
            }
            let base = format!("{0}/{0}-{1}", index_kind.directory_name(), bases[at]);
            self.root.open(base.as_bytes(), OFlags::CREATE | OFlags::WRONLY, MODE_000)?;
        }
        let base = format!("{0}/{0}-{1}", index_kind.directory_name(), bases[at]);
        self.root.link(base.as_bytes(), &*self.root, path.as_bytes())
    }

    fn remove(&self, path: &str, flags: AtFlags) -> Result<()> {
        match self.root.unlink(path.as_bytes(), flags) {
            Err(Errno::NOENT) => Ok(()),
            other => other,
        }
    }

    /// Removes an `entry-changes` subdirectory. A non-empty one is renamed to a random gfid, which a
    /// self-heal daemon later finds stale and deletes.
    fn remove_directory(&self, path: &str) -> Result<()> {
        match self.remove(path, AtFlags::REMOVEDIR) {
            Err(Errno::NOTEMPTY | Errno::EXIST) => {
                let aside = format!("{}/{}", IndexKind::Entries.directory_name(), Uuid::new_v4());
                self.root.rename(path.as_bytes(), &*self.root, aside.as_bytes())
            }
            other => other,
        }
    }

    /// Removes an `entry-changes` subdirectory with its entries.
    fn remove_directory_recursively(&self, path: &str) -> Result<()> {
        while let Err(errno) = self.remove(path, AtFlags::REMOVEDIR) {
            let directory = open(&self.root, path)?;
            let names = directory.names(|_| true, LOOKED_UP_MAX.get())?;
            if names.is_empty() {
                return Err(errno);
            }
            names.iter().try_for_each(|name| directory.unlink(name, AtFlags::empty()))?;
        }
        Ok(())
    }

    /// Handles a LOOKUP within the brick's heal index, by name or by gfid. Returns the gfid, the attributes
    /// and, for an index directory, the `ia_type_t` of its entries. Returns `None` if the request is not for
    /// the heal index.
    pub fn lookup(
        &self,
        parent: &Gfid,
        name: &[u8],
        gfid: &Gfid,
    ) -> Option<Result<(Gfid, Stat, Option<u64>)>> {
        if !name.is_empty() {
            let index_path = self.path_of(parent)?;
            return Some(self.lookup_name(&index_path, name));
        }
        let index_path = self.path_of(gfid)?;
        // The `ia_type_t` of the entries: 2 is a directory, 1 a regular file.
        let kind = if index_path == IndexKind::Entries.directory_name() { 2 } else { 1 };
        Some(self.root.stat(index_path.as_bytes()).map(|stat| (*gfid, stat, Some(kind))))
    }

    fn lookup_name(&self, index_path: &str, name: &[u8]) -> Result<(Gfid, Stat, Option<u64>)> {
        let name = std::str::from_utf8(name)
            .ok()
            .filter(|name| is_valid_name(name.as_bytes()))
            .ok_or(Errno::INVAL)?;
        let path = format!("{index_path}/{name}");
        let stat = self.root.stat(path.as_bytes())?;
        let gfid = Uuid::new_v4().into_bytes();
        self.looked_up.lock().put(gfid, path);
        Ok((gfid, stat, None))
    }

    /// Handles UNLINK and RMDIR in the index and returns the parent's attributes. Returns `None` if the
    /// parent is an ordinary directory.
    pub fn unlink(&self, parent: &Gfid, name: &[u8], is_directory: bool) -> Option<Result<Stat>> {
        let index_path = self.path_of(parent)?;
        Some((|| {
            let name = std::str::from_utf8(name).ok().filter(|name| is_valid_name(name.as_bytes()));
            let path = format!("{index_path}/{}", name.ok_or(Errno::INVAL)?);
            if is_directory {
                self.remove_directory_recursively(&path)?
            } else {
                self.remove(&path, AtFlags::empty())?
            }
            self.root.stat(index_path.as_bytes())
        })())
    }

    /// Whether a name in the heal index is that of a base file (`xattrop-UUID` or the like), which the real
    /// entries are hard links to. Listings must hide it.
    pub fn is_base(name: &[u8]) -> bool {
        INDEX_KINDS.iter().any(|index_kind| {
            name.strip_prefix(index_kind.directory_name().as_bytes())
                .is_some_and(|rest| rest.first() == Some(&b'-'))
        })
    }
}

fn entry_path(gfid: &Gfid, name: &[u8]) -> Result<String> {
    let name =
        std::str::from_utf8(name).ok().filter(|name| is_valid_name(name.as_bytes())).ok_or(Errno::INVAL)?;
    Ok(format!("{}/{}/{name}", IndexKind::Entries.directory_name(), Uuid::from_bytes(*gfid)))
}

fn open(root: &Fd, path: &str) -> Result<Fd> {
    root.open_directory(path.as_bytes())
}
