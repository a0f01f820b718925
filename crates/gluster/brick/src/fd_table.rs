//! Open files: a descriptor table per client, and a brick-wide index by gfid.
//!
//! Invariants, checked under debug assertions:
//! - A file is in the index exactly once while it is in a client's table, or in a reservation's.
//! - An inode has an entry, or a link in `.glusterfs/unlink`, only while it is open.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;
use std::time::SystemTime;

use gluster_format::Gfid;
use gluster_format::open_flags::{O_APPEND, O_RDWR, O_WRONLY, OpenFlags};
use parking_lot::{Mutex, MutexGuard};
use rustix::io::{Errno, Result};
use uuid::Uuid;

use crate::client::ClientId;
use crate::disk::Fd;
use crate::object::Object;
use crate::parked::ParkedLink;

/// A file or directory that a client has open.
#[derive(Debug)]
pub struct OpenFile {
    pub gfid: Gfid,
    /// The brick's descriptor, as opposed to the number that the client uses.
    pub fd: Fd,
    pub is_directory: bool,
    /// Serializes the READDIR calls on this open directory, because each moves the descriptor's position.
    pub listing: Mutex<()>,
    opener: Opener,
    /// No client has this descriptor. It only keeps the file from being freed, and is not counted.
    is_reserved: bool,
}

/// The process that opened a file on its client, and the flags of open(2).
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub struct Opener {
    /// `None` for a descriptor of the brick itself.
    pub client: Option<ClientId>,
    pub pid: i32,
    pub flags: OpenFlags,
}

impl OpenFile {
    pub const fn new(gfid: Gfid, fd: Fd, is_directory: bool, opener: Opener) -> Self {
        Self { gfid, fd, is_directory, listing: Mutex::new(()), opener, is_reserved: false }
    }

    pub fn reserved(gfid: Gfid, fd: Fd) -> Self {
        Self { is_reserved: true, ..Self::new(gfid, fd, false, Opener::default()) }
    }

    const fn is_clients_file(&self) -> bool {
        !self.is_directory && !self.is_reserved
    }

    pub const fn opener(&self) -> Opener {
        self.opener
    }

    pub fn object(&self) -> Object {
        Object::Open(Arc::clone(&self.fd))
    }
}

/// The open inodes of all clients, by gfid. An unlinked inode has no handle and can be reached only through
/// this table.
#[derive(Debug, Default)]
pub struct OpenInodes(Mutex<OpenInodesState>);

#[derive(Debug, Default)]
struct OpenInodesState {
    by_gfid: HashMap<Gfid, Vec<Arc<OpenFile>>>,
    parked: HashMap<Gfid, ParkedLink>,
    files: OpenFileCount,
}

impl OpenInodesState {
    /// Checks the entry of a file that has just been opened or closed.
    fn check(&self, file: &Arc<OpenFile>, is_open: bool) {
        if !cfg!(debug_assertions) {
            return;
        }
        let inode = Uuid::from_bytes(file.gfid);
        let files = self.by_gfid.get(&file.gfid);
        let copies = files.into_iter().flatten().filter(|other| Arc::ptr_eq(other, file)).count();
        assert_eq!(copies, usize::from(is_open), "the index and a descriptor table disagree on {inode}");
        assert!(files.is_none_or(|files| !files.is_empty()), "{inode} is listed, but not open");
        assert!(files.is_some() || !self.parked.contains_key(&file.gfid), "{inode} is parked, but not open");
        assert!(!self.by_gfid.is_empty() || self.files.current == 0, "closed files are counted as open");
    }
}

/// Counts open files, excluding directories.
#[derive(Clone, Copy, Debug)]
pub struct OpenFileCount {
    pub current: u64,
    /// The highest number of open files since the statistics were last cleared.
    pub peak: u64,
    pub peak_at: SystemTime,
}

impl Default for OpenFileCount {
    fn default() -> Self {
        Self { current: 0, peak: 0, peak_at: SystemTime::UNIX_EPOCH }
    }
}

fn count_of_clients(files: &[Arc<OpenFile>]) -> usize {
    files.iter().filter(|file| !file.is_reserved).count()
}

