//! Tracks which pages a shared mapping may have changed without the daemon's knowledge.
//!
//! FUSE reports neither mmap(2) nor a store to a mapped page. But a page can be dirty only if its file is open for
//! reading and writing, and it lacks blocks only if a READ has filled it from a hole. Invalidating such a page makes the
//! kernel write it back if it is dirty.

use std::ops::Range;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;

use gfs2_fs::{Attributes, Flags};
use parking_lot::Mutex;
use rustc_hash::FxHashMap;

/// All bytes of a file, as far as the kernel's `loff_t` reaches.
pub const WHOLE_FILE: Range<u64> = 0..i64::MAX as u64;

/// A file with more cached holes than this has them recorded as one range.
const RANGES_MAX: usize = 64;

/// The mappable files of a mount, and the holes that the kernel caches.
///
/// Invariant: an inode has an entry only while the kernel knows it, and `hole_bytes` is the sum over all entries.
#[derive(Debug)]
pub struct Mappings {
    files: Mutex<FxHashMap<u64, File>>,
    hole_bytes: AtomicU64,
    /// A previous worker has served the mount, so a file without an entry may be mapped and have holes cached.
    is_resumed: bool,
}

#[derive(Debug, Default)]
struct File {
    /// The open files through which it can be mapped for writing.
    opens: u32,
    /// A previous worker may have opened it.
    is_inherited: bool,
    /// The kernel may cache holes that are not in `holes`.
    has_unlisted_holes: bool,
    /// The cached holes while it is mappable, in ascending order and apart.
    holes: Vec<Range<u64>>,
    /// Counts the additions to `holes`.
    version: u64,
    /// The mode, owner and group that the kernel was last sent.
    permissions: Option<[u32; 3]>,
    /// The size that the kernel was last sent, or to which it has written since.
    size: Option<u64>,
    /// Whether no process had it mapped when this node last made it append-only.
    is_sealed: Option<bool>,
    /// A process whose mappings the daemon cannot see has opened it.
    has_hidden_opener: bool,
}

/// Cached holes of one file that are to be written back, to be passed to `Mappings::written_back` afterwards.
#[derive(Debug)]
pub struct WriteBack {
    pub ino: u64,
    pub ranges: Vec<Range<u64>>,
    /// The listed holes that are left out.
    kept: Vec<Range<u64>>,
    version: u64,
}

fn permissions(inode: &Attributes) -> [u32; 3] {
    [inode.mode, inode.uid, inode.gid]
}

impl File {
    fn is_mappable(&self) -> bool {
        self.opens > 0 || self.is_inherited
    }

    fn hole_bytes(&self) -> u64 {
        self.holes.iter().map(|hole| hole.end - hole.start).sum()
    }

    fn add_hole(&mut self, mut new: Range<u64>) {
        let first = self.holes.partition_point(|hole| hole.end < new.start);
        let end = self.holes.partition_point(|hole| hole.start <= new.end);
        let merged = if self.holes.len() < RANGES_MAX { first..end } else { 0..self.holes.len() };
        for hole in self.holes.drain(merged.clone()) {
            new = new.start.min(hole.start)..new.end.max(hole.end);
        }
        self.holes.insert(merged.start, new);
        self.version += 1;
    }

    fn write_back(&self, ino: u64, except: &Range<u64>) -> WriteBack {
        let within = |part: Range<u64>| {
            let clipped =
                self.holes.iter().map(move |hole| hole.start.max(part.start)..hole.end.min(part.end));
            clipped.filter(|hole| !hole.is_empty())
        };
        let ranges = within(0..except.start).chain(within(except.end..u64::MAX)).collect();
        WriteBack { ino, ranges, kept: within(except.clone()).collect(), version: self.version }
    }
}

impl Mappings {
    pub fn new(is_resumed: bool) -> Self {
        Self { files: Mutex::default(), hole_bytes: AtomicU64::new(0), is_resumed }
    }

    pub fn is_resumed(&self) -> bool {
        self.is_resumed
    }

    fn unlisted_file(&self) -> File {
        File { is_inherited: self.is_resumed, has_unlisted_holes: self.is_resumed, ..File::default() }
    }

    fn change<T>(&self, ino: u64, change: impl FnOnce(&mut File) -> T) -> T {
        let mut files = self.files.lock();
        let file = files.entry(ino).or_insert_with(|| self.unlisted_file());
        let before = file.hole_bytes();
        let result = change(file);
        self.hole_bytes.fetch_add(file.hole_bytes().wrapping_sub(before), Relaxed);
        if !self.is_resumed && file.opens == 0 && !file.has_unlisted_holes {
            files.remove(&ino);
        }
        result
    }

    /// Records a new file, of which no previous worker can have known.
    pub fn created(&self, ino: u64) {
        if self.is_resumed {
            self.change(ino, |file| (file.is_inherited, file.has_unlisted_holes) = (false, false));
        }
    }

