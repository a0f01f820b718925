//! The index of what needs healing (`features/index`): for each inode whose counters are not 0 an entry that has its gfid as name.
//!
//! Self-heal daemons read it as directories of the volume that have gfids of their own, new ones with each start.

use std::num::NonZeroUsize;
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, SystemTime};

use gluster_format::dict::{Dict, Value};
use gluster_format::{Gfid, brick};
use lru::LruCache;
use rustix::fs::{AtFlags, Mode, OFlags, Stat};
use rustix::io::{Errno, Result};
use uuid::Uuid;

use crate::disk::Fd;
use crate::tree::{Tree, is_name};

/// Where the index is, below the brick's root.
const FOLDER: &str = "indices";

/// Folders of single directories that a self-heal daemon has looked up and not read yet.
const FOUND_MAX: NonZeroUsize = NonZeroUsize::new(4096).expect("not 0");

/// The coarsest clock that a file system keeps times by (ext4 with small inodes).
const TICK: Duration = Duration::from_secs(1);

/// Permissions of files that only root looks at.
const MODE_000: Mode = Mode::empty();

/// One of its folders.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
enum Part {
    /// Counters of other bricks are not 0.
    Pending,
    /// A change was begun and not finished everywhere.
    Dirty,
    /// Names that were added to a directory or removed from it, a folder for each.
    Entries,
}

const PARTS: [Part; 3] = [Part::Pending, Part::Dirty, Part::Entries];

impl Part {
    const fn folder(self) -> &'static str {
        match self {
            Self::Pending => "xattrop",
            Self::Dirty => "dirty",
            Self::Entries => "entry-changes",
        }
    }

    /// The attribute that tells the folder's gfid.
    const fn gfid_key(self) -> &'static [u8] {
        match self {
            Self::Pending => b"glusterfs.xattrop_index_gfid",
            Self::Dirty => b"glusterfs.xattrop_dirty_gfid",
            Self::Entries => b"glusterfs.xattrop_entry_changes_gfid",
        }
    }
}

/// The index of a brick.
#[derive(Debug)]
pub struct Index {
    root: Fd,
    /// Of each part, in their order.
    gfids: [Gfid; 3],
    /// `trusted.afr.VOLUME-`.
    pending_prefix: String,
    /// Entries are links to one empty file, since links cost no inode; it is replaced when it has as many as it can have.
    bases: Mutex<[Uuid; 3]>,
    /// Folders of `Entries` by the gfids that they got when they were looked up.
    found: Mutex<LruCache<Gfid, String>>,
    /// When the folder of `Pending` was changed last, and whether it had entries then.
    pending: Mutex<Option<(SystemTime, bool)>>,
}

impl Index {
    /// Opens the index of a brick, or begins one.
    pub fn open(tree: &Tree, volume: &str) -> Result<Self> {
        let path = format!("{}/{FOLDER}", brick::PRIVATE);
        let root = tree.root.fd.open_directory(path.as_bytes())?;
        for part in PARTS {
            match root.mkdir(part.folder().as_bytes(), Mode::from_raw_mode(0o600)) {
                Ok(()) | Err(Errno::EXIST) => {}
                Err(error) => return Err(error),
            }
        }
        let mut bases = [Uuid::nil(); 3];
        for (part, base) in PARTS.into_iter().zip(&mut bases) {
            let prefix = format!("{}-", part.folder());
            let names = open(&root, part.folder())?.names(|_| true, usize::MAX)?;
            let old = names
                .iter()
                .find_map(|name| Uuid::try_parse_ascii(name.strip_prefix(prefix.as_bytes())?).ok());
            *base = old.unwrap_or_else(Uuid::new_v4);
        }
        Ok(Self {
            root,
            gfids: PARTS.map(|_| Uuid::new_v4().into_bytes()),
            pending_prefix: format!("trusted.afr.{volume}-"),
            bases: Mutex::new(bases),
            found: Mutex::new(LruCache::sparse(FOUND_MAX)),
            pending: Mutex::new(None),
        })
    }

    /// What a gfid of the index stands for: a path below its root.
    fn place(&self, gfid: &Gfid) -> Option<String> {
        let part = self.gfids.iter().position(|own| own == gfid).map(|at| PARTS[at].folder().to_owned());
        part.or_else(|| self.found.lock().unwrap_or_else(PoisonError::into_inner).get(gfid).cloned())
    }

    /// Opens a directory of the index; none if the gfid is an ordinary one.
    pub fn folder(&self, gfid: &Gfid) -> Result<Option<Fd>> {
        self.place(gfid).map(|place| open(&self.root, &place)).transpose()
    }

    /// An answer to GETXATTR that only the index has, and its `op_ret`.
    pub fn answer(&self, name: &[u8]) -> Option<(Value<'static>, usize)> {
        let part = PARTS.iter().position(|part| part.gfid_key() == name);
        if let Some(at) = part {
            return Some((Value::Binary(self.gfids[at].to_vec().into()), 0));
        }
        let part = match name {
            b"glusterfs.xattrop_index_count" => Part::Pending,
            b"glusterfs.xattrop_dirty_count" => Part::Dirty,
            _ => return None,
        };
        Some((Value::Uint(self.count(part, usize::MAX) as u64), 0))
    }