impl OpenInodes {
    fn state(&self) -> MutexGuard<'_, OpenInodesState> {
        self.0.lock()
    }

    fn add(&self, file: &Arc<OpenFile>) {
        let mut all = self.state();
        all.by_gfid.entry(file.gfid).or_default().push(Arc::clone(file));
        if file.is_clients_file() {
            all.files.current += 1;
            if all.files.current > all.files.peak {
                all.files.peak = all.files.current;
                all.files.peak_at = SystemTime::now();
            }
        }
        all.check(file, true);
    }

    fn remove(&self, file: &Arc<OpenFile>) {
        let mut all = self.state();
        all.check(file, true);
        all.files.current -= u64::from(file.is_clients_file());
        if let Some(files) = all.by_gfid.get_mut(&file.gfid) {
            files.retain(|other| !Arc::ptr_eq(other, file));
            if files.is_empty() {
                all.by_gfid.remove(&file.gfid);
                all.parked.remove(&file.gfid);
            }
        }
        all.check(file, false);
    }

    /// The number of open descriptors on an inode, across all clients.
    pub fn count(&self, gfid: &Gfid) -> usize {
        self.state().by_gfid.get(gfid).map_or(0, |files| count_of_clients(files))
    }

    /// The clients that have an inode open.
    pub fn holders(&self, gfid: &Gfid) -> BTreeSet<ClientId> {
        self.state().by_gfid.get(gfid).into_iter().flatten().filter_map(|file| file.opener.client).collect()
    }

    /// Whether a client has the file open for writing.
    pub fn has_writer(&self, gfid: &Gfid) -> bool {
        self.has_opener(gfid, |flags| flags.intersects(O_WRONLY | O_RDWR))
    }

    /// Like [`Self::has_writer`], but without the descriptors that only append, as those of logs do.
    pub fn has_overwriter(&self, gfid: &Gfid) -> bool {
        self.has_opener(gfid, |flags| flags.intersects(O_WRONLY | O_RDWR) && !flags.intersects(O_APPEND))
    }

    fn has_opener(&self, gfid: &Gfid, is_meant: impl Fn(OpenFlags) -> bool) -> bool {
        self.state()
            .by_gfid
            .get(gfid)
            .is_some_and(|files| files.iter().any(|file| is_meant(file.opener.flags)))
    }

    /// Each open inode with its number of descriptors, ordered by gfid.
    pub fn counts(&self) -> Vec<(Gfid, usize)> {
        let mut counts: Vec<(Gfid, usize)> =
            self.state().by_gfid.iter().map(|(gfid, files)| (*gfid, count_of_clients(files))).collect();
        counts.retain(|(_, count)| *count > 0);
        counts.sort_unstable();
        counts
    }

    pub fn inode_count(&self) -> usize {
        self.state().by_gfid.values().filter(|files| count_of_clients(files) > 0).count()
    }

    pub fn file_count(&self) -> OpenFileCount {
        self.state().files
    }

    pub fn reset_peak(&self) {
        let mut all = self.state();
        all.files = OpenFileCount { current: all.files.current, ..OpenFileCount::default() };
    }

    /// Keeps an unlinked inode's hard link in `.glusterfs/unlink` until its last descriptor is closed. If the
    /// inode is not open, `parked` is dropped at once.
    pub fn park(&self, gfid: Gfid, parked: ParkedLink) {
        let mut all = self.state();
        if all.by_gfid.contains_key(&gfid) {
            all.parked.insert(gfid, parked);
        }
    }

    /// Leaves all links in `.glusterfs/unlink` to the brick's next start.
    pub fn leave_parked_links(&self) {
        self.state().parked.drain().for_each(|(_, link)| link.leave());
    }

    /// Removes the link in `.glusterfs/unlink` after the inode has got a name again.
    pub fn unpark(&self, gfid: &Gfid) {
        self.state().parked.remove(gfid);
    }

    /// Returns an open file's inode. Returns `None` for an unlinked DHT link file, because the client must
    /// look for the migrated file on other bricks. Never returns a directory, because self-heal may recreate
    /// a removed one.
    pub fn object(&self, gfid: &Gfid) -> Option<Object> {
        self.any_object(gfid).filter(|_| !self.state().parked.get(gfid).is_some_and(ParkedLink::is_link_file))
    }

    /// Whether a file other than a DHT link file has been unlinked while it is open.
    pub fn is_deleted(&self, gfid: &Gfid) -> bool {
        self.state().parked.get(gfid).is_some_and(|link| !link.is_link_file())
    }

    /// Returns an open file's inode, even if it is an unlinked DHT link file that is kept only in
    /// `.glusterfs/unlink`.
    pub fn any_object(&self, gfid: &Gfid) -> Option<Object> {
        self.state()
            .by_gfid
            .get(gfid)
            .and_then(|files| files.first())
            .filter(|file| !file.is_directory)
            .map(|file| file.object())
    }
}