    /// Records an open for reading and writing. Returns whether the kernel must drop the file's pages with it.
    pub fn opened(&self, inode: &Attributes, is_hidden: bool) -> bool {
        self.change(inode.ino, |file| {
            file.opens += 1;
            file.permissions.get_or_insert(permissions(inode));
            file.size.get_or_insert(inode.size);
            file.has_hidden_opener |= is_hidden;
            file.is_sealed = file.is_sealed.filter(|_| inode.flags.contains(Flags::APPEND_ONLY));
            std::mem::take(&mut file.has_unlisted_holes)
        })
    }

    /// Records the release of a file that was open for reading and writing. Its mappings have been written back.
    pub fn released(&self, ino: u64) {
        self.change(ino, |file| {
            file.opens = file.opens.saturating_sub(1);
            if !file.is_mappable() {
                file.size = None;
                file.is_sealed = None;
                file.has_hidden_opener = false;
                file.has_unlisted_holes |= !std::mem::take(&mut file.holes).is_empty();
            }
        });
    }

    /// Records that the kernel has dropped an inode, and with it its pages.
    pub fn forgotten(&self, ino: u64) {
        let mut files = self.files.lock();
        // The kernel also returns a lookup that it could not use.
        if files.get(&ino).is_some_and(|file| file.opens == 0) {
            self.hole_bytes.fetch_sub(files.remove(&ino).map_or(0, |file| file.hole_bytes()), Relaxed);
        }
    }

    /// Records pages without blocks that the kernel is about to cache.
    pub fn add_holes(&self, ino: u64, holes: impl IntoIterator<Item = Range<u64>>) {
        self.change(ino, |file| match file.is_mappable() {
            true => holes.into_iter().for_each(|hole| file.add_hole(hole)),
            false => file.has_unlisted_holes = true,
        });
    }

    /// Whether any page of the file may be dirty.
    pub fn is_mappable(&self, ino: u64) -> bool {
        self.files.lock().get(&ino).map_or(self.is_resumed, File::is_mappable)
    }

    /// Records whether a file that becomes append-only is without mappings, so that any later store is forbidden.
    pub fn set_sealed(&self, ino: u64, is_sealed: bool) {
        self.change(ino, |file| file.is_sealed = Some(is_sealed && !file.has_hidden_opener));
    }

    pub fn is_sealed(&self, ino: u64) -> Option<bool> {
        self.files.lock().get(&ino)?.is_sealed
    }

    /// Records that the kernel takes a file to have at least this size. Returns whether that is news.
    pub fn raise_size(&self, ino: u64, size: u64) -> bool {
        self.change(ino, |file| {
            let is_news = file.size.is_none_or(|known| known < size);
            file.size = file.size.max(Some(size));
            is_news
        })
    }

    /// Undoes `raise_size` if the kernel could not be told, so that the next size is news again.
    pub fn forget_size(&self, ino: u64) {
        self.change(ino, |file| file.size = Some(0));
    }

    /// An upper bound on the dirty bytes that have no blocks yet.
    pub fn hole_bytes(&self) -> u64 {
        self.hole_bytes.load(Relaxed)
    }

    /// Records attributes that are sent to the kernel. Returns whether a store can outdate their block count.
    pub fn report(&self, inode: &Attributes) -> bool {
        self.files.lock().get_mut(&inode.ino).is_some_and(|file| {
            file.permissions = Some(permissions(inode));
            file.size = Some(inode.size);
            !file.holes.is_empty()
        })
    }

    /// Whether the kernel was last sent the inode's current mode, owner and group, and if `with_size` its size.
    pub fn has_reported(&self, inode: &Attributes, with_size: bool) -> bool {
        self.files.lock().get(&inode.ino).is_some_and(|file| {
            file.permissions == Some(permissions(inode)) && (!with_size || file.size == Some(inode.size))
        })
    }

    pub fn listed_holes(&self, ino: u64) -> Option<WriteBack> {
        let files = self.files.lock();
        files.get(&ino).filter(|file| !file.holes.is_empty()).map(|file| file.write_back(ino, &(0..0)))
    }

    /// Like `listed_holes`, but the whole file if a previous worker may have left dirty holes in it.
    pub fn possible_holes(&self, ino: u64) -> Option<WriteBack> {
        let unlisted = self.unlisted_file();
        let whole = {
            let files = self.files.lock();
            let file = files.get(&ino).unwrap_or(&unlisted);
            (file.is_inherited && file.has_unlisted_holes).then_some(file.version)
        };
        let whole =
            whole.map(|version| WriteBack { ino, ranges: vec![WHOLE_FILE], kept: Vec::new(), version });
        whole.or_else(|| self.listed_holes(ino))
    }

    /// The listed holes of all files, except for the bytes `busy` of the inode `busy_ino`.
    pub fn all_listed_holes(&self, busy_ino: u64, busy: &Range<u64>) -> Vec<WriteBack> {
        let files = self.files.lock();
        let all = files
            .iter()
            .map(|(ino, file)| file.write_back(*ino, if *ino == busy_ino { busy } else { &(0..0) }));
        all.filter(|write_back| !write_back.ranges.is_empty()).collect()
    }