    /// How many entries there are, so many at most.
    fn count(&self, part: Part, most: usize) -> usize {
        let names =
            open(&self.root, part.folder()).and_then(|fd| fd.names(|name| !Self::is_base(name), most));
        names.map_or(0, |names| names.len())
    }

    /// How many inodes are to be healed, so many at most.
    pub fn pending_count(&self, most: usize) -> usize {
        self.count(Part::Pending, most)
    }

    /// Whether anything is to be healed, as LOOKUP asks. The folder is read when it has changed, whoever did that.
    pub fn has_pending(&self) -> bool {
        let stat = self.root.stat(Part::Pending.folder().as_bytes());
        let changed = stat.ok().and_then(|stat| {
            let since = Duration::new(stat.st_mtime.try_into().ok()?, stat.st_mtime_nsec as u32);
            SystemTime::UNIX_EPOCH.checked_add(since)
        });
        let mut pending = self.pending.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some((_, has_entries)) = pending.filter(|(known, _)| Some(*known) == changed) {
            return has_entries;
        }
        // Another change within the same tick would leave the time as it is.
        let is_settled = |at: &SystemTime| at.elapsed().is_ok_and(|since| since > TICK);
        let settled = changed.filter(is_settled);
        let has_entries = self.count(Part::Pending, 1) > 0;
        *pending = settled.map(|at| (at, has_entries));
        has_entries
    }

    /// Which part an attribute belongs to.
    fn part(&self, key: &[u8]) -> Option<Part> {
        match key {
            b"trusted.afr.dirty" => Some(Part::Dirty),
            key if key.starts_with(self.pending_prefix.as_bytes()) => Some(Part::Pending),
            _ => None,
        }
    }

    /// Parts of which an attribute is there, and whether all of them are 0.
    fn zeroes(&self, values: &Dict<'_>) -> [(Part, Option<bool>); 2] {
        [Part::Pending, Part::Dirty].map(|part| {
            let own = values.pairs.iter().filter(|(key, _)| self.part(key) == Some(part));
            let zeroes =
                own.map(|(_, value)| value.as_bytes().is_none_or(|v| v.iter().all(|&byte| byte == 0)));
            (part, zeroes.reduce(|a, b| a && b))
        })
    }

    /// Before counters change: an inode of which one will not be 0 is entered, and a name that is about to change.
    pub fn expect(&self, gfid: &Gfid, changes: &Dict<'_>, wishes: &Dict<'_>) -> Result<()> {
        for (part, is_zero) in self.zeroes(changes) {
            if is_zero == Some(false) {
                self.enter(part, &format!("{}/{}", part.folder(), Uuid::from_bytes(*gfid)))?;
            }
        }
        let Some(name) = wishes.text("glusterfs.xattrop-entry-create") else { return Ok(()) };
        let path = entry_path(gfid, name)?;
        let folder = path.rsplit_once('/').map_or("", |(folder, _)| folder);
        match self.root.mkdir(folder.as_bytes(), Mode::from_raw_mode(0o600)) {
            Ok(()) | Err(Errno::EXIST) => self.enter(Part::Entries, &path),
            Err(error) => Err(error),
        }
    }

    /// After they have changed: an inode whose counters are all 0 again is taken out.
    pub fn settle(
        &self,
        gfid: &Gfid,
        is_directory: bool,
        values: &Dict<'_>,
        wishes: &Dict<'_>,
    ) -> Result<()> {
        let name = Uuid::from_bytes(*gfid);
        let mut is_healed = false;
        for (part, is_zero) in self.zeroes(values) {
            if is_zero == Some(true) {
                let path = format!("{}/{name}", part.folder());
                // After a write it is not pending as a rule, and an unlink would lock the folder.
                if part != Part::Pending || self.root.stat(path.as_bytes()).is_ok() {
                    self.remove(&path, AtFlags::empty())?;
                }
                is_healed |= part == Part::Pending;
            }
        }
        if let Some(entry) = wishes.text("glusterfs.xattrop-entry-delete") {
            self.remove(&entry_path(gfid, entry)?, AtFlags::empty())?;
        }
        let purges = wishes.number("glusterfs.xattrop-purge-index").is_some_and(|number| number != 0);
        if purges && is_healed && is_directory {
            self.remove_folder(&format!("{}/{name}", Part::Entries.folder()))?;
        }
        Ok(())
    }

    /// Whether another brick lacks something of this inode from here on, and lacked nothing before.
    pub fn is_first_lack(&self, changes: &Dict<'_>, values: &Dict<'_>) -> bool {
        changes.pairs.iter().any(|(key, change)| {
            let change = change.as_bytes().unwrap_or_default();
            let value = values.get(key).and_then(Value::as_bytes).unwrap_or_default();
            let mut counts = change.chunks(4).zip(value.chunks(4));
            self.part(key) == Some(Part::Pending)
                && counts.any(|(change, value)| change != [0; 4] && change == value)
        })
    }