/// The maximum number of open files per client. The brick process has about a million descriptors in total.
const FILES_MAX: usize = 64 << 10;

/// One client's open files, indexed by the descriptor numbers used on the wire.
#[derive(Debug, Default)]
pub struct FdTable {
    all: Mutex<Vec<Option<Arc<OpenFile>>>>,
    /// Maps the numbers that the client chose for deferred OPENs to the result of each OPEN.
    aliases: Mutex<HashMap<i64, Result<i64>>>,
}

impl FdTable {
    fn all(&self) -> MutexGuard<'_, Vec<Option<Arc<OpenFile>>>> {
        self.all.lock()
    }

    fn aliases(&self) -> MutexGuard<'_, HashMap<i64, Result<i64>>> {
        self.aliases.lock()
    }

    /// Binds a client-chosen number to the result of a deferred OPEN. If the OPEN failed, every use of the
    /// number returns its error.
    pub fn alias(&self, chosen: i64, opened: Result<i64>) -> Result<()> {
        let mut aliases = self.aliases();
        if aliases.len() >= 2 * FILES_MAX {
            return Err(Errno::MFILE);
        }
        aliases.insert(chosen, opened);
        Ok(())
    }

    /// Registers an open file under the lowest free number. Fails with EMFILE at the client's limit.
    pub fn add(&self, file: OpenFile, opened: &OpenInodes) -> Result<u64> {
        let file = Arc::new(file);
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

    /// The opener of each descriptor number, or `None` for a free one.
    pub fn openers(&self) -> Vec<Option<Opener>> {
        self.all().iter().map(|file| file.as_ref().map(|file| file.opener)).collect()
    }

    /// Looks up a descriptor number or alias. Fails with EBADF if it is not open.
    pub fn get(&self, number: i64) -> Result<Arc<OpenFile>> {
        let number = self.aliases().get(&number).copied().unwrap_or(Ok(number))?;
        let number = usize::try_from(number).map_err(|_| Errno::BADF)?;
        self.all().get(number).cloned().flatten().ok_or(Errno::BADF)
    }

    /// Like [`Self::get`], but also fails if the number now belongs to another file than `gfid`, as it may for a call that
    /// has waited. GlusterFS's client may leave the gfid out, and names a mounted subdirectory as the root.
    pub fn get_for(&self, number: i64, gfid: &Gfid) -> Result<Arc<OpenFile>> {
        let file = self.get(number)?;
        let is_meant = file.gfid == *gfid
            || *gfid == Gfid::default()
            || *gfid == gluster_format::ROOT && file.is_directory;
        if is_meant { Ok(file) } else { Err(Errno::BADF) }
    }

    /// Removes an open file from this client's descriptor table and returns it. `number` is either the
    /// descriptor number that the brick assigned, or one that the client chose for a deferred OPEN.
    pub fn remove(&self, number: i64, opened: &OpenInodes) -> Result<Arc<OpenFile>> {
        let number = self.aliases().remove(&number).unwrap_or(Ok(number))?;
        let number = usize::try_from(number).map_err(|_| Errno::BADF)?;
        let file = self.all().get_mut(number).and_then(Option::take).ok_or(Errno::BADF)?;
        opened.remove(&file);
        Ok(file)
    }

    /// The open files, without directories.
    pub fn files(&self) -> Vec<(Gfid, Fd)> {
        let all = self.all();
        let files = all.iter().flatten().filter(|file| !file.is_directory);
        files.map(|file| (file.gfid, Arc::clone(&file.fd))).collect()
    }

    /// Removes all files of a disconnected client and returns them.
    pub fn clear(&self, opened: &OpenInodes) -> Vec<Arc<OpenFile>> {
        let files = std::mem::take(&mut *self.all());
        files.into_iter().flatten().inspect(|file| opened.remove(file)).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Policy;
    use crate::test_brick::TestBrick;

    #[test]
    fn a_late_call_does_not_reach_the_next_file_with_its_number() {
        let test = "a_late_call_does_not_reach_the_next_file_with_its_number";
        let Some(brick) = TestBrick::new(test, Policy::default()) else { return };
        let closed = brick.create("closed");
        assert_eq!(brick.release(closed), Ok(0));
        let next = brick.create("next");
        assert_eq!((next.fd, brick.write(next, b"own")), (closed.fd, Ok(3)));
        assert_eq!([brick.write(closed, b"late"), brick.truncate(closed)], [Err(Errno::BADF); 2]);
        assert_eq!(brick.content("next"), b"own");
    }
}