    /// The listed holes of each file, with its owner and group if this worker has sent them to the kernel.
    pub fn listed_holes_by_owner(&self) -> Vec<(Option<(u32, u32)>, WriteBack)> {
        let owner = |file: &File| file.permissions.map(|[_, uid, gid]| (uid, gid));
        let files = self.files.lock();
        let sparse = files.iter().filter(|(_, file)| !file.holes.is_empty());
        sparse.map(|(ino, file)| (owner(file), file.write_back(*ino, &(0..0)))).collect()
    }

    /// Records that the kernel has dropped these pages.
    pub fn written_back(&self, done: WriteBack) {
        self.change(done.ino, |file| {
            if done.ranges == [WHOLE_FILE] {
                file.has_unlisted_holes = false;
            }
            // A READ may have filled one of the pages again.
            if file.version == done.version {
                file.holes = done.kept;
            }
        });
    }
}

#[cfg(test)]
#[expect(clippy::single_range_in_vec_init, reason = "the lists are of ranges")]
mod tests {
    use gfs2_fs::Timestamp;

    use super::*;

    const INO: u64 = 7;

    fn inode() -> Attributes {
        let time = Timestamp { s: 0, ns: 0 };
        Attributes {
            ino: INO,
            generation: 1,
            mode: 0o100_644,
            nlink: 1,
            uid: 0,
            gid: 0,
            device: gfs2_fs::DeviceNumber::default(),
            size: 0,
            blocks: 1,
            atime: time,
            mtime: time,
            ctime: time,
            flags: Flags::default(),
            has_xattrs: false,
        }
    }

    #[test]
    fn holes_count_only_while_their_file_is_mappable() {
        let mappings = Mappings::new(false);
        mappings.add_holes(INO, [0..10]);
        assert!(mappings.possible_holes(INO).is_none());
        assert!(mappings.opened(&inode(), false) && !mappings.opened(&inode(), false));
        mappings.add_holes(INO, [20..30, 0..10, 40..50, 10..20]);
        assert_eq!(mappings.possible_holes(INO).unwrap().ranges, [0..30, 40..50]);
        mappings.released(INO);
        mappings.forgotten(INO);
        assert_eq!(mappings.hole_bytes(), 40);
        mappings.released(INO);
        assert_eq!(mappings.hole_bytes(), 0);
        mappings.forgotten(INO);
        assert!(mappings.files.lock().is_empty());
    }

    #[test]
    fn a_write_back_spares_busy_pages_and_later_reads() {
        let mappings = Mappings::new(false);
        mappings.opened(&inode(), false);
        mappings.add_holes(INO, [0..30]);
        let first = mappings.all_listed_holes(INO, &(10..20)).remove(0);
        assert_eq!(first.ranges, [0..10, 20..30]);
        mappings.written_back(first);
        let second = mappings.listed_holes(INO).unwrap();
        assert_eq!(second.ranges, [10..20]);
        mappings.add_holes(INO, [10..20]);
        mappings.written_back(second);
        assert_eq!(mappings.hole_bytes(), 10);
    }

    #[test]
    fn holes_follow_a_change_of_owner() {
        let mappings = Mappings::new(false);
        mappings.opened(&inode(), false);
        assert!(mappings.listed_holes_by_owner().is_empty());
        mappings.add_holes(INO, [0..10]);
        mappings.report(&Attributes { uid: 1, gid: 2, ..inode() });
        let (owner, holes) = mappings.listed_holes_by_owner().remove(0);
        assert_eq!((owner, holes.ranges), (Some((1, 2)), vec![0..10]));
    }

    #[test]
    fn a_file_that_a_hidden_process_has_open_is_never_sealed() {
        for is_hidden in [false, true] {
            let mappings = Mappings::new(false);
            mappings.opened(&inode(), is_hidden);
            mappings.set_sealed(INO, true);
            assert_eq!(mappings.is_sealed(INO), Some(!is_hidden));
        }
    }

    #[test]
    fn many_holes_take_bounded_memory() {
        let mappings = Mappings::new(false);
        mappings.opened(&inode(), false);
        mappings.add_holes(INO, (0..1000).map(|number| 2 * number..2 * number + 1));
        let ranges = mappings.listed_holes(INO).unwrap().ranges;
        assert!(ranges.len() <= RANGES_MAX);
        assert!((0..1000).all(|number| ranges.iter().any(|range| range.contains(&(2 * number)))));
    }

    #[test]
    fn a_resumed_worker_suspects_each_old_file_once() {
        let mappings = Mappings::new(true);
        mappings.created(INO + 1);
        assert!(mappings.is_mappable(INO) && !mappings.is_mappable(INO + 1));
        let whole = mappings.possible_holes(INO).unwrap();
        assert_eq!(whole.ranges, [WHOLE_FILE]);
        mappings.written_back(whole);
        assert!(mappings.is_mappable(INO) && mappings.possible_holes(INO).is_none());
    }
}