    fn enter(&self, part: Part, path: &str) -> Result<()> {
        let at = PARTS.iter().position(|other| *other == part).expect("one of them");
        let mut bases = self.bases.lock().unwrap_or_else(PoisonError::into_inner);
        for _ in 0..2 {
            let base = format!("{0}/{0}-{1}", part.folder(), bases[at]);
            match self.root.link(base.as_bytes(), &*self.root, path.as_bytes()) {
                Ok(()) | Err(Errno::EXIST) => return Ok(()),
                Err(Errno::MLINK) => bases[at] = Uuid::new_v4(),
                Err(Errno::NOENT) => {}
                Err(error) => return Err(error),
            }
            let base = format!("{0}/{0}-{1}", part.folder(), bases[at]);
            self.root.open(base.as_bytes(), OFlags::CREATE | OFlags::WRONLY, MODE_000)?;
        }
        let base = format!("{0}/{0}-{1}", part.folder(), bases[at]);
        self.root.link(base.as_bytes(), &*self.root, path.as_bytes())
    }

    fn remove(&self, path: &str, flags: AtFlags) -> Result<()> {
        match self.root.unlink(path.as_bytes(), flags) {
            Err(Errno::NOENT) => Ok(()),
            other => other,
        }
    }

    /// A folder with names left in it gets a name that refers to nothing: a self-heal daemon finds it and clears it away.
    fn remove_folder(&self, path: &str) -> Result<()> {
        match self.remove(path, AtFlags::REMOVEDIR) {
            Err(Errno::NOTEMPTY | Errno::EXIST) => {
                let aside = format!("{}/{}", Part::Entries.folder(), Uuid::new_v4());
                self.root.rename(path.as_bytes(), &*self.root, aside.as_bytes())
            }
            other => other,
        }
    }

    /// Removes a folder with the names in it.
    fn clear_folder(&self, path: &str) -> Result<()> {
        while let Err(errno) = self.remove(path, AtFlags::REMOVEDIR) {
            let folder = open(&self.root, path)?;
            let names = folder.names(|_| true, FOUND_MAX.get())?;
            if names.is_empty() {
                return Err(errno);
            }
            names.iter().try_for_each(|name| folder.unlink(name, AtFlags::empty()))?;
        }
        Ok(())
    }

    /// LOOKUP in the index: what a name or a gfid of it is; none if they are ordinary ones.
    pub fn lookup(
        &self,
        parent: &Gfid,
        name: &[u8],
        gfid: &Gfid,
    ) -> Option<Result<(Gfid, Stat, Option<u64>)>> {
        if !name.is_empty() {
            let place = self.place(parent)?;
            return Some(self.find(&place, name));
        }
        let place = self.place(gfid)?;
        // `ia_type_t`: the entries are files, or folders.
        let kind = if place == Part::Entries.folder() { 2 } else { 1 };
        Some(self.root.stat(place.as_bytes()).map(|stat| (*gfid, stat, Some(kind))))
    }

    fn find(&self, place: &str, name: &[u8]) -> Result<(Gfid, Stat, Option<u64>)> {
        let name =
            std::str::from_utf8(name).ok().filter(|name| is_name(name.as_bytes())).ok_or(Errno::INVAL)?;
        let path = format!("{place}/{name}");
        let stat = self.root.stat(path.as_bytes())?;
        let gfid = Uuid::new_v4().into_bytes();
        self.found.lock().unwrap_or_else(PoisonError::into_inner).put(gfid, path);
        Ok((gfid, stat, None))
    }

    /// UNLINK and RMDIR in the index, and the folder's attributes; none if the parent is an ordinary directory.
    pub fn unlink(&self, parent: &Gfid, name: &[u8], is_folder: bool) -> Option<Result<Stat>> {
        let place = self.place(parent)?;
        Some((|| {
            let name = std::str::from_utf8(name).ok().filter(|name| is_name(name.as_bytes()));
            let path = format!("{place}/{}", name.ok_or(Errno::INVAL)?);
            if is_folder {
                self.clear_folder(&path)?
            } else {
                self.remove(&path, AtFlags::empty())?
            }
            self.root.stat(place.as_bytes())
        })())
    }

    /// Whether an entry of a listing is a base file, which nobody is to see.
    pub fn is_base(name: &[u8]) -> bool {
        PARTS.iter().any(|part| {
            name.strip_prefix(part.folder().as_bytes()).is_some_and(|rest| rest.first() == Some(&b'-'))
        })
    }
}

fn entry_path(gfid: &Gfid, name: &[u8]) -> Result<String> {
    let name = std::str::from_utf8(name).ok().filter(|name| is_name(name.as_bytes())).ok_or(Errno::INVAL)?;
    Ok(format!("{}/{}/{name}", Part::Entries.folder(), Uuid::from_bytes(*gfid)))
}

fn open(root: &Fd, path: &str) -> Result<Fd> {
    root.open_directory(path.as_bytes())
}
