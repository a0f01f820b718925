//! Files and directories that clients have open.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::SystemTime;

use gluster_format::Gfid;
use rustix::io::{Errno, Result};

use crate::disk::Fd;
use crate::object::Object;
use crate::parked::Parked;

/// Something open.
#[derive(Debug)]
pub struct OpenFile {
    /// Which inode.
    pub gfid: Gfid,
    /// The brick's own descriptor for it.
    pub fd: Fd,
    /// Not a file.
    pub is_directory: bool,
    /// Where a directory's listing was; one thread reads it at a time.
    pub listing: Mutex<()>,
}

impl OpenFile {
    /// As an inode like any other.
    pub fn object(&self) -> Object {
        Object::Open(Arc::clone(&self.fd))
    }
}

/// Which inodes are open, whoever opened them: an inode that has lost its last name is reached through them.
#[derive(Debug, Default)]
pub struct Opened(Mutex<All>);

#[derive(Debug, Default)]
struct All {
    by_gfid: HashMap<Gfid, Vec<Arc<OpenFile>>>,
    parked: HashMap<Gfid, Parked>,
    files: OpenFiles,
}

/// How many files are open, directories aside.
#[derive(Clone, Copy, Debug)]
pub struct OpenFiles {
    /// Now.
    pub now: u64,
    /// At most, since somebody began to count.
    pub most: u64,
    /// When that was.
    pub most_at: SystemTime,
}

impl Default for OpenFiles {
    fn default() -> Self {
        Self { now: 0, most: 0, most_at: SystemTime::UNIX_EPOCH }
    }
}

impl Opened {
    fn all(&self) -> MutexGuard<'_, All> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn add(&self, file: &Arc<OpenFile>) {
        let mut all = self.all();
        all.by_gfid.entry(file.gfid).or_default().push(Arc::clone(file));
        if !file.is_directory {
            all.files.now += 1;
            if all.files.now > all.files.most {
                (all.files.most, all.files.most_at) = (all.files.now, SystemTime::now());
            }
        }
    }

    fn remove(&self, file: &Arc<OpenFile>) {
        let mut all = self.all();
        all.files.now -= u64::from(!file.is_directory);
        if let Some(files) = all.by_gfid.get_mut(&file.gfid) {
            files.retain(|other| !Arc::ptr_eq(other, file));
            if files.is_empty() {
                all.by_gfid.remove(&file.gfid);
                all.parked.remove(&file.gfid);
            }
        }
    }

    /// How often an inode is open.
    pub fn count(&self, gfid: &Gfid) -> usize {
        self.all().by_gfid.get(gfid).map_or(0, Vec::len)
    }

    /// How many files are open.
    pub fn files(&self) -> OpenFiles {
        self.all().files
    }

    /// Counts how many there were at most from now on.
    pub fn forget_most(&self) {
        let mut all = self.all();
        all.files = OpenFiles { now: all.files.now, ..OpenFiles::default() };
    }

    /// Keeps an inode's name in the folder of parked ones until it is closed.
    pub fn park(&self, gfid: Gfid, parked: Parked) {
        let mut all = self.all();
        if all.by_gfid.contains_key(&gfid) {
            all.parked.insert(gfid, parked);
        }
    }

    /// It has a name in the volume again.
    pub fn unpark(&self, gfid: &Gfid) {
        self.all().parked.remove(gfid);
    }

    /// An inode that is open and not parked: a client that asks for a parked one has to look on other bricks.
    /// Not a directory: once removed it is gone, and a heal may make it again.
    pub fn object(&self, gfid: &Gfid) -> Option<Object> {
        self.any_object(gfid).filter(|_| !self.all().parked.contains_key(gfid))
    }

    /// An inode that is open.
    pub fn any_object(&self, gfid: &Gfid) -> Option<Object> {
        self.all()
            .by_gfid
            .get(gfid)
            .and_then(|files| files.first())
            .filter(|file| !file.is_directory)
            .map(|file| file.object())
    }
}

/// Open files of one client at most, of the million descriptors that a brick's process has for all.
const FILES_MAX: usize = 64 << 10;

/// What one client has open, by the numbers that it knows.
#[derive(Debug, Default)]
pub struct Files {
    all: Mutex<Vec<Option<Arc<OpenFile>>>>,
    /// Numbers that the client has chosen for a deferred OPEN, and how that has gone.
    aliases: Mutex<HashMap<i64, Result<i64>>>,
}

impl Files {
    fn all(&self) -> MutexGuard<'_, Vec<Option<Arc<OpenFile>>>> {
        self.all.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn aliases(&self) -> MutexGuard<'_, HashMap<i64, Result<i64>>> {
        self.aliases.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The client knows a file by a number of its choice. If that could not be opened, each use of the number says why.
    pub fn alias(&self, chosen: i64, opened: Result<i64>) -> Result<()> {
        let mut aliases = self.aliases();
        if aliases.len() >= 2 * FILES_MAX {
            return Err(Errno::MFILE);
        }
        aliases.insert(chosen, opened);
        Ok(())
    }

    /// The lowest free number for an open file.
    pub fn add(&self, gfid: Gfid, fd: Fd, is_directory: bool, opened: &Opened) -> Result<u64> {
        let file = Arc::new(OpenFile { gfid, fd, is_directory, listing: Mutex::new(()) });
        let mut all = self.all();
        let free = all.iter().position(Option::is_none).unwrap_or(all.len());
        if free == FILES_MAX {
            return Err(Errno::MFILE);
        }
        if free == all.len() {
            all.push(None);
        }
        opened.add(&file);
        all[free] = Some(file);
        Ok(free as u64)
    }

    /// The file of a number.
    pub fn get(&self, number: i64) -> Result<Arc<OpenFile>> {
        let number = self.aliases().get(&number).copied().unwrap_or(Ok(number))?;
        let number = usize::try_from(number).map_err(|_| Errno::BADF)?;
        self.all().get(number).cloned().flatten().ok_or(Errno::BADF)
    }

    /// The client has closed it.
    pub fn remove(&self, number: i64, opened: &Opened) -> Result<Arc<OpenFile>> {
        let number = self.aliases().remove(&number).unwrap_or(Ok(number))?;
        let number = usize::try_from(number).map_err(|_| Errno::BADF)?;
        let file = self.all().get_mut(number).and_then(Option::take).ok_or(Errno::BADF)?;
        opened.remove(&file);
        Ok(file)
    }

    /// Moves some files to another client; returns how many.
    pub fn hand_over(&self, to: &Self, is_meant: impl Fn(&OpenFile) -> bool) -> usize {
        let moved: Vec<_> =
            self.all().iter_mut().filter_map(|file| file.take_if(|file| is_meant(file))).collect();
        let count = moved.len();
        to.all().extend(moved.into_iter().map(Some));
        count
    }

    /// The client is gone.
    pub fn clear(&self, opened: &Opened) {
        for file in std::mem::take(&mut *self.all()).into_iter().flatten() {
            opened.remove(&file);
        }
    }
}
